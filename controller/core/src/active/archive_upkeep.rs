//! Records where the archive's objects are, and which are lost.

use std::collections::BTreeMap;

use kuorum_metadata::rpc::RpcError;
use kuorum_protocol::{LeaderEpoch, PartitionIndex, TopicId};
use kuorum_rules::{Decision, archive};

use super::Active;

impl Active {
    /// Records the URL of each prefix, unless it is recorded already.
    pub(crate) async fn locate_archives(
        &self,
        locations: &BTreeMap<String, String>,
    ) -> Result<(), RpcError> {
        let decided = self.decide(|image, _, _, _| {
            let mut decision = Decision::unchanged(());
            for (prefix, url) in locations {
                let records = archive::locate(image, prefix, Some(url));
                decision.records.extend(records);
            }
            Ok(decision)
        });
        decided.await.map(drop)
    }

    /// Reserves this `sequence` number in the metadata, before a restore point with that number is
    /// written. See [`archive::reserve_point`].
    pub(crate) async fn reserve_point(&self, sequence: u64) -> Result<(), RpcError> {
        let decided = self.decide(|image, _, _, _| {
            Ok(Decision {
                records: archive::reserve_point(image, sequence),
                response: (),
            })
        });
        decided.await.map(drop)
    }

    /// See [`archive::forget_chunks`].
    pub(crate) async fn forget_chunks(
        &self,
        id: TopicId,
        index: PartitionIndex,
        epoch: LeaderEpoch,
    ) -> Result<(), RpcError> {
        let decided = self.decide(|image, _, _, _| archive::forget_chunks(image, id, index, epoch));
        decided.await.map(drop)
    }
}
