//! Decides when a broker holds (delays) `acks=1` writes instead of appending them. Writes are held
//! while the broker may have been deposed, and while a change of leader is planned. An `acks=1`
//! write is acknowledged before it is replicated, so the next leader could lack it.
//!
//! Invariant: once this broker has reported a partition's possible next leaders to the controller,
//! the partition's writes stay held. They resume only when this broker has applied the outcome of
//! the election, or when no controller has answered for [`OUTAGE_WAIT`].

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::rpc::HeartbeatReply;
use kuorum_metadata::rpc::hold::{HoldReport, HoldRequest, HoldRequestId, Successors};
use kuorum_protocol::{Monotonic, PartitionIndex, TopicId};

/// A broker delays `acks=1` writes when its controller session may have expired. If no controller
/// answers for this long, the writes resume, because the controllers are then more likely to be
/// down than to be electing new leaders.
pub const OUTAGE_WAIT: Duration = Duration::from_secs(5);
/// Once `acks=1` writes have been delayed for this long, the broker refuses them. This exceeds
/// [`OUTAGE_WAIT`], so that an outage of the controllers causes no refused writes.
const MAX_WRITE_WAIT: Duration = Duration::from_secs(6);
/// The interval between calls of [`Holds::tick`] while the broker's session with the controller may
/// have expired.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// A gap longer than this between two calls of `tick` means that the process was paused, and could
/// not contact a controller.
const MAX_TICK_GAP: Duration = Duration::from_secs(1);

type Key = (TopicId, PartitionIndex);

/// Tracks the partitions whose `acks=1` writes this broker is holding (delaying), because their
/// leader may be changing.
#[derive(Clone, Debug, Default)]
pub struct Holds {
    session: Session,
    /// Set when a heartbeat reply says that this broker is fenced, and cleared when the replicas
    /// have applied that change. Contains the metadata offset to wait for, and the time when the
    /// broker began to delay `acks=1` writes.
    fenced: Option<(i64, Monotonic)>,
    planned: BTreeMap<Key, Planned>,
    request: Option<HoldRequestId>,
    /// The metadata offset that the replicas have applied.
    applied: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Session {
    /// No controller has stated a session timeout. Controllers of older releases never do.
    #[default]
    Unknown,
    /// The controller cannot fence this broker for missed heartbeats before `until`.
    Valid { until: Monotonic },
    /// The controller may have fenced this broker.
    Lapsed { since: Monotonic, ticked: Monotonic },
    /// No controller has answered for [`OUTAGE_WAIT`].
    Outage,
}

#[derive(Clone, Debug)]
struct Planned {
    since: Monotonic,
    /// The controller's request that made this broker start delaying the partition's `acks=1`
    /// writes.
    began_by: HoldRequestId,
    /// Set once the controller no longer asks to delay the partition's writes. They resume when the
    /// replicas have applied the metadata up to this offset.
    ends_at: Option<i64>,
    successors: Option<Successors>,
}

impl Holds {
    /// Returns the time at which the broker began to delay a partition's `acks=1` writes, or `None`
    /// if they may be appended now.
    #[must_use]
    pub fn held_since(&self, key: Key, now: Monotonic) -> Option<Monotonic> {
        let planned = (self.planned.get(&key)).filter(|_| self.session != Session::Outage);
        let planned = planned.map(|planned| planned.since);
        planned.into_iter().chain(self.in_doubt_since(now)).min()
    }

    #[cfg_attr(feature = "mutations", without(LapsedSessionAcknowledges => None))]
    fn in_doubt_since(&self, now: Monotonic) -> Option<Monotonic> {
        let lapsed = match self.session {
            // Check the deadline here too: after a pause of the process, queued writes may run
            // before the tick notices that the session has lapsed.
            Session::Valid { until } => (now >= until).then_some(now),
            Session::Lapsed { since, .. } => Some(since),
            Session::Unknown | Session::Outage => None,
        };
        lapsed.or(self.fenced.map(|(_, since)| since))
    }

    /// Handles the reply to the latest heartbeat, which was `sent` at the given time.
    pub fn on_reply(&mut self, sent: Monotonic, reply: &HeartbeatReply, now: Monotonic) {
        let Some(request) = &reply.hold else {
            *self = Self {
                applied: self.applied,
                ..Self::default()
            };
            return;
        };
        // A fenced broker may have lost its leaderships, so delay `acks=1` writes until the
        // replicas have applied the metadata that says so. Other replies need no such wait: the
        // controller unfences a broker only after the broker has applied that metadata.
        if reply.fenced {
            let since = self.in_doubt_since(now).unwrap_or(now);
            self.fenced = Some((request.metadata_offset, since));
        }
        if self.session == Session::Outage {
            // Writes were acknowledged during the controllers' outage, so the replicas chosen
            // earlier as possible next leaders may lack records. Restart each planned handover.
            for planned in self.planned.values_mut() {
                (planned.since, planned.began_by, planned.successors) = (now, request.id, None);
            }
        }
        let until = sent + Duration::from_millis(request.session_ms);
        self.session = Session::Valid { until };
        self.request = Some(request.id);
        self.follow(request, now);
        self.on_applied(self.applied);
    }

    fn follow(&mut self, request: &HoldRequest, now: Monotonic) {
        for ((topic_id, index), planned) in &mut self.planned {
            let indexes = request.partitions.get(topic_id);
            if !indexes.is_some_and(|indexes| indexes.contains(index)) {
                planned.ends_at.get_or_insert(request.metadata_offset);
            }
        }
        for (topic_id, indexes) in &request.partitions {
            for index in indexes {
                let planned = self.planned.entry((*topic_id, *index)).or_insert(Planned {
                    since: now,
                    began_by: request.id,
                    ends_at: None,
                    successors: None,
                });
                planned.ends_at = None;
            }
        }
    }

    /// Notes that the replicas have applied the metadata up to `offset`. Returns whether any
    /// delayed `acks=1` writes may resume as a result.
    #[cfg_attr(feature = "mutations", without(HoldEndsBeforeMetadata => let offset = i64::MAX))]
    pub fn on_applied(&mut self, offset: i64) -> bool {
        self.applied = offset;
        let before = self.planned.len();
        (self.planned).retain(|_, planned| planned.ends_at.is_none_or(|end| offset < end));
        let knows_fencing = self.fenced.take_if(|(at, _)| *at <= offset).is_some();
        knows_fencing || self.planned.len() < before
    }

    /// Checks how long the controllers have been silent. Returns `true` if the silence has just
    /// reached `OUTAGE_WAIT`, in which case the delayed `acks=1` writes may resume.
    pub fn tick(&mut self, now: Monotonic) -> bool {
        let since = match self.session {
            Session::Valid { until } if now >= until => now,
            Session::Lapsed { since, ticked } => {
                since + now.since(ticked).saturating_sub(MAX_TICK_GAP)
            }
            Session::Unknown | Session::Valid { .. } | Session::Outage => return false,
        };
        if now.since(since) < OUTAGE_WAIT {
            self.session = Session::Lapsed { since, ticked: now };
            return false;
        }
        self.session = Session::Outage;
        true
    }

    /// Returns the time at which [`Self::tick`] must next be called, or `None` if no call is
    /// needed. A heartbeat reply can change this time.
    #[must_use]
    pub fn next_tick(&self) -> Option<Monotonic> {
        match self.session {
            Session::Valid { until } => Some(until),
            Session::Lapsed { ticked, .. } => Some(ticked + TICK_INTERVAL),
            Session::Unknown | Session::Outage => None,
        }
    }

    /// Returns the partitions whose possible next leaders the controller is waiting for. Each
    /// partition is paired with the id of the controller request that began to delay its writes.
    pub fn awaited(&self) -> impl Iterator<Item = (Key, HoldRequestId)> + '_ {
        (self.open_holds()).map(|(key, planned)| (*key, planned.began_by))
    }

    fn open_holds(&self) -> impl Iterator<Item = (&Key, &Planned)> {
        let in_force = self
            .planned
            .iter()
            .take_while(|_| self.session != Session::Outage);
        in_force.filter(|(_, planned)| planned.ends_at.is_none())
    }

    /// Stores the possible next leaders (`successors`) for an item of [`Self::awaited`]. Returns
    /// whether this changes the report in the next heartbeat.
    ///
    /// Does nothing if the partition's writes have resumed in the meantime, because `successors`
    /// may then lack newly acknowledged writes.
    pub fn set_successors(&mut self, item: (Key, HoldRequestId), successors: Successors) -> bool {
        let (key, began_by) = item;
        let planned = self.planned.get_mut(&key);
        let Some(planned) = planned.filter(|planned| planned.began_by == began_by) else {
            return false;
        };
        let successors = Some(successors).filter(|found| !found.replicas.is_empty());
        let is_news = planned.successors != successors;
        planned.successors = successors;
        is_news
    }

    /// Returns what the next heartbeat tells the controller about the partitions whose `acks=1`
    /// writes are delayed.
    #[must_use]
    pub fn report(&self) -> HoldReport {
        let mut report = HoldReport {
            request: self.request,
            ..HoldReport::default()
        };
        for ((topic_id, index), planned) in self.open_holds() {
            if let Some(successors) = &planned.successors {
                let partitions = report.partitions.entry(*topic_id).or_default();
                partitions.insert(*index, successors.clone());
            }
        }
        report
    }
}

/// Returns the time at which to refuse a delayed `acks=1` write. `since` is when the broker began
/// to delay the partition's writes.
///
/// The wait is counted from `since` and not from the write's arrival. Otherwise the requests that
/// queue on a connection would each wait in turn. The wait also ends before the request's
/// `timeout`, because the client would then resend the batch and both copies could be appended. A
/// `timeout` of zero is ignored, because some clients do not set it.
#[must_use]
pub fn refuse_at(since: Monotonic, timeout: Duration) -> Monotonic {
    match timeout.is_zero() {
        true => since + MAX_WRITE_WAIT,
        false => since + MAX_WRITE_WAIT.min(timeout * 4 / 5),
    }
}
