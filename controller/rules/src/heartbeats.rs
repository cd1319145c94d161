//! Broker liveness tracking: the active controller's in-memory (soft) state.
//!
//! Invariant: nothing here is persisted. A broker that does not refuse connections is fenced only
//! after a full session of silence, so a failover fences no live broker. A newly active controller
//! counts that session from when it last heard the broker as a standby, or else from its activation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::image::{BrokerImage, MetadataImage};
use kuorum_metadata::rpc::HeartbeatRequest;
use kuorum_metadata::rpc::presence::PresenceRequest;
use kuorum_metadata::timings::{FALLBACK_SESSION, default_session};
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic, Now, PartitionIndex, TopicId};

use super::election::Eligibility;
use super::holds::Holds;
use super::impairments::Impairments;
use super::unverified::Restarted;
pub use kuorum_metadata::timings::Timings;

/// Minimum delay between a broker's connection breaking and the broker being fenced, even if its
/// address refuses connections. If several brokers die at once, this gives the controller time to
/// notice them all. Otherwise, fencing the first could elect another dead broker or shrink the ISR
/// to it.
const MIN_DISCONNECT_GRACE: Duration = Duration::from_millis(50);

/// The round trips that a broker needs to replace a broken connection: one each for the TCP
/// handshake, the TLS handshake and the first request.
const RECONNECT_ROUND_TRIPS: u32 = 3;

/// The time that every broker gets to contact a newly active controller, unless its session is
/// shorter. Brokers contact all controllers twice a second.
const ACTIVATION_GRACE: Duration = Duration::from_secs(1);

/// Identifies one session stream, the long-lived connection from a broker to the controller. The id
/// keeps the close of an old stream from being mistaken for the close of the one that replaced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionId(u64);

/// The active controller's view of broker liveness.
#[derive(Clone, Debug, Default)]
pub struct Heartbeats {
    timings: Timings,
    brokers: BTreeMap<BrokerId, Contact>,
    sessions_opened: u64,
    pub(super) impairments: Impairments,
    pub(super) restarted: Restarted,
    pub(super) holds: Holds,
    /// The replicas that were read in full and found undamaged. See [`Self::set_checked`].
    pub(super) checked: Option<BTreeSet<(TopicId, PartitionIndex, BrokerId)>>,
    /// The time of the most recent contact with any broker.
    latest: Monotonic,
}

#[derive(Clone, Debug)]
struct Contact {
    epoch: BrokerEpoch,
    /// When the broker last contacted this controller. If it has not done so since this controller
    /// became active, the start of its first session.
    last_heard: Monotonic,
    /// After this controller has stalled, the broker gets one extra session timeout, which starts
    /// at this time. The broker's next heartbeat clears this field.
    extra_session: Option<Monotonic>,
    /// Whether the broker has contacted this controller since this controller became active.
    heard: bool,
    /// The metadata offset the broker has applied, or −1 before its first heartbeat.
    metadata_offset: i64,
    /// The broker's heartbeat interval, if reported.
    interval: Option<Duration>,
    /// The round trip time between the broker and this controller, as reported by the broker. Zero
    /// if the broker has reported none.
    round_trip: Duration,
    stream: Stream,
    /// Set during controlled shutdown: the metadata offset at which this broker had handed over all
    /// its partitions. It may stop once every active broker has applied that offset.
    shutdown_offset: Option<i64>,
    /// Set while the broker is fenced: see [`Heartbeats::catch_up_offset`].
    catch_up_offset: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stream {
    /// The broker has no long-lived connection to this controller. Either the broker never opened
    /// one, or the connection broke and the broker has been unfenced since, which resets the state
    /// to `None`. In this state, only a session timeout fences the broker.
    None,
    Open {
        session: u64,
        /// Whether the broker has announced that it will close this connection, in which case the
        /// close is not treated as a failure.
        goodbye: bool,
    },
    /// The broker's connection to the controller closed without the broker announcing it, so the
    /// broker may have crashed.
    Broken {
        at: Monotonic,
        /// Whether an attempt to connect to the broker's address was refused as well, which shows
        /// that the broker's process is no longer running.
        refused: bool,
    },
    /// The broker never opened a session connection to this controller, and its address refuses
    /// connections, so its process is gone.
    Refused { at: Monotonic },
    /// The broker closed its session stream deliberately, after announcing it. It is fenced only
    /// when its session times out, but a new process may register with its id right away.
    Left,
}

/// Why a broker is considered dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceReason {
    /// No heartbeat arrived for `broker.session.timeout.ms`.
    SessionExpired,
    /// The broker's connection to the controller broke, and either it was not reopened within
    /// `broker.disconnect.grace.ms` or the broker's address refuses connections.
    Disconnected,
    /// The broker has not contacted this controller, and its address has refused connections for
    /// `broker.disconnect.grace.ms`.
    Refused,
}

impl FenceReason {
    /// Returns the cause shown in events and logs.
    pub fn cause(self) -> &'static str {
        match self {
            Self::SessionExpired => "broker fenced: session expired",
            Self::Disconnected => "broker fenced: session stream broken",
            Self::Refused => "broker fenced: its address refuses connections",
        }
    }
}

impl Contact {
    fn new(epoch: BrokerEpoch, now: Monotonic, heard: bool) -> Self {
        Self {
            epoch,
            last_heard: now,
            extra_session: None,
            heard,
            metadata_offset: -1,
            interval: None,
            round_trip: Duration::ZERO,
            stream: Stream::None,
            shutdown_offset: None,
            catch_up_offset: None,
        }
    }

    fn session(&self, timings: &Timings) -> Duration {
        let default = self.interval.map_or(FALLBACK_SESSION, default_session);
        timings.session_timeout.unwrap_or(default)
    }

    fn deadline(&self, timings: &Timings) -> (Monotonic, FenceReason) {
        let start = self
            .last_heard
            .max(self.extra_session.unwrap_or(self.last_heard));
        let expired = (start + self.session(timings), FenceReason::SessionExpired);
        let sooner = match self.stream {
            Stream::Broken { at, refused } => {
                let grace = if refused {
                    timings.disconnect_grace.min(MIN_DISCONNECT_GRACE)
                } else {
                    timings.disconnect_grace + RECONNECT_ROUND_TRIPS * self.round_trip
                };
                (at + grace, FenceReason::Disconnected)
            }
            Stream::Refused { at } => (at + timings.disconnect_grace, FenceReason::Refused),
            Stream::None | Stream::Open { .. } | Stream::Left => return expired,
        };
        if sooner.0 <= expired.0 {
            sooner
        } else {
            expired
        }
    }
}

impl Heartbeats {
    /// Creates a tracker with no brokers.
    pub fn new(timings: Timings) -> Self {
        Self {
            timings,
            ..Self::default()
        }
    }

    /// Resets all state and grants every unfenced broker a full session. Call this only after this
    /// controller's own `ControllerEpoch` record has been applied.
    #[cfg_attr(feature = "mutations", without(DeadBrokersForgotten => self.brokers.clear()))]
    pub fn activate(&mut self, image: &MetadataImage, now: Now) {
        self.brokers = image
            .brokers()
            .filter(|broker| !broker.fenced)
            .map(|broker| (broker.id, Contact::new(broker.epoch, now.monotonic, false)))
            .collect();
        self.holds = Holds::after_activation(image);
    }

    /// Continues the session of a broker that this controller heard `at` a time when it was a
    /// standby. Call this right after [`Self::activate`].
    #[cfg_attr(feature = "mutations", without(NewControllerWaitsLong => ()))]
    pub fn resume(&mut self, presence: &PresenceRequest, at: Monotonic, now: Now) {
        let contact = self.brokers.get_mut(&presence.broker_id);
        let Some(contact) = contact.filter(|it| it.epoch == presence.broker_epoch) else {
            return;
        };
        contact.interval = Some(Duration::from_millis(presence.interval_ms));
        let (silence, session) = (now.monotonic.since(at), contact.session(&self.timings));
        // After a longer silence, this controller itself may have been paused or cut off.
        if silence < session {
            contact.last_heard =
                now.monotonic - silence.min(session.saturating_sub(ACTIVATION_GRACE));
        }
    }

    /// Restarts the sessions of all unfenced brokers, because they cannot reach this controller.
    pub fn renew_all(&mut self, image: &MetadataImage, now: Now) {
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            if let Some(contact) = self.brokers.get_mut(&broker.id) {
                contact.last_heard = now.monotonic;
            }
        }
    }

    /// Counts a broker's registration as a sign of life, like a heartbeat. Call this once the
    /// registration is applied, whether it came from a new process or was a retry.
    pub fn registered(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Now) {
        let contact = self.contact(broker, epoch, now);
        // After the first heartbeat, this can only be a delayed retry.
        if let Some(contact) = contact.filter(|it| it.metadata_offset < 0) {
            contact.catch_up_offset = Some(epoch.0);
        }
    }

    /// Records a heartbeat. Call this on arrival, so that queueing delay in a busy controller does
    /// not expire sessions. Heartbeats of an older incarnation are ignored.
    pub fn heard(&mut self, heartbeat: &HeartbeatRequest, now: Now) {
        if let Some(contact) = self.contact(heartbeat.broker_id, heartbeat.broker_epoch, now) {
            contact.metadata_offset = contact.metadata_offset.max(heartbeat.metadata_offset);
            contact.interval = heartbeat
                .interval_ms
                .map(|ms| Duration::from_millis(ms.into()));
            contact.round_trip = Duration::from_millis(heartbeat.condition.round_trip_ms.into());
        }
    }

    /// Extends every broker's session by `stall`, the time during which this controller could not
    /// receive heartbeats.
    ///
    /// Whatever stalled the controller may have stalled the brokers too, so each broker also gets a
    /// full session timeout, counted from now. A broker gets this extra timeout only once until its
    /// next heartbeat. Otherwise repeated stalls would keep a dead broker from being fenced.
    #[cfg_attr(feature = "mutations", without(
        StallGrantsNoSession => after self.brokers.values_mut().for_each(|it| it.extra_session = None)
    ))]
    pub fn stalled(&mut self, stall: Duration, now: Now) {
        let extend = |since: Monotonic| (since + stall).min(now.monotonic);
        for contact in self.brokers.values_mut() {
            contact.last_heard = extend(contact.last_heard);
            contact.extra_session = Some(contact.extra_session.map_or(now.monotonic, extend));
        }
    }

    /// A broker opened its session stream.
    pub fn session_opened(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Now) -> SessionId {
        self.sessions_opened += 1;
        let session = self.sessions_opened;
        if let Some(contact) = self.contact(broker, epoch, now) {
            contact.stream = Stream::Open {
                session,
                goodbye: false,
            };
        }
        SessionId(session)
    }

    /// Notes that a broker is about to close its connection to the controller deliberately, so
    /// that the close is not treated as a crash.
    pub fn goodbye(&mut self, broker: BrokerId, epoch: BrokerEpoch) {
        if let Some(contact) = self.brokers.get_mut(&broker)
            && contact.epoch == epoch
            && let Stream::Open { goodbye, .. } = &mut contact.stream
        {
            *goodbye = true;
        }
    }

    /// Notes that a broker's session stream (its long-lived connection to the controller) has
    /// closed. Ignored if the broker has opened a newer stream since.
    pub fn session_closed(&mut self, broker: BrokerId, closed: SessionId, now: Now) {
        if let Some(contact) = self.brokers.get_mut(&broker)
            && let Stream::Open { session, goodbye } = contact.stream
            && session == closed.0
        {
            contact.stream = if goodbye {
                Stream::Left
            } else {
                Stream::Broken {
                    at: now.monotonic,
                    refused: false,
                }
            };
        }
    }

    /// Returns the unfenced brokers, with their epochs, whose connection to this controller broke
    /// or that have never contacted it. They may be dead or just slow, so the caller should try
    /// connecting to their addresses to find out.
    pub fn missing(&self, image: &MetadataImage) -> Vec<(BrokerId, BrokerEpoch)> {
        self.deadlines(image)
            .filter_map(|(id, _, _)| Some((id, self.brokers.get(&id)?)))
            .filter(|(_, contact)| match contact.stream {
                Stream::Broken { refused, .. } => !refused,
                Stream::None => !contact.heard,
                Stream::Open { .. } | Stream::Refused { .. } | Stream::Left => false,
            })
            .map(|(id, contact)| (id, contact.epoch))
            .collect()
    }

    /// Returns how long an unfenced broker has been silent, but only if it is overdue: its
    /// connection to this controller broke, it has never contacted this controller, or half its
    /// session timeout has elapsed. If its connection broke, the time is counted from the break.
    /// Such a broker is not considered dead yet.
    pub fn silent_for(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        now: Now,
    ) -> Option<Duration> {
        let contact = self.brokers.get(&broker)?;
        image
            .broker(broker)
            .filter(|broker| !broker.fenced && broker.epoch == contact.epoch)?;
        let (since, forgiven) = match contact.stream {
            Stream::Broken { at, .. } | Stream::Refused { at } => (at, Duration::ZERO),
            Stream::None if !contact.heard => (contact.last_heard, self.timings.disconnect_grace),
            Stream::None | Stream::Open { .. } | Stream::Left => {
                (contact.last_heard, contact.session(&self.timings) / 2)
            }
        };
        Some(now.monotonic.since(since)).filter(|reason| *reason >= forgiven)
    }

    /// Notes that a possibly dead broker's address refused a test connection, so that the broker
    /// is fenced before its session times out. If the broker had never contacted this controller,
    /// any later contact cancels the early fencing. If its session stream (its long-lived
    /// connection) broke, only opening a new stream cancels it.
    pub fn refused(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Now) {
        if let Some(contact) = self.brokers.get_mut(&broker)
            && contact.epoch == epoch
        {
            match &mut contact.stream {
                Stream::Broken { refused, .. } => *refused = true,
                stream @ Stream::None if !contact.heard => {
                    *stream = Stream::Refused { at: now.monotonic };
                }
                Stream::None | Stream::Open { .. } | Stream::Refused { .. } | Stream::Left => {}
            }
        }
    }

    /// Returns what the brokers have reported about their replicas, disks and links.
    pub fn impairments(&self) -> &Impairments {
        &self.impairments
    }

    /// Whether an unfenced broker has replicas that are unverified since its restart.
    pub fn has_unverified(&self, image: &MetadataImage) -> bool {
        self.restarted.partitions(image).next().is_some()
    }

    /// Returns the tracker of holds. In a hold, a leader delays `acks=1` writes before a planned
    /// change of leader.
    pub fn holds_mut(&mut self) -> &mut Holds {
        &mut self.holds
    }

    /// Returns how long after its latest heartbeat a silent broker is fenced.
    pub(super) fn session_timeout(&self, broker: BrokerId) -> Duration {
        let contact = self.brokers.get(&broker);
        contact.map_or(Duration::ZERO, |contact| contact.session(&self.timings))
    }

    pub(super) fn replica_wait(&self) -> Duration {
        self.timings.replica_wait
    }

    /// Removes an unregistered broker.
    pub fn forget(&mut self, broker: BrokerId) {
        self.brokers.remove(&broker);
    }

    /// Returns an unfenced broker that is due to be fenced, if any. If there are several, returns
    /// the one that became due first.
    pub fn expired(&self, image: &MetadataImage, now: Now) -> Option<(BrokerId, FenceReason)> {
        self.deadlines(image)
            .filter(|(_, deadline, _)| *deadline <= now.monotonic)
            .min_by_key(|(id, deadline, _)| (*deadline, *id))
            .map(|(id, _, reason)| (id, reason))
    }

    /// Whether an unfenced broker is due to be fenced, because its session has timed out or it is
    /// considered dead after a broken or refused connection.
    pub fn is_due(&self, image: &MetadataImage, broker: BrokerId, now: Now) -> bool {
        self.deadlines(image)
            .any(|(id, deadline, _)| id == broker && deadline <= now.monotonic)
    }

    /// Returns the earliest time at which an unfenced broker is due to be fenced, unless it makes
    /// contact first.
    pub fn next_deadline(&self, image: &MetadataImage) -> Option<Monotonic> {
        self.deadlines(image).map(|(_, deadline, _)| deadline).min()
    }

    /// Whether the broker's session has neither expired nor been closed deliberately, so that the
    /// process registered under this id may still be alive.
    pub fn has_valid_session(&self, broker: BrokerId, now: Now) -> bool {
        self.brokers.get(&broker).is_some_and(|contact| {
            contact.stream != Stream::Left && contact.deadline(&self.timings).0 > now.monotonic
        })
    }

    /// Whether the broker's session is valid and its connection to the controller is still open.
    /// Either the broker is alive, or its host died without closing its connections.
    pub fn has_open_session(&self, broker: BrokerId, now: Now) -> bool {
        let stream = self.brokers.get(&broker).map(|contact| contact.stream);
        matches!(stream, Some(Stream::Open { .. })) && self.has_valid_session(broker, now)
    }

    /// Returns a broker's election eligibility, based on its registration and liveness.
    pub fn eligibility(&self, image: &MetadataImage, id: BrokerId) -> Eligibility {
        let Some(broker) = image.broker(id) else {
            return Eligibility::Out;
        };
        if broker.directories.is_empty() {
            return Eligibility::Out;
        }
        let is_heard = self.brokers.get(&id).is_some_and(|contact| {
            contact.epoch == broker.epoch
                && contact.heard
                && !matches!(contact.stream, Stream::Broken { .. })
        });
        match (broker.fenced, broker.in_controlled_shutdown) {
            (true, false) if is_heard && self.is_recent(id) => Eligibility::Returning,
            (true, _) => Eligibility::Out,
            (false, true) => Eligibility::Leaving,
            (false, false) if is_heard && broker.draining => Eligibility::Draining,
            (false, false) if is_heard => Eligibility::Active,
            (false, false) => Eligibility::Suspect,
        }
    }

    /// Whether the broker contacted this controller within the last session timeout. This function
    /// is not given the current time, so it uses the time of the latest message from any broker
    /// instead.
    fn is_recent(&self, broker: BrokerId) -> bool {
        self.brokers.get(&broker).is_some_and(|contact| {
            self.latest < contact.last_heard + contact.session(&self.timings)
        })
    }

    /// Whether the broker appears to have just died: its connection to the controller broke and its
    /// address refuses connections. A heartbeat that arrives now must then have been sent before it
    /// died. The result is true for at most `broker.disconnect.grace.ms` after the break, in case
    /// the broker is alive after all and has not noticed the broken connection.
    pub(crate) fn is_gone(&self, broker: BrokerId, now: Now) -> bool {
        let grace = self.timings.disconnect_grace;
        self.brokers.get(&broker).is_some_and(|contact| {
            matches!(contact.stream, Stream::Broken { at, refused: true } if now.monotonic < at + grace)
        })
    }

    /// Returns the metadata offset that a heartbeat must report to unfence the broker.
    ///
    /// For a new process, that is its registration. Otherwise it is the `latest` offset at the first
    /// heartbeat after the fencing, which no earlier heartbeat can report. An earlier one proves
    /// nothing, because the kernel keeps retransmitting it after the process has died.
    #[cfg_attr(feature = "mutations", without(DelayedHeartbeatUnfences => broker.epoch.0))]
    pub(crate) fn catch_up_offset(&mut self, broker: &BrokerImage, latest: i64) -> i64 {
        match self.brokers.get_mut(&broker.id) {
            Some(contact) if broker.fenced => *contact.catch_up_offset.get_or_insert(latest),
            _ => broker.epoch.0,
        }
    }

    /// Notes that a broker is about to be unfenced. A broken connection is forgotten: until the
    /// broker opens a new one, it is fenced again only if its session times out.
    pub(crate) fn unfenced(&mut self, broker: BrokerId) {
        if let Some(contact) = self.brokers.get_mut(&broker) {
            contact.catch_up_offset = None;
            if matches!(contact.stream, Stream::Broken { .. }) {
                contact.stream = Stream::None;
            }
        }
    }

    /// Returns the metadata offset a broker has applied, or −1 if it has reported none.
    pub fn metadata_offset(&self, broker: BrokerId) -> i64 {
        self.brokers
            .get(&broker)
            .map_or(-1, |contact| contact.metadata_offset)
    }

    /// Returns each broker that has contacted this controller, with its last contact time and
    /// metadata offset.
    pub fn heard_from(&self) -> impl Iterator<Item = (BrokerId, Monotonic, i64)> + '_ {
        let heard = self.brokers.iter().filter(|(_, contact)| contact.heard);
        heard.map(|(id, contact)| (*id, contact.last_heard, contact.metadata_offset))
    }

    /// Returns the metadata offset at which a broker in controlled shutdown had handed over all its
    /// partitions. The first call stores `offset` as that value, and later calls return it.
    pub(crate) fn shutdown_offset(&mut self, broker: BrokerId, offset: i64) -> i64 {
        self.brokers.get_mut(&broker).map_or(offset, |contact| {
            *contact.shutdown_offset.get_or_insert(offset)
        })
    }

    fn deadlines<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = (BrokerId, Monotonic, FenceReason)> + 'a {
        self.brokers.iter().filter_map(|(id, contact)| {
            image
                .broker(*id)
                .filter(|broker| !broker.fenced && broker.epoch == contact.epoch)?;
            let (deadline, reason) = contact.deadline(&self.timings);
            Some((*id, deadline, reason))
        })
    }

    fn contact(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Now) -> Option<&mut Contact> {
        self.latest = self.latest.max(now.monotonic);
        let contact = self
            .brokers
            .entry(broker)
            .or_insert_with(|| Contact::new(epoch, now.monotonic, true));
        if epoch < contact.epoch {
            return None;
        }
        if epoch > contact.epoch {
            *contact = Contact::new(epoch, now.monotonic, true);
        }
        contact.last_heard = contact.last_heard.max(now.monotonic);
        contact.extra_session = None;
        contact.heard = true;
        if matches!(contact.stream, Stream::Refused { .. }) {
            contact.stream = Stream::None;
        }
        Some(contact)
    }
}
