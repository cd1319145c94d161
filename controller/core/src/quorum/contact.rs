//! Sends and answers the requests between controllers that bypass openraft. These requests renew
//! the leader's lease (see `lease`), compare the speed of the controllers' disks, and check the
//! network links (see `links`).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::rpc::presence::NodeReport;
use kuorum_process::logging;
use kuorum_protocol::Monotonic;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::links::CHECK_INTERVAL;
use super::network::{PATH_DISK, PATH_LEASE, PATH_LINK};
use super::pre_vote::is_majority;
use super::types::{ControllerId, Vote, Voter};
use super::{Quorum, advice_for_slow_writes, controller_name};

/// How often the voters' names are looked up, so that an election finds their addresses known.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);

/// How long a controller caches the result of a slow test sync. During this time it reports its
/// disk as slow without testing again, because each test sync delays the controller's writes.
const SLOW_DISK_MEMORY: Duration = Duration::from_secs(10);

impl Quorum {
    /// Renews this member's lease whenever it leads and openraft's heartbeats are late. Runs until
    /// dropped.
    pub(super) async fn renew_leases(self) {
        let period = self.inner.config.election_timeout_max / 5;
        let renewals = self.repeat(period, || self.renew_lease(2 * period));
        tokio::join!(renewals, self.compare_disks());
    }

    /// Returns the time since this leader last made progress: either an acknowledgement from the
    /// quorum, or a finished write to its own disk.
    fn stalled_for(&self, now: Monotonic) -> Option<Duration> {
        let acked = (*self.inner.quorum_acked.lock())?;
        Some(now.since(acked.max(self.inner.log.write_times().ended)))
    }

    /// Whether this leader may renew its lease. A leader whose disk hangs must lose the lease,
    /// unless the other voters' disks are slow too.
    fn may_renew(&self, now: Monotonic) -> bool {
        let limit = self.inner.config.request_timeout();
        self.stalled_for(now)
            .is_some_and(|stalled| stalled <= limit || self.are_others_slow(now))
    }

    #[cfg_attr(feature = "mutations", without(SlowQuorumDeposes => false))]
    fn are_others_slow(&self, now: Monotonic) -> bool {
        now < *self.inner.others_slow_until.lock()
    }

    /// While this leader's writes are stalled, asks the other voters whether their disks are slow
    /// too. It asks early enough for the answers to arrive before the leader would give up its
    /// lease. Runs until the future is dropped.
    async fn compare_disks(&self) {
        let limit = self.inner.config.request_timeout();
        loop {
            self.inner.clock.next_tick(limit / 8).await;
            let now = self.inner.clock.now().monotonic;
            if self.stalled_for(now) >= Some(limit / 4) && self.may_renew(now) {
                self.compare_disks_once(limit).await;
            }
        }
    }

    async fn compare_disks_once(&self, limit: Duration) {
        let inner = &self.inner;
        let (voters, others) = self.electorate();
        // `electors` holds the voters that could elect a new leader. A voter is removed below if it
        // reports a slow disk. A voter that does not respond is kept, because it may still be able
        // to reach the other voters and vote.
        let mut electors: BTreeSet<_> = others.iter().map(|(id, _)| *id).collect();
        let requests = others.into_iter().map(|(id, voter)| async move {
            let is_slow = inner.network.call(id, &voter, PATH_DISK, &()).await;
            matches!(is_slow, Ok(Some(true))).then_some(id)
        });
        let mut responses: FuturesUnordered<_> = requests.collect();
        while let Some(slow) = responses.next().await {
            if slow.is_some_and(|id| electors.remove(&id)) && !is_majority(&voters, &electors) {
                *inner.others_slow_until.lock() = inner.clock.now().monotonic + limit;
                return;
            }
        }
    }

    /// Handles a request from a stalled leader: returns whether this controller's disk is too slow
    /// to take part in an election. A vote needs two syncs within one request timeout, so the disk
    /// is too slow if a test sync takes more than half of that timeout.
    pub async fn on_disk_check(&self) -> bool {
        let inner = &self.inner;
        if inner.clock.now().monotonic < *inner.disk_slow_until.lock() {
            return true;
        }
        let probe = timeout(inner.config.request_timeout() / 2, inner.log.probe());
        let is_slow = probe.await.is_err();
        if is_slow {
            *inner.disk_slow_until.lock() = inner.clock.now().monotonic + SLOW_DISK_MEMORY;
        }
        is_slow
    }

    async fn renew_lease(&self, late: Duration) {
        let inner = &self.inner;
        let sent = inner.clock.now().monotonic;
        let Some(acked) = *inner.quorum_acked.lock() else {
            return;
        };
        if sent.since(acked) < late || !self.may_renew(sent) {
            return;
        }
        let vote = inner.raft.metrics().borrow_watched().vote;
        let (voters, others) = self.electorate();
        let requests = others.into_iter().map(|(id, voter)| async move {
            let renewed = inner.network.call(id, &voter, PATH_LEASE, &vote).await;
            matches!(renewed, Ok(Some(true))).then_some(id)
        });
        let mut responses: FuturesUnordered<_> = requests.collect();
        let mut yes = BTreeSet::from([inner.identity.controller_id]);
        while let Some(renewed) = responses.next().await {
            yes.extend(renewed);
            if is_majority(&voters, &yes) {
                let mut latest = inner.lease_renewed.lock();
                *latest = sent.max(*latest);
            }
        }
    }

    /// Handles a leader's request to renew its lease, and returns whether it is granted.
    pub fn on_lease(&self, leader: Vote) -> bool {
        let now = self.inner.clock.now().monotonic;
        let renewed = self.inner.campaign.lease.lock().renew(leader, now);
        if renewed {
            self.heard_from_leader();
        }
        renewed
    }

    /// Whether this member has heard from a leader within the maximum election timeout.
    pub fn follows_leader(&self) -> bool {
        let now = self.inner.clock.now().monotonic;
        self.inner.campaign.lease.lock().age(now) <= self.inner.config.election_timeout_max
    }

    /// Checks the links to the other voters, which also keeps connections ready for an election.
    /// Runs until dropped.
    pub(super) async fn check_links(self) {
        let mut logged = None;
        let round = || {
            let now = self.inner.clock.now().monotonic;
            self.inner.log.tick(now, CHECK_INTERVAL);
            // Without an active controller there is no health report, so the log must say it too.
            let slow = self.slow_write_ms();
            if let Some(took_ms) = slow.filter(|_| slow != logged) {
                let advice = advice_for_slow_writes(took_ms);
                tracing::warn!(took_ms, "a write of the quorum was slow: {advice}");
            }
            logged = slow;
            self.check_links_once()
        };
        self.repeat(CHECK_INTERVAL, round).await;
    }

    async fn check_links_once(&self) {
        let inner = &self.inner;
        let (voters, others) = self.electorate();
        inner
            .links
            .lock()
            .start_round(inner.identity.controller_id, &voters);
        let checks = others.into_iter().map(|(id, voter)| async move {
            inner
                .network
                .resolver()
                .prefetch(&voter.address, LOOKUP_INTERVAL);
            if let Ok(report) = inner.network.call(id, &voter, PATH_LINK, &()).await {
                inner.links.lock().answered(id, report);
            }
        });
        futures_util::future::join_all(checks).await;
    }

    /// Handles another member's check of its link to this one.
    pub fn on_link_check(&self) -> NodeReport {
        self.inner.links.lock().checked_at = Some(self.inner.clock.now().monotonic);
        self.own_report()
    }

    /// Whether to refuse the Raft requests of `sender`, as named in the headers, because a majority
    /// cannot connect to it.
    pub fn is_cut_off(&self, sender: &str) -> bool {
        let (links, me) = (self.inner.links.lock(), self.inner.identity.controller_id);
        let mut unreachable = links.unreachable().into_iter();
        unreachable.any(|id| controller_name(id) == sender && links.is_cut_off(me, id))
    }

    /// Whether connections to this controller seem to have just stopped arriving.
    pub fn is_listener_blocked(&self) -> bool {
        let now = self.inner.clock.now().monotonic;
        self.inner.links.lock().is_listener_blocked(now)
    }

    /// Returns the reports of this controller and of the voters that answer it.
    pub fn node_reports(&self) -> BTreeMap<ControllerId, NodeReport> {
        let own = (self.inner.identity.controller_id, self.own_report());
        let links = self.inner.links.lock();
        let others = links.reports().map(|(id, report)| (id, report.clone()));
        others.chain([own]).collect()
    }

    /// Whether a controller was down so recently that nodes may still report it as unreachable.
    #[must_use]
    pub fn was_just_down(&self, id: ControllerId) -> bool {
        self.inner.links.lock().was_just_down(id)
    }

    fn own_report(&self) -> NodeReport {
        let unreachable = self.inner.links.lock().unreachable();
        let now = self.inner.clock.now().monotonic;
        let fastest = self.inner.log.write_times().fastest(now);
        NodeReport {
            write_ms: fastest.map(|it| it.as_millis() as u64),
            unreachable,
            lookup_problem: self.inner.network.resolver().problem(),
            log_blocked: logging::is_blocked(),
            slow_write_ms: self.slow_write_ms(),
            ..NodeReport::default()
        }
    }

    fn slow_write_ms(&self) -> Option<u64> {
        let now = self.inner.clock.now().monotonic;
        let took = self.inner.log.write_times().slowest(now);
        let is_alone = self.electorate().1.is_empty();
        (took > self.inner.config.election_timeout_max && !is_alone)
            .then_some(took.as_millis() as u64)
    }

    /// Returns the sets of voters, and the voters other than this member.
    fn electorate(&self) -> (Vec<Vec<ControllerId>>, Vec<(ControllerId, Voter)>) {
        let stored = self
            .inner
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let (membership, me) = (stored.membership(), self.inner.identity.controller_id);
        let sets = membership.get_joint_config().iter();
        let others = membership.voter_ids().filter(|id| *id != me);
        let others = others.filter_map(|id| Some((id, membership.get_node(&id)?.clone())));
        (
            sets.map(|set| set.iter().copied().collect()).collect(),
            others.collect(),
        )
    }

    /// Starts a round every `period`. Rounds overlap, so that a silent peer delays no other.
    async fn repeat<F: Future<Output = ()>>(&self, period: Duration, mut round: impl FnMut() -> F) {
        let mut rounds = FuturesUnordered::new();
        loop {
            rounds.push(round());
            let mut tick = pin!(self.inner.clock.next_tick(period));
            tokio::select! {
                biased;
                () = &mut tick => {}
                _ = rounds.by_ref().count() => tick.await,
            }
        }
    }
}
