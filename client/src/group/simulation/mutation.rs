//! Client bugs that the simulation injects to check that it detects them. They work by altering
//! messages and calls, so the production code needs no test switches.

use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::consumer_group_heartbeat::TopicPartitions;
use kuorum_protocol::messages::offset_commit::OffsetCommitResponse;

use super::coordinator::topic_id;
use crate::group::membership::{GroupRequest, GroupResponse, Membership};
use crate::group::subscription::Subscription;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutation {
    /// The member's JoinGroup and ConsumerGroupHeartbeat requests tell the coordinator that it owns
    /// no partitions, while the application is still reading them.
    AcknowledgesEarly,
    /// Heartbeats omit the partitions that are assigned but have not reached the application yet.
    ClaimsOnlyWhatIsHeld,
    NeverAcknowledges,
    ReadsUnheard,
    IgnoresFencing,
    CommitsAfterRelease,
    CommitsAhead,
    IgnoresCommitErrors,
    /// After losing its partitions and rejoining, the member commits their offsets in a transaction
    /// with its new generation.
    UsesNewestGeneration,
}

impl Mutation {
    pub(super) fn mutate_request(self, group_request: &mut GroupRequest, member: &dyn Membership) {
        match (self, group_request) {
            (Self::AcknowledgesEarly, GroupRequest::Join(request)) => {
                let metadata = &mut request.protocols[0].metadata;
                let mut subscription = Subscription::decode(metadata).unwrap();
                subscription.held.clear();
                *metadata = subscription.encode(&[]).unwrap();
            }
            (Self::AcknowledgesEarly, GroupRequest::ConsumerHeartbeat(request)) => {
                request.topic_partitions = Some(Vec::new());
            }
            (Self::ClaimsOnlyWhatIsHeld, GroupRequest::ConsumerHeartbeat(request)) => {
                let held = member.holdings().held.iter().map(|at| TopicPartitions {
                    topic_id: topic_id(&at.topic).0,
                    partitions: vec![at.partition],
                });
                request.topic_partitions = Some(held.collect());
            }
            (Self::NeverAcknowledges, GroupRequest::ConsumerHeartbeat(request))
                if request.member_epoch > 0 =>
            {
                request.topic_partitions = None;
            }
            (Self::CommitsAhead, GroupRequest::Commit(request)) => {
                request.topics[0].partitions[0].committed_offset += 1;
            }
            _ => {}
        }
    }

    pub(super) fn mutate_response(self, reply: &mut GroupResponse, member: &dyn Membership) {
        let unknown = ErrorCode::UnknownMemberId.code();
        match (self, reply) {
            (Self::IgnoresFencing, GroupResponse::Heartbeat(Ok(response)))
                if response.error_code == unknown =>
            {
                response.error_code = 0;
            }
            (Self::IgnoresFencing, GroupResponse::ConsumerHeartbeat(Ok(response)))
                if response.error_code == unknown =>
            {
                response.error_code = 0;
                response.member_epoch = member.generation().unwrap_or(0);
            }
            (Self::IgnoresCommitErrors, GroupResponse::Commit(result)) => {
                *result = Ok(OffsetCommitResponse::default());
            }
            _ => {}
        }
    }
}
