//! Converts between the share coordinator's requests and APIs 83 to 87, in both directions.

use kuorum_coordinator::share::records::{from_batches, pack_epochs, to_batches, unpack_epochs};
use kuorum_coordinator::share::state::{
    Initialize, LocalChange, ShareKey, StateRequest, StateResponse, StateUpdate, StateVersion,
    StoredState, Summary,
};
use kuorum_protocol::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use kuorum_protocol::{
    ErrorCode, LeaderEpoch, Offset, PartitionIndex, RequestMessage, Timestamp, TopicId,
};

pub type Outcome = Result<StateResponse, ErrorCode>;

// The values of `replacement` in InitializeShareGroupState.
const COPY: i8 = 0;
const RESET: i8 = 1;
const DELETE: i8 = 2;

/// A request to a share coordinator. Its response lists the partitions in the request's order.
pub trait StateMessage: RequestMessage {
    /// The version that brokers send.
    const VERSION: i16;

    /// Combines requests of one group and one API.
    fn pack(requests: &[(ShareKey, StateRequest)]) -> Self;

    /// Returns each partition's request, or `None` where it is malformed.
    fn unpack(&self) -> Vec<(ShareKey, Option<StateRequest>)>;

    fn pack_response(&self, outcomes: impl Iterator<Item = Outcome>) -> Self::Response;

    fn unpack_response(response: Self::Response) -> Vec<Outcome>;
}

/// One partition's part of a request.
trait PartitionRequest: Sized {
    fn pack(partition: PartitionIndex, request: &StateRequest) -> Option<Self>;
    fn unpack(&self) -> Option<StateRequest>;
}

/// One partition's part of a response, without its index and error.
trait PartitionResponse: Sized {
    fn pack(response: StateResponse) -> Option<Self>;
    fn unpack(self) -> Option<StateResponse>;
}

macro_rules! state_messages {
    ($($api:ident $version:literal: $request:ident $data:ident, $response:ident $result:ident, $unpack:expr;)+) => {$(
        impl StateMessage for $api::$request {
            const VERSION: i16 = $version;

            fn pack(requests: &[(ShareKey, StateRequest)]) -> Self {
                let topics = requests.iter().map(|(key, request)| $api::$data {
                    topic_id: key.topic_id.0,
                    partitions: Vec::from_iter($api::PartitionData::pack(key.partition, request)),
                });
                let group = requests.first().map(|(key, _)| key.group.to_string());
                Self { group_id: group.unwrap_or_default(), topics: topics.collect() }
            }

            fn unpack(&self) -> Vec<(ShareKey, Option<StateRequest>)> {
                let mut key = ShareKey::new(&self.group_id, TopicId::ZERO, 0);
                let unpack: fn(&$api::PartitionData) -> Option<StateRequest> = $unpack;
                let mut requests = Vec::new();
                for topic in &self.topics {
                    for data in &topic.partitions {
                        (key.topic_id, key.partition) = (TopicId(topic.topic_id), data.partition);
                        requests.push((key.clone(), unpack(data)));
                    }
                }
                requests
            }

            fn pack_response(&self, mut outcomes: impl Iterator<Item = Outcome>) -> Self::Response {
                let mut results = Vec::new();
                for topic in &self.topics {
                    let mut partitions = Vec::new();
                    for (data, outcome) in topic.partitions.iter().zip(&mut outcomes) {
                        let error = outcome.as_ref().err().copied();
                        let result = outcome.ok().and_then($api::PartitionResult::pack);
                        let mut result = result.unwrap_or_default();
                        result.partition = data.partition;
                        result.error_code = error.map_or(0, |it| it.code());
                        result.error_message = error.map(|it| it.to_string());
                        partitions.push(result);
                    }
                    results.push($api::$result { topic_id: topic.topic_id, partitions });
                }
                $api::$response { results }
            }

            fn unpack_response(response: Self::Response) -> Vec<Outcome> {
                let results = response.results.into_iter().flat_map(|it| it.partitions);
                let outcomes = results.map(|result| match result.error_code {
                    0 => result.unpack().ok_or(ErrorCode::UnknownServerError),
                    code => Err(ErrorCode::from(code)),
                });
                outcomes.collect()
            }
        }
    )+};
}

state_messages! {
    initialize 0: InitializeShareGroupStateRequest InitializeStateData,
        InitializeShareGroupStateResponse InitializeStateResult, PartitionRequest::unpack;
    read 0: ReadShareGroupStateRequest ReadStateData,
        ReadShareGroupStateResponse ReadStateResult, PartitionRequest::unpack;
    write 1: WriteShareGroupStateRequest WriteStateData,
        WriteShareGroupStateResponse WriteStateResult, PartitionRequest::unpack;
    delete 0: DeleteShareGroupStateRequest DeleteStateData,
        DeleteShareGroupStateResponse DeleteStateResult, PartitionRequest::unpack;
    summary 1: ReadShareGroupStateSummaryRequest ReadStateSummaryData,
        ReadShareGroupStateSummaryResponse ReadStateSummaryResult, |_| Some(StateRequest::Summary);
}

impl PartitionRequest for initialize::PartitionData {
    fn pack(partition: PartitionIndex, request: &StateRequest) -> Option<Self> {
        let (request, version, replacement) = match *request {
            StateRequest::Initialize(request) => (request, StateVersion::ANY, COPY),
            StateRequest::Copy(request, version) => (request, version, COPY),
            StateRequest::Reset(request, version) => (request, version, RESET),
            StateRequest::DeleteVersion(version) => {
                return Some(Self {
                    partition,
                    replacement: DELETE,
                    replaced_version: version.0,
                    ..Self::default()
                });
            }
            _ => return None,
        };
        Some(Self {
            partition,
            state_epoch: request.state_epoch,
            start_offset: request.start_offset.0,
            data_epoch: request.data_epoch.0,
            if_absent: request.if_absent,
            replaced_version: version.0,
            replacement,
        })
    }

    fn unpack(&self) -> Option<StateRequest> {
        let request = Initialize {
            state_epoch: self.state_epoch,
            start_offset: Offset(self.start_offset),
            data_epoch: LeaderEpoch(self.data_epoch),
            if_absent: self.if_absent,
        };
        Some(
            match (StateVersion(self.replaced_version), self.replacement) {
                (StateVersion::ANY, _) => StateRequest::Initialize(request),
                (version, COPY) => StateRequest::Copy(request, version),
                (version, RESET) => StateRequest::Reset(request, version),
                (version, DELETE) => StateRequest::DeleteVersion(version),
                _ => return None,
            },
        )
    }
}

impl PartitionRequest for read::PartitionData {
    fn pack(partition: PartitionIndex, request: &StateRequest) -> Option<Self> {
        let leader_epoch = match request {
            StateRequest::Load(epoch) => epoch.0,
            _ => LeaderEpoch::UNKNOWN.0,
        };
        Some(Self {
            partition,
            leader_epoch,
        })
    }

    fn unpack(&self) -> Option<StateRequest> {
        Some(StateRequest::Load(LeaderEpoch(self.leader_epoch)))
    }
}

impl PartitionRequest for write::PartitionData {
    fn pack(partition: PartitionIndex, request: &StateRequest) -> Option<Self> {
        let StateRequest::Write(update) = request else {
            return None;
        };
        Some(Self {
            partition,
            state_epoch: update.state_epoch,
            leader_epoch: update.leader_epoch.0,
            start_offset: update.start_offset.0,
            // The coordinator counts the finished offsets itself.
            delivery_complete_count: -1,
            state_batches: to_batches(&update.ranges),
            state_version: update.version.0,
            data_epoch: update.data_epoch.0,
            epoch_starts: pack_epochs(&update.epoch_starts),
            replace: update.replace,
        })
    }

    fn unpack(&self) -> Option<StateRequest> {
        Some(StateRequest::Write(StateUpdate {
            state_epoch: self.state_epoch,
            leader_epoch: LeaderEpoch(self.leader_epoch),
            version: StateVersion(self.state_version),
            data_epoch: LeaderEpoch(self.data_epoch),
            start_offset: Offset(self.start_offset).max(Offset::UNKNOWN),
            ranges: from_batches(self.state_batches.clone())?,
            epoch_starts: unpack_epochs(self.epoch_starts.clone()),
            replace: self.replace,
        }))
    }
}

impl PartitionRequest for delete::PartitionData {
    fn pack(partition: PartitionIndex, _: &StateRequest) -> Option<Self> {
        Some(Self { partition })
    }

    fn unpack(&self) -> Option<StateRequest> {
        Some(StateRequest::Delete)
    }
}

impl PartitionResponse for write::PartitionResult {
    fn pack(_: StateResponse) -> Option<Self> {
        Some(Self::default())
    }

    fn unpack(self) -> Option<StateResponse> {
        Some(StateResponse::Done)
    }
}

impl PartitionResponse for read::PartitionResult {
    fn pack(response: StateResponse) -> Option<Self> {
        let StateResponse::Loaded(state) = response else {
            return None;
        };
        Some(Self {
            state_epoch: state.state_epoch,
            start_offset: state.start_offset.0,
            state_batches: to_batches(&state.ranges),
            state_version: state.version.0,
            data_epoch: state.data_epoch.0,
            epoch_starts: pack_epochs(&state.epoch_starts),
            leader_epoch: state.leader_epoch.0,
            ..Self::default()
        })
    }

    fn unpack(self) -> Option<StateResponse> {
        Some(StateResponse::Loaded(StoredState {
            state_epoch: self.state_epoch,
            leader_epoch: LeaderEpoch(self.leader_epoch),
            version: StateVersion(self.state_version),
            data_epoch: LeaderEpoch(self.data_epoch),
            start_offset: Offset(self.start_offset),
            ranges: from_batches(self.state_batches)?,
            epoch_starts: unpack_epochs(self.epoch_starts),
        }))
    }
}

impl PartitionResponse for summary::PartitionResult {
    fn pack(response: StateResponse) -> Option<Self> {
        let StateResponse::Summary(found) = response else {
            return None;
        };
        Some(Self {
            state_epoch: found.state_epoch,
            leader_epoch: found.leader_epoch.0,
            start_offset: found.start_offset.0,
            delivery_complete_count: found.delivery_complete_count,
            state_version: found.version.0,
            mirror_term: found.local_change.map_or(-1, |it| it.term.0),
            changed_at: found.local_change.map_or(-1, |it| it.at.0),
            ..Self::default()
        })
    }

    fn unpack(self) -> Option<StateResponse> {
        let (term, at) = (Timestamp(self.mirror_term), Timestamp(self.changed_at));
        Some(StateResponse::Summary(Summary {
            state_epoch: self.state_epoch,
            leader_epoch: LeaderEpoch(self.leader_epoch),
            version: StateVersion(self.state_version),
            start_offset: Offset(self.start_offset),
            delivery_complete_count: self.delivery_complete_count,
            local_change: (at != Timestamp::NONE).then_some(LocalChange { term, at }),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_that_share_an_api_stay_distinct() {
        let position = Initialize {
            state_epoch: -1,
            start_offset: Offset(7),
            data_epoch: LeaderEpoch(2),
            if_absent: false,
        };
        for request in [
            StateRequest::Initialize(position),
            StateRequest::Copy(position, StateVersion(5)),
            StateRequest::Reset(position, StateVersion::ABSENT),
            StateRequest::DeleteVersion(StateVersion(5)),
        ] {
            let packed = initialize::PartitionData::pack(0, &request).unwrap();
            assert_eq!(packed.unpack(), Some(request));
        }
    }
}
