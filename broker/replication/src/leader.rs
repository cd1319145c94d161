//! The leader's state for one partition: follower progress, the ISR and the high watermark. It does
//! no I/O and reads no clock.
//!
//! Invariant: the high watermark never decreases, and never passes the log end of a replica that
//! could be elected. It waits for the ISR members and for any follower proposed to join them. It
//! waits for another follower only while that follower is caught up and eligible to join. All
//! follower progress is from the current leader epoch.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::MinIsr;
use kuorum_protocol::{BrokerEpoch, BrokerId, LeaderEpoch, Monotonic, Offset, PartitionEpoch};

use crate::acks::{self, Acks, Completion};
use crate::assignment::{Assignment, Durability, Registration, ReplicationSettings};
use crate::follower_progress::FollowerProgress;
use crate::isr::{Isr, IsrProposal, IsrReply, IsrState, Replicas};
use crate::stall::{LagCause, StallWatch};

/// The minimum interval between two leadership checks, in which the leader proposes its unchanged
/// ISR to the controller to confirm that it still leads. Only one ISR proposal can be in flight, so
/// without this pause the checks could keep real ISR changes from being sent.
const CONFIRM_PAUSE: Duration = Duration::from_millis(100);

/// How long a follower in a rack that was just given up stays out of the ISR. Writes have stopped
/// by then, so the follower looks caught up even if its link carries no records. If it joined at
/// once, it would end the waiver and stop the writes again.
const REJOIN_DELAY: Duration = Duration::from_secs(5);

/// The end offsets of the leader's own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    /// The offset after the last appended record.
    pub log_end: Offset,
    /// The offset after the last flushed record. Never greater than `log_end`.
    pub flushed_end: Offset,
}

/// What the caller must do after the leader's state has changed. Neither field may be ignored.
#[must_use]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// If set, the caller must release waiting produce requests and wake parked fetches.
    pub high_watermark_advanced: bool,
    /// An ISR change to send to the controller.
    pub proposal: Option<IsrProposal>,
}

/// A follower's fetch, or a streaming follower's progress report. The caller has checked that its
/// offset is in range and that the follower's log has not diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    pub broker: BrokerId,
    /// The follower's broker epoch, or −1 if the request does not carry it (before Fetch v15).
    pub broker_epoch: BrokerEpoch,
    /// The fetch offset. The follower has stored all earlier records, and with `Flushed` durability
    /// it has also flushed them.
    pub from: Offset,
    /// The leader's log end, taken before anything was read for this fetch.
    pub leader_end: Offset,
    /// For a streaming follower's progress report, the next offset that the leader will send to
    /// that follower. `None` for a fetch.
    pub cursor: Option<Offset>,
}

/// Why a follower's fetch does not count as progress and must not receive records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchRefused {
    /// The leader's metadata does not list the fetching broker as a replica, possibly because that
    /// metadata is behind. Maps to UNKNOWN_LEADER_EPOCH, so that the follower retries.
    NotAReplica,
    /// The fetch carries an old broker epoch: the broker has since registered again with a newer
    /// one.
    StaleBrokerEpoch,
}

/// The leader of one partition for one leader epoch.
#[derive(Clone, Debug)]
pub struct Leader {
    me: BrokerId,
    leader_epoch: LeaderEpoch,
    epoch_start: Offset,
    replicas: Vec<BrokerId>,
    /// The target number of replicas, excluding those being removed.
    replication_factor: usize,
    min_isr: MinIsr,
    /// When this leader learned of the partition's waiver, if it has one.
    waived_at: Monotonic,
    isr: IsrState,
    followers: BTreeMap<BrokerId, FollowerProgress>,
    /// The replicas whose disks were full at the latest fetch.
    full: Replicas,
    /// The followers whose disks are hung although their directories are online.
    hung: Replicas,
    registrations: BTreeMap<BrokerId, Registration>,
    settings: ReplicationSettings,
    ends: LogEnds,
    high_watermark: Offset,
    next_lag_check: Monotonic,
    stall: StallWatch,
    /// Whether, at the last tick, an unanswered proposal kept a lagging follower from being removed.
    is_shrink_blocked: bool,
    /// The in-sync followers that this broker cannot reach. A follower stays listed until it
    /// fetches or the controller responds.
    unreachable: Replicas,
    /// Set when this broker needs the controller to confirm that it is still the leader. The
    /// confirmation is obtained when the controller accepts the ISR proposal with this sequence
    /// number, or a later one.
    to_confirm: Option<u64>,
    next_confirm: Monotonic,
}

impl Leader {
    /// Creates the leader state for the leader epoch in `assignment`. That epoch starts at the
    /// current log end. `high_watermark` is this replica's previous high watermark and serves as a
    /// lower bound. ISR proposals are numbered from `first_proposal`.
    ///
    /// # Panics
    /// If the assignment does not make `me` the leader, or the high watermark lies beyond the log.
    #[must_use]
    pub fn new(
        me: BrokerId,
        assignment: &Assignment,
        settings: ReplicationSettings,
        ends: LogEnds,
        high_watermark: Offset,
        first_proposal: u64,
        now: Monotonic,
    ) -> Self {
        assert_eq!(
            assignment.leader,
            Some(me),
            "this broker must be the assigned leader"
        );
        assert!(
            high_watermark <= ends.log_end,
            "the high watermark {high_watermark} exceeds the log end {}",
            ends.log_end
        );
        let mut leader = Self {
            me,
            leader_epoch: assignment.leader_epoch,
            epoch_start: ends.log_end,
            replicas: assignment.replicas.clone(),
            replication_factor: assignment.replication_factor(),
            min_isr: MinIsr {
                replicas: min_replicas(&settings, assignment.replication_factor()),
                racks: assignment.min_racks.clone(),
            },
            waived_at: now,
            isr: IsrState::new(assignment, first_proposal),
            followers: BTreeMap::new(),
            full: Replicas::new(),
            hung: Replicas::new(),
            registrations: assignment.registrations.clone(),
            settings,
            ends,
            high_watermark,
            next_lag_check: now + settings.replica_lag_time_max / 2,
            stall: StallWatch::waiting_since(now),
            is_shrink_blocked: false,
            unreachable: Replicas::new(),
            to_confirm: None,
            next_confirm: now,
        };
        leader.follow_replica_set(now);
        leader.advance_high_watermark(now);
        leader
    }

    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    #[must_use]
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.isr.partition_epoch
    }

    /// Returns the start offset of this leader epoch.
    #[must_use]
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// Returns the high watermark, below which consumers may read.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns whether the high watermark has reached the offset at which this leader's epoch
    /// starts. Until then, it may be lower than the high watermark that the previous leader
    /// reported to clients.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(LatestBeforeEpochStart => true))]
    pub fn knows_high_watermark(&self) -> bool {
        self.high_watermark >= self.epoch_start
    }

    /// Returns whether this leader may have been replaced without knowing it: followers have
    /// stopped fetching and the controller does not respond.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        let has_lagging = self.is_shrink_blocked || matches!(self.isr(), Isr::Shrinking { .. });
        (has_lagging && self.isr.is_unanswered()) || !self.unreachable.is_empty()
    }

    /// Returns the ISR and any pending change.
    #[must_use]
    pub fn isr(&self) -> &Isr {
        &self.isr.isr
    }

    /// Returns the replicas in assignment order.
    #[must_use]
    pub fn replicas(&self) -> &[BrokerId] {
        &self.replicas
    }

    /// Returns each follower with its progress.
    pub fn followers(&self) -> impl Iterator<Item = (BrokerId, &FollowerProgress)> {
        self.followers.iter().map(|(id, progress)| (*id, progress))
    }

    /// Picks the follower that a consumer at `offset` should read from (KIP-392). The candidates
    /// are the brokers in `among` that are in the ISR and whose log contains the offset. The one
    /// with the highest log end wins.
    #[must_use]
    pub fn read_replica(&self, among: &[BrokerId], offset: Offset) -> Option<BrokerId> {
        let in_sync = among
            .iter()
            .filter(|it| self.isr().committed().contains(it));
        let holders = in_sync.filter_map(|broker| {
            let progress = self.followers.get(broker)?;
            let (start, end) = (progress.log_start()?, progress.log_end()?);
            (start..=end).contains(&offset).then_some((end, *broker))
        });
        holders.max().map(|(_, broker)| broker)
    }

    /// Returns the effective `min.insync.replicas`.
    #[must_use]
    pub fn min_isr(&self) -> usize {
        self.min_isr.replicas
    }

    /// Returns whether the committed ISR has enough replicas, in enough racks.
    fn has_min_isr(&self) -> bool {
        self.min_isr.is_met_by(self.isr().committed())
    }

    /// Returns whether `follower`'s catch-up may be slowed down. It may if no write waits for this
    /// follower, and if the partition has a second copy and can accept writes without this
    /// follower.
    #[must_use]
    pub fn may_pace(&self, follower: BrokerId, now: Monotonic) -> bool {
        let progress = self.followers.get(&follower);
        self.has_min_isr()
            && self.isr().committed().len() >= 2
            && !self.isr().maximal().contains(&follower)
            && progress.is_some_and(|progress| !self.is_caught_up(progress, now))
    }

    /// Returns the sequence number that the next ISR proposal to the controller will have.
    #[must_use]
    pub fn next_proposal(&self) -> u64 {
        self.isr.next_number()
    }

    /// Returns whether a produce request may append. If not, it fails with NOT_ENOUGH_REPLICAS.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(
        AdmissionIgnoresRacks => acks::admits(acks, self.isr().committed().len() >= self.min_isr())
    ))]
    pub fn admits(&self, acks: Acks) -> bool {
        acks::admits(acks, self.has_min_isr())
    }

    /// Returns the outcome of a produce request whose records end before `until`, or `None` if it
    /// must keep waiting.
    #[must_use]
    pub fn completion(&self, until: Offset) -> Option<Completion> {
        acks::completion(until, self.high_watermark, self.maximal_has_min_isr())
    }

    #[cfg_attr(feature = "mutations", without(
        HighWatermarkIgnoresRacks => self.isr().maximal_len() >= self.min_isr()
    ))]
    fn maximal_has_min_isr(&self) -> bool {
        let committed = self.isr().committed().iter();
        self.min_isr
            .is_met_by(committed.chain(self.isr().joining()))
    }

    /// Returns whether the high watermark will reach `until` as soon as the leader flushes its own
    /// log. That is the case when the leader is the only ISR member and the minimum ISR is 1.
    #[must_use]
    pub fn awaits_only_flush(&self, until: Offset) -> bool {
        let is_alone = self.isr.isr.maximal_len() == 1 && self.has_min_isr();
        let is_pending = self.high_watermark < until && until <= self.ends.log_end;
        is_alone && is_pending && !self.outsider_may_lead()
    }

    /// Applies changed replication settings.
    pub fn set_settings(&mut self, settings: ReplicationSettings, now: Monotonic) -> Step {
        self.settings = settings;
        self.min_isr.replicas = min_replicas(&settings, self.replication_factor);
        self.next_lag_check = self
            .next_lag_check
            .min(now + settings.replica_lag_time_max / 2);
        self.stepped(now, None)
    }

    /// Handles an append to, or a flush of, the leader's own log.
    pub fn on_log(&mut self, ends: LogEnds, now: Monotonic) -> Step {
        assert!(
            ends.log_end >= self.ends.log_end,
            "a leader's log only grows: {} after {}",
            ends.log_end,
            self.ends.log_end
        );
        let had_all = |(broker, progress): (&BrokerId, &FollowerProgress)| {
            progress.log_end() == Some(self.ends.log_end) && self.isr().committed().contains(broker)
        };
        if self.followers.iter().any(had_all) {
            self.stall = StallWatch::waiting_since(now);
        }
        self.ends = ends;
        self.stepped(now, None)
    }

    /// Records a follower's progress from its fetch, and may propose adding it to the ISR.
    ///
    /// # Errors
    /// If the sender is not a replica, or not its broker's current incarnation.
    pub fn on_follower_fetch(
        &mut self,
        fetch: FollowerFetch,
        now: Monotonic,
    ) -> Result<Step, FetchRefused> {
        let FollowerFetch {
            broker,
            broker_epoch,
            from,
            ..
        } = fetch;
        assert!(
            from <= self.ends.log_end,
            "a follower cannot have more than its leader"
        );
        self.check_follower(broker, broker_epoch)?;
        let progress = self
            .followers
            .get_mut(&broker)
            .ok_or(FetchRefused::NotAReplica)?;
        let has_advanced = progress.log_end().is_some_and(|end| end < from);
        progress.on_fetch(now, &fetch);
        if has_advanced && self.isr.isr.committed().contains(&broker) {
            let lag_time = self.settings.replica_lag_time_max;
            let is_lagging = !progress.is_caught_up(now, self.ends.log_end, lag_time);
            self.stall.advanced(is_lagging, now);
        }
        self.unreachable.remove(&broker);
        let proposal = self
            .propose_recovered(now)
            .or_else(|| self.propose_to_expand(broker, now))
            .or_else(|| self.propose_to_drop_full(now));
        Ok(self.stepped(now, proposal))
    }

    /// Checks that `broker` may be sent records.
    ///
    /// # Errors
    /// If it is not a replica, or `broker_epoch` is not that of its current incarnation.
    pub fn check_follower(
        &self,
        broker: BrokerId,
        broker_epoch: BrokerEpoch,
    ) -> Result<(), FetchRefused> {
        if self.is_replaced(broker, broker_epoch) {
            return Err(FetchRefused::StaleBrokerEpoch);
        }
        match self.followers.contains_key(&broker) {
            true => Ok(()),
            false => Err(FetchRefused::NotAReplica),
        }
    }

    /// Records whether a replica's disk is full.
    pub fn set_full(&mut self, broker: BrokerId, is_full: bool) {
        if is_full && self.replicas.contains(&broker) {
            self.full.insert(broker);
        } else {
            self.full.remove(&broker);
        }
    }

    /// Returns whether the minimum ISR is met only with a follower whose disk is full. Such a
    /// follower stays in the ISR, so that transactions can end, but producers must wait.
    #[must_use]
    pub fn needs_full_follower(&self) -> bool {
        let isr = self.isr().committed();
        let has_room = |member: &&BrokerId| **member == self.me || !self.full.contains(member);
        !isr.iter().all(|member| has_room(&member))
            && !self.min_isr.is_met_by(isr.iter().filter(has_room))
    }

    /// Proposes removing the full followers from the ISR, if it can do without them. A leader that
    /// is full itself leaves that to its successor.
    fn propose_to_drop_full(&mut self, now: Monotonic) -> Option<IsrProposal> {
        let isr = self.isr().committed();
        if self.full.is_disjoint(isr)
            || self.full.contains(&self.me)
            || self.needs_full_follower()
            || !self.isr.may_propose(now)
        {
            return None;
        }
        let (isr, leaving) = (isr.clone(), isr & &self.full);
        Some(self.propose(Isr::Shrinking { isr, leaving }))
    }

    /// Records which followers' disks are hung. If this broker's own disk `syncs_in_time`, proposes
    /// removing as many of them from the ISR as the minimum ISR allows.
    #[cfg_attr(feature = "mutations", without(HungFollowerStays => Step::default()))]
    pub fn on_hung_followers(
        &mut self,
        hung: &Replicas,
        syncs_in_time: bool,
        now: Monotonic,
    ) -> Step {
        self.hung.clone_from(hung);
        self.hung.remove(&self.me);
        let isr = self.isr().committed().clone();
        let mut leaving = Replicas::new();
        for follower in isr.intersection(&self.hung) {
            let rest = isr
                .difference(&leaving)
                .filter(|member| *member != follower);
            if self.min_isr.is_met_by(rest) {
                leaving.insert(*follower);
            }
        }
        let is_due = syncs_in_time && !leaving.is_empty() && self.isr.may_propose(now);
        let proposal = is_due.then(|| self.propose(Isr::Shrinking { isr, leaving }));
        self.stepped(now, proposal)
    }

    /// Returns whether `broker` has registered again with a broker epoch newer than `broker_epoch`,
    /// which means that it has restarted.
    #[cfg_attr(feature = "mutations", without(JoinIgnoresBrokerEpoch => false))]
    fn is_replaced(&self, broker: BrokerId, broker_epoch: BrokerEpoch) -> bool {
        self.registrations.get(&broker).is_some_and(|registration| {
            broker_epoch != BrokerEpoch::UNKNOWN && broker_epoch < registration.broker_epoch
        })
    }

    /// Records the log start offset from a follower's accepted fetch. Returns whether it changed.
    pub fn on_follower_start(&mut self, broker: BrokerId, start: Offset) -> bool {
        let Some(progress) = self.followers.get_mut(&broker) else {
            return false;
        };
        let is_news = progress.log_start() != Some(start);
        progress.begins_at(start);
        is_news
    }

    /// Whether every replica that could be elected has exactly this log. The high watermark does
    /// not show that: a follower that has not fetched in this epoch may still have a longer log.
    #[must_use]
    pub fn is_log_agreed(&self, now: Monotonic) -> bool {
        self.has_min_isr()
            && !self.outsider_may_lead()
            && self.replicated_end(now) == Some(self.ends.log_end)
    }

    /// Whether every in-sync follower has deleted its records before `start`. The others learn of
    /// it before they rejoin.
    #[must_use]
    pub fn isr_begins_at(&self, start: Offset) -> bool {
        self.followers.iter().all(|(broker, progress)| {
            progress.log_start() >= Some(start) || !self.isr().committed().contains(broker)
        })
    }

    /// Whether every follower, active or not, has reported a log that begins at or before `start`.
    #[must_use]
    pub fn all_hold(&self, start: Offset) -> bool {
        let mut starts = self.followers.values().map(|it| it.log_start());
        starts.all(|it| it.is_some_and(|it| it <= start))
    }

    /// Returns whether every active follower has deleted its records before offset `start`.
    /// Followers that are fenced, shutting down or on an offline disk are not checked. They will
    /// delete those records when they resume fetching.
    #[must_use]
    pub fn all_begin_at(&self, start: Offset) -> bool {
        self.followers.iter().all(|(broker, progress)| {
            let registration = self.registrations.get(broker);
            !registration.is_some_and(|registration| registration.may_join)
                || progress.log_start() >= Some(start)
        })
    }

    /// Applies a metadata change to the partition or its replicas' brokers, within the same leader
    /// epoch.
    pub fn on_metadata(&mut self, assignment: &Assignment, now: Monotonic) -> Step {
        assert_eq!(
            assignment.leader_epoch, self.leader_epoch,
            "a new leader epoch needs a new Leader"
        );
        if self.isr.on_metadata(assignment) {
            self.unreachable.clear();
        }
        let waived = self.min_isr.racks.waived.take();
        if waived.is_none() {
            self.waived_at = now;
        }
        self.min_isr.racks.clone_from(&assignment.min_racks);
        // Apply the replica list from the metadata even if the leader already knows this partition
        // epoch. The leader may have learned the epoch from an `AlterPartition` response, which
        // carries no replica list.
        if assignment.partition_epoch >= self.isr.partition_epoch {
            self.replicas.clone_from(&assignment.replicas);
            self.replication_factor = assignment.replication_factor();
            self.min_isr.replicas = min_replicas(&self.settings, self.replication_factor);
            self.follow_replica_set(now);
        } else {
            // Older metadata must not bring back a waiver that has ended.
            self.min_isr.racks.waived = waived;
        }
        self.registrations.clone_from(&assignment.registrations);
        for (broker, registration) in &self.registrations {
            if let Some(progress) = self.followers.get_mut(broker)
                && progress.broker_epoch() != BrokerEpoch::UNKNOWN
                && progress.broker_epoch() < registration.broker_epoch
            {
                progress.restart(registration.broker_epoch);
            }
        }
        self.recount(now, None)
    }

    /// Handles the controller's response to the ISR proposal with this `number`. A lost response is
    /// passed as `IsrReply::Unanswered`.
    pub fn isr_decided(&mut self, number: u64, reply: IsrReply, now: Monotonic) -> Step {
        let changed = self.isr.on_reply(
            number,
            reply,
            self.leader_epoch,
            now,
            self.settings.isr_retry_backoff,
        );
        if !changed {
            return Step::default();
        }
        self.unreachable.clear();
        // The controller ends a waiver with the change that makes the ISR span the racks, and the
        // reply to that change can arrive before the metadata.
        if self.min_isr.racks.is_spanned_by(self.isr.isr.committed()) {
            self.min_isr.racks.waived = None;
        }
        self.recount(now, None)
    }

    /// Records that this broker reaches neither the controller nor `brokers`. If one of those
    /// brokers is in the ISR and could take over, this leader counts as isolated until its
    /// leadership is confirmed. Without writes no follower lags, so nothing else would reveal the
    /// isolation.
    pub fn on_unreachable(&mut self, brokers: &Replicas, now: Monotonic) -> Step {
        self.unreachable = self.isr().committed() & brokers;
        if self.unreachable.is_empty() || self.isr().is_pending() {
            return Step::default();
        }
        self.confirm(now).1
    }

    /// Starts checking with the controller that this broker is still the leader, by proposing the
    /// unchanged ISR. Returns a proposal number. Leadership is confirmed once [`Self::confirmed`]
    /// returns at least that number.
    pub fn confirm(&mut self, now: Monotonic) -> (u64, Step) {
        let number = self.isr.next_number();
        self.to_confirm = Some(number);
        let proposal = self.propose_to_confirm(now);
        (number, self.stepped(now, proposal))
    }

    /// Returns the sequence number of the newest ISR proposal that the controller accepted. This
    /// broker was still the leader when it sent that proposal.
    #[must_use]
    pub fn confirmed(&self) -> Option<u64> {
        self.isr.accepted
    }

    /// Runs the leader's periodic work. It retries an unanswered ISR proposal, reports recovery
    /// after an unclean election, and sends any outstanding check that this broker still leads.
    /// Twice per `replica.lag.time.max.ms`, it also proposes removing lagging followers from the
    /// ISR.
    pub fn tick(&mut self, now: Monotonic) -> Step {
        self.is_shrink_blocked =
            self.isr.is_unanswered() && !self.out_of_sync(&self.isr().maximal(), now).is_empty();
        let mut proposal = self
            .isr
            .due_retry(now)
            .or_else(|| self.propose_recovered(now));
        if now >= self.next_lag_check {
            self.next_lag_check = now + self.settings.replica_lag_time_max / 2;
            if proposal.is_none() {
                proposal = self.propose_to_shrink(now);
            }
        }
        let proposal = proposal.or_else(|| self.propose_to_confirm(now));
        self.recount(now, proposal)
    }

    /// Returns whether `tick` has nothing to do: no ISR change or leadership check is waiting for
    /// the controller, and every ISR member has the whole log.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let has_all = |(broker, progress): (&BrokerId, &FollowerProgress)| {
            progress.log_end() == Some(self.ends.log_end)
                || !self.isr().committed().contains(broker)
        };
        self.high_watermark == self.ends.log_end
            && !self.isr().is_pending()
            && !self.isr.recovering
            && self.to_confirm <= self.isr.accepted
            && self.followers.iter().all(has_all)
    }

    /// Returns those of `members` that have fallen out of sync.
    fn out_of_sync(&self, members: &Replicas, now: Monotonic) -> Replicas {
        members
            .iter()
            .copied()
            .filter(|member| *member != self.me)
            .filter(|member| {
                self.followers
                    .get(member)
                    .is_none_or(|progress| !self.is_caught_up(progress, now))
            })
            .collect()
    }

    fn is_caught_up(&self, progress: &FollowerProgress, now: Monotonic) -> bool {
        progress.is_caught_up(now, self.ends.log_end, self.settings.replica_lag_time_max)
    }

    #[cfg_attr(feature = "mutations", without(NeverShrinks => None))]
    fn propose_to_shrink(&mut self, now: Monotonic) -> Option<IsrProposal> {
        if !self.isr.may_propose(now) {
            return None;
        }
        let leaving = self.out_of_sync(self.isr().committed(), now);
        if leaving.is_empty() {
            return None;
        }
        let isr = self.isr.isr.committed().clone();
        // Racks are left out on purpose: another leader would lack the same rack.
        let stops_writes =
            leaving.len() + 1 == isr.len() && (2..=isr.len()).contains(&self.min_isr());
        let stalled_at = match self.stall.cause(self.settings.replica_lag_time_max, now) {
            LagCause::Stall if stops_writes => Some(self.high_watermark),
            // It is not yet known whether the leader is at fault for its followers' lag. Shrinking
            // the ISR now would leave no in-sync follower to hand leadership to, so wait for the
            // next check.
            LagCause::Unknown if stops_writes => return None,
            _ => None,
        };
        Some(self.propose_with(Isr::Shrinking { isr, leaving }, stalled_at))
    }

    /// After an unclean election, builds the proposal that tells the controller that this leader
    /// has recovered (KIP-704). It must be accepted before any follower joins the ISR.
    fn propose_recovered(&mut self, now: Monotonic) -> Option<IsrProposal> {
        if !self.isr.recovering || !self.isr.may_propose(now) {
            return None;
        }
        let isr = self.isr.isr.committed().clone();
        Some(self.propose(Isr::Recovering { isr }))
    }

    fn propose_to_confirm(&mut self, now: Monotonic) -> Option<IsrProposal> {
        let is_wanted = self.to_confirm.is_some() && self.to_confirm > self.isr.accepted;
        if !is_wanted || now < self.next_confirm || !self.isr.may_propose(now) {
            return None;
        }
        self.next_confirm = now + CONFIRM_PAUSE;
        let isr = self.isr.isr.committed().clone();
        Some(self.propose(Isr::Confirming { isr }))
    }

    fn propose_to_expand(&mut self, joining: BrokerId, now: Monotonic) -> Option<IsrProposal> {
        if !self.isr.may_propose(now) || !self.may_join(joining, now) {
            return None;
        }
        let isr = self.isr.isr.committed().clone();
        Some(self.propose(Isr::Expanding { isr, joining }))
    }

    /// Returns whether a follower may join the ISR. Its log end must have reached both the high
    /// watermark *and* the offset at which the current leader epoch starts (KAFKA-7128). Only a log
    /// end that it reported in this leader epoch, and since its last restart, counts.
    fn may_join(&self, broker: BrokerId, now: Monotonic) -> bool {
        let Some(progress) = self.followers.get(&broker) else {
            return false;
        };
        !self.isr.isr.committed().contains(&broker)
            && progress
                .log_end()
                .is_some_and(|end| self.is_far_enough(end))
            && self.has_shown_progress(progress)
            && self.is_eligible(broker, progress, now)
    }

    #[cfg_attr(feature = "mutations", without(JoinBeforeEpochStart => end >= self.high_watermark))]
    fn is_far_enough(&self, end: Offset) -> bool {
        end >= self.high_watermark && end >= self.epoch_start
    }

    /// While the ISR is too small, the high watermark stands still, so even a follower that
    /// receives nothing has reached the high watermark. Without this check, such a follower would
    /// join the ISR, and producers would wait until it is removed again.
    #[cfg_attr(feature = "mutations", without(StuckFollowerJoins => true))]
    fn has_shown_progress(&self, progress: &FollowerProgress) -> bool {
        self.has_min_isr() || progress.kept_up()
    }

    /// Returns whether the controller would accept the follower into the ISR. Its broker must be
    /// registered, neither fenced nor shutting down, and must not have restarted since its last
    /// fetch. Its log directory must be online, and neither full nor hung unless the ISR is too
    /// small. If its rack is waived, it must also have shown that it keeps up.
    fn is_eligible(&self, broker: BrokerId, progress: &FollowerProgress, now: Monotonic) -> bool {
        let is_impaired = self.full.contains(&broker) || self.hung.contains(&broker);
        if is_impaired && self.has_min_isr() || self.is_held_by_waiver(broker, progress, now) {
            return false;
        }
        self.registrations.get(&broker).is_some_and(|registration| {
            is_in_service(registration) && is_same_incarnation(registration, progress)
        })
    }

    /// Returns whether a follower is in the waived rack, and has yet to keep up with the writes that
    /// the waiver has let through.
    #[cfg_attr(feature = "mutations", without(WaivedRackRejoinsAtOnce => false))]
    fn is_held_by_waiver(
        &self,
        broker: BrokerId,
        progress: &FollowerProgress,
        now: Monotonic,
    ) -> bool {
        let keeps_up = || progress.is_caught_up(now, self.ends.log_end, REJOIN_DELAY / 2);
        self.min_isr.racks.is_waived(broker) && (now < self.waived_at + REJOIN_DELAY || !keeps_up())
    }

    fn propose(&mut self, pending: Isr) -> IsrProposal {
        self.propose_with(pending, None)
    }

    /// Builds an ISR proposal. Each follower is listed with the broker epoch from its last fetch,
    /// rather than the one in the metadata, so that the controller can reject a follower that has
    /// restarted since (KIP-903).
    #[cfg_attr(feature = "mutations", without(
        JoinIgnoresBrokerEpoch => self.isr.propose(pending, self.leader_epoch, stalled_at, |broker| {
            self.registrations.get(&broker).map_or(BrokerEpoch::UNKNOWN, |it| it.broker_epoch)
        })
    ))]
    fn propose_with(&mut self, pending: Isr, stalled_at: Option<Offset>) -> IsrProposal {
        let me = self.me;
        let own = self
            .registrations
            .get(&me)
            .map_or(BrokerEpoch::UNKNOWN, |registration| {
                registration.broker_epoch
            });
        let followers = &self.followers;
        self.isr
            .propose(pending, self.leader_epoch, stalled_at, |broker| {
                if broker == me {
                    return own;
                }
                followers
                    .get(&broker)
                    .map_or(BrokerEpoch::UNKNOWN, FollowerProgress::broker_epoch)
            })
    }

    /// Returns how much of the leader's own log counts as stored: the flushed end or the log end,
    /// depending on the durability setting.
    #[cfg_attr(feature = "mutations", without(LeaderCountsUnflushed => self.ends.log_end))]
    fn counted_end(&self) -> Offset {
        match self.settings.durability {
            Durability::Flushed => self.ends.flushed_end,
            Durability::PageCache => self.ends.log_end,
        }
    }

    /// Advances the high watermark to the lowest log end among the replicas that it must wait for.
    /// Returns whether it advanced.
    fn advance_high_watermark(&mut self, now: Monotonic) -> bool {
        if !self.may_commit() {
            return false;
        }
        match self.replicated_end(now) {
            Some(end) if self.raises_high_watermark(end) => {
                self.high_watermark = end;
                true
            }
            _ => false,
        }
    }

    /// Returns whether the high watermark may advance. It may not while the ISR is below its minimum
    /// (KAFKA-15583).
    #[cfg_attr(feature = "mutations", without(
        HighWatermarkIgnoresRacks => self.isr().committed().len() >= self.min_isr()
    ))]
    fn may_commit(&self) -> bool {
        self.has_min_isr() && !self.outsider_may_lead()
    }

    /// Returns whether the partition has eligible leader replicas (KIP-966), which the controller
    /// may elect although they are outside the ISR. The high watermark must then not advance,
    /// because those replicas would lack the newly committed records.
    ///
    /// Such replicas exist only while the controller sees the ISR as below its minimum, which
    /// normally stops the high watermark anyway. This check matters when the minimum or a broker's
    /// rack has changed and this broker does not know it yet.
    #[cfg_attr(feature = "mutations", without(
        HighWatermarkIgnoresElr | HighWatermarkIgnoresMinIsr => false
    ))]
    fn outsider_may_lead(&self) -> bool {
        !self.isr.elr.is_empty()
    }

    /// Returns the lowest log end among the replicas that the high watermark must wait for. Returns
    /// `None` until every follower in the ISR, or proposed to join it, has fetched in this leader
    /// epoch.
    #[cfg_attr(feature = "mutations", without(LeaderAcknowledgesAlone => Some(self.counted_end())))]
    fn replicated_end(&self, now: Monotonic) -> Option<Offset> {
        let maximal = self.isr.isr.maximal();
        let mut common = self.counted_end();
        for (broker, progress) in &self.followers {
            let holds = maximal.contains(broker)
                || (self.is_caught_up(progress, now) && self.is_eligible(*broker, progress, now));
            if !holds {
                continue;
            }
            match progress.log_end() {
                Some(end) => common = common.min(end),
                None if maximal.contains(broker) => return None,
                None => {}
            }
        }
        Some(common)
    }

    #[cfg_attr(feature = "mutations", without(HighWatermarkFalls => true))]
    fn raises_high_watermark(&self, to: Offset) -> bool {
        to > self.high_watermark
    }

    fn stepped(&mut self, now: Monotonic, proposal: Option<IsrProposal>) -> Step {
        Step {
            high_watermark_advanced: self.advance_high_watermark(now),
            proposal,
        }
    }

    /// Recomputes the high watermark. It can advance without a new fetch, for example when a
    /// lagging follower has left the ISR.
    #[cfg_attr(feature = "mutations", without(
        ShrinkForgetsHighWatermark => Step { high_watermark_advanced: false, proposal }
    ))]
    fn recount(&mut self, now: Monotonic, proposal: Option<IsrProposal>) -> Step {
        self.stepped(now, proposal)
    }

    /// Updates the followers to match the replica list, keeping the progress of those that remain.
    fn follow_replica_set(&mut self, now: Monotonic) {
        let me = self.me;
        let replicas = &self.replicas;
        self.followers.retain(|broker, _| replicas.contains(broker));
        for broker in replicas.iter().filter(|broker| **broker != me) {
            let in_sync_since = self.isr.isr.committed().contains(broker).then_some(now);
            self.followers
                .entry(*broker)
                .or_insert_with(|| FollowerProgress::not_fetched_yet(in_sync_since));
        }
    }
}

#[cfg_attr(feature = "mutations", without(HighWatermarkIgnoresMinIsr => 1))]
fn min_replicas(settings: &ReplicationSettings, replication_factor: usize) -> usize {
    settings.effective_min_isr(replication_factor)
}

/// Returns whether the broker is neither fenced nor shutting down (KIP-841), and the replica's
/// directory is online.
#[cfg_attr(feature = "mutations", without(LeavingIsProposed | LeavingMayJoin => true))]
fn is_in_service(registration: &Registration) -> bool {
    registration.may_join
}

/// Returns whether the follower's last fetch carried the broker epoch that is currently registered,
/// which means that the broker has not restarted since. A fetch without a broker epoch is assumed
/// to match.
#[cfg_attr(feature = "mutations", without(JoinIgnoresBrokerEpoch => true))]
fn is_same_incarnation(registration: &Registration, progress: &FollowerProgress) -> bool {
    progress.broker_epoch() == registration.broker_epoch
        || progress.broker_epoch() == BrokerEpoch::UNKNOWN
}
