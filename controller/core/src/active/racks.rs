//! Handles an operator's requests about racks: giving one up, and confirming a broker's new rack.

use kuorum_metadata::record::Actor;
use kuorum_metadata::rpc::RpcError;
use kuorum_protocol::BrokerId;
use kuorum_rules::give_up::{self, GivenUp};
use kuorum_rules::{Decision, racks};

use super::Active;

impl Active {
    /// Gives up `rack` or, for a dry run, only computes the effect. Returns the effect, and those
    /// of the newly fenced brokers that are still in contact with this controller.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn give_up_rack(
        &self,
        rack: &str,
        dry_run: bool,
        actor: Actor,
    ) -> Result<(GivenUp, Vec<BrokerId>), RpcError> {
        let decided = self.decide(|image, heartbeats, now, _| {
            let Decision { records, response } = give_up::give_up(image, heartbeats, rack)?;
            let mut running = response.fenced.clone();
            running.retain(|id| {
                heartbeats.eligibility(image, *id).is_electable()
                    && heartbeats.silent_for(image, *id, now).is_none()
            });
            let response = (response, running);
            Ok(match dry_run {
                true => Decision::unchanged(response),
                false => Decision { records, response }.by(Some(actor)),
            })
        });
        Ok(decided.await?.response)
    }

    /// Confirms that `broker` is in `rack`, so that it counts for that rack in `min.insync.racks`.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn confirm_rack(
        &self,
        broker: BrokerId,
        rack: &str,
        actor: Actor,
    ) -> Result<(), RpcError> {
        let decided =
            self.decide(|image, _, _, _| Ok(racks::confirm(image, broker, rack)?.by(Some(actor))));
        decided.await.map(drop)
    }
}
