//! The active controller's decisions about mirrors.

use kuorum_metadata::Refusal;
use kuorum_metadata::control::Decision;
use kuorum_metadata::control::mirrors::promotion::{self, Blocker, Evidence};
use kuorum_metadata::control::mirrors::{self, MirrorCommand, SourceTopic};
use kuorum_metadata::mirror::SwitchKind;
use kuorum_metadata::record::Actor;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::mirror::{AlterMirrorsReply, AlterMirrorsRequest};
use kuorum_protocol::TopicId;

use super::Active;

impl Active {
    /// Executes an operator's command about a mirror.
    ///
    /// # Errors
    /// If the command is refused, or NOT_CONTROLLER.
    pub async fn change_mirror(
        &self,
        command: &MirrorCommand,
        actor: Actor,
    ) -> Result<(), RpcError> {
        self.decide(|image, _, now, _| {
            mirrors::decide(image, command, now.wall).map(|decision| decision.by(Some(actor)))
        })
        .await?;
        Ok(())
    }

    /// Promotes `topics`, or with `None` the whole mirror, unless it returns blockers. The evidence
    /// is judged in the same step as the change, so a partition or leader that is newer than the
    /// evidence cannot be promoted unchecked.
    ///
    /// # Errors
    /// If the mirror or one of the topics does not exist, or NOT_CONTROLLER.
    pub async fn promote_mirror(
        &self,
        name: &str,
        topics: Option<&[TopicId]>,
        evidence: &Evidence,
        actor: Actor,
    ) -> Result<Vec<Blocker>, RpcError> {
        let command = MirrorCommand::Switch {
            name: name.to_owned(),
            kind: SwitchKind::Promotion,
            topics: topics.map(<[TopicId]>::to_vec),
        };
        let decided = self.decide(|image, _, now, _| {
            let link = mirrors::existing(image, name)?;
            let blockers = promotion::blockers(image, link, topics, evidence)?;
            if !blockers.is_empty() {
                return Ok(Decision::unchanged(blockers));
            }
            let decision = mirrors::decide(image, &command, now.wall)?;
            Ok(decision.by(Some(actor)).map(|()| blockers))
        });
        Ok(decided.await?.response)
    }

    /// Makes a mirror's topics, partitions and settings match the source's. Returns the topics for
    /// which that was not entirely possible.
    ///
    /// # Errors
    /// If the mirror does not exist, or NOT_CONTROLLER.
    pub async fn follow_source(
        &self,
        mirror: &str,
        topics: &[SourceTopic],
    ) -> Result<Vec<(String, Refusal)>, RpcError> {
        let decided =
            self.decide(|image, _, _, random| mirrors::follow(image, mirror, topics, random));
        Ok(decided.await?.response)
    }

    /// Records what the leaders of mirrored partitions report.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn alter_mirrors(
        &self,
        request: AlterMirrorsRequest,
    ) -> Result<AlterMirrorsReply, RpcError> {
        let decided = self.decide(|image, _, _, _| mirrors::alter(image, &request));
        Ok(decided.await?.response)
    }
}
