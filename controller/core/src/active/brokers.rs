//! Handles the brokers' requests to the active controller, and their session streams.

use kuorum_metadata::rpc::{
    AllocateProducerIdsReply, AllocateProducerIdsRequest, AlterPartitionReply,
    AlterPartitionRequest, AssignDirectoriesRequest, HeartbeatReply, HeartbeatRequest,
    RegisterReply, RegisterRequest, ReportEventsRequest, RpcError, SessionRequest,
};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, ControllerEpoch};
use kuorum_rules::heartbeats::SessionId;

use super::Active;

impl Active {
    /// Handles a broker registration.
    ///
    /// # Errors
    ///
    /// If the registration is rejected, or NOT_CONTROLLER.
    pub async fn register(&self, request: RegisterRequest) -> Result<RegisterReply, RpcError> {
        self.decide_with(|state, now, _| {
            let image = &state.projected;
            let mut decision =
                kuorum_rules::brokers::register(image, &state.heartbeats, &request, now)?;
            state.files.register(image, &request, &mut decision.records);
            Ok(decision)
        })
        .await?;
        let image = self.inner.quorum.image();
        let broker = image
            .broker(request.broker_id)
            .filter(|broker| broker.incarnation_id == request.incarnation_id)
            .ok_or_else(|| {
                RpcError::new(
                    ErrorCode::DuplicateBrokerRegistration,
                    format!(
                        "another process has registered as broker {} since",
                        request.broker_id
                    ),
                )
            })?;
        if let Some(state) = self.inner.state.lock().as_mut() {
            state
                .heartbeats
                .registered(broker.id, broker.epoch, self.now());
        }
        tracing::info!(broker = %broker.id, broker_epoch = %broker.epoch, incarnation = %broker.incarnation_id, "broker registered");
        Ok(RegisterReply {
            broker_epoch: broker.epoch,
        })
    }

    /// Handles a broker heartbeat.
    ///
    /// # Errors
    ///
    /// If the heartbeat is rejected, or NOT_CONTROLLER.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<HeartbeatReply, RpcError> {
        let decided = self
            .decide(|image, heartbeats, now, _| {
                let decision = kuorum_rules::brokers::heartbeat(image, heartbeats, &request, now);
                self.inner.successors_reported.send_replace(());
                decision
            })
            .await?;
        let mut reply = decided.response;
        if let Some(hold) = &mut reply.hold {
            // The reply needs a metadata offset that covers every earlier decision. While the
            // heartbeat was being handled, some of those decisions were not applied yet, so the
            // offset was only a prediction. They are all applied now, so use the real offset.
            hold.metadata_offset = self.inner.quorum.image().offset();
        }
        Ok(reply)
    }

    /// Notes that a broker has opened its session stream, the long-lived connection whose loss
    /// tells the controller that the broker may have died.
    ///
    /// # Errors
    ///
    /// NOT_CONTROLLER, or the broker is not registered under this epoch.
    pub fn open_session(&self, request: &SessionRequest) -> Result<Session, RpcError> {
        let mut state = self.inner.state.lock();
        let Some(state) = state.as_mut() else {
            return Err(self.not_controller());
        };
        match state.projected.broker(request.broker_id) {
            None => Err(RpcError::new(
                ErrorCode::BrokerIdNotRegistered,
                format!("broker {} is not registered", request.broker_id),
            )),
            Some(broker) if broker.epoch != request.broker_epoch => Err(RpcError::new(
                ErrorCode::StaleBrokerEpoch,
                format!(
                    "broker {} is registered under another epoch",
                    request.broker_id
                ),
            )),
            Some(_) => {
                let now = self.now();
                let id =
                    state
                        .heartbeats
                        .session_opened(request.broker_id, request.broker_epoch, now);
                Ok(Session {
                    active: self.clone(),
                    broker: request.broker_id,
                    epoch: state.epoch,
                    id,
                })
            }
        }
    }

    /// Notes that a broker is about to close its session stream deliberately.
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub fn goodbye(&self, request: &SessionRequest) -> Result<(), RpcError> {
        let mut state = self.inner.state.lock();
        let Some(state) = state.as_mut() else {
            return Err(self.not_controller());
        };
        state
            .heartbeats
            .goodbye(request.broker_id, request.broker_epoch);
        Ok(())
    }

    /// Handles a leader's request to change ISRs.
    ///
    /// # Errors
    ///
    /// If the request is rejected, or NOT_CONTROLLER.
    pub async fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> Result<AlterPartitionReply, RpcError> {
        let decided = self
            .decide(|image, heartbeats, now, _| {
                kuorum_rules::isr::alter_partition(image, heartbeats, &request, now)
            })
            .await?;
        Ok(decided.response)
    }

    /// Records the log directories of a broker's replicas.
    ///
    /// # Errors
    ///
    /// If the request is rejected, or NOT_CONTROLLER.
    pub async fn assign_directories(
        &self,
        request: AssignDirectoriesRequest,
    ) -> Result<(), RpcError> {
        self.decide(|image, heartbeats, _, _| {
            kuorum_rules::brokers::assign_directories(image, heartbeats, &request)
        })
        .await?;
        Ok(())
    }

    /// Records a broker's events in the event history.
    ///
    /// # Errors
    ///
    /// If the request is rejected, or NOT_CONTROLLER.
    pub async fn report_events(&self, request: ReportEventsRequest) -> Result<(), RpcError> {
        self.decide(|image, _, _, _| kuorum_rules::reports::report(image, &request))
            .await?;
        Ok(())
    }

    /// Allocates a block of producer ids.
    ///
    /// # Errors
    ///
    /// If the request is rejected, or NOT_CONTROLLER.
    pub async fn allocate_producer_ids(
        &self,
        request: AllocateProducerIdsRequest,
    ) -> Result<AllocateProducerIdsReply, RpcError> {
        let decided = self
            .decide(|image, _, _, _| kuorum_rules::producer_ids::allocate(image, &request))
            .await?;
        Ok(decided.response)
    }
}

/// A broker's open session stream (its long-lived connection to the controller). Dropping this
/// value records that the connection has closed.
#[derive(Debug)]
pub struct Session {
    active: Active,
    broker: BrokerId,
    /// The controller epoch in which the stream was opened. If the epoch has changed by the time
    /// the stream ends, the end is ignored.
    epoch: ControllerEpoch,
    id: SessionId,
}

impl Drop for Session {
    fn drop(&mut self) {
        let now = self.active.now();
        let mut state = self.active.inner.state.lock();
        if let Some(state) = state.as_mut().filter(|state| state.epoch == self.epoch) {
            state.heartbeats.session_closed(self.broker, self.id, now);
            self.active.inner.stream_ended.notify_one();
        }
    }
}
