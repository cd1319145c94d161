//! Uses the brokers' reports to decide which network links between brokers are down, and which
//! broker is at fault.
//!
//! Invariant: a link counts as down only if the target broker was running when it failed to answer.
//! A dead or paused broker is handled by its session timeout instead.
//!
//! Links that fail or recover at about the same time are treated as changing simultaneously.
//! Otherwise the order of the heartbeats would decide which broker is blamed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_protocol::{BrokerId, Monotonic};

/// How long a broker has to answer its peers after a heartbeat has shown that it runs.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);

/// How long a link stays down after the last report, so that a lossy link does not flap.
const HOLD_DOWN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Link {
    Reported,
    TargetHeard(Monotonic),
    /// The link was last reported as down at this time.
    Down(Monotonic),
    /// The broker has stopped reporting the link as down. The value is the time of its last such
    /// report.
    Withdrawn(Monotonic),
}

/// The links that brokers have reported as failing, each from the reporter to its target.
#[derive(Clone, Debug, Default)]
pub struct Links {
    reported: BTreeMap<(BrokerId, BrokerId), Link>,
    down: BTreeSet<(BrokerId, BrokerId)>,
    cut_off: BTreeSet<BrokerId>,
}

impl Links {
    /// Processes the `unreachable` brokers that `sender` reports in a heartbeat. Returns whether
    /// the state of a link, or the set of brokers at fault, has changed.
    ///
    /// `is_saturated` says whether replication is using a broker's full network bandwidth. Probes
    /// of such a broker queue behind the replicated records and may time out, so the broker is not
    /// blamed for them.
    pub(super) fn heard(
        &mut self,
        sender: BrokerId,
        unreachable: &BTreeSet<BrokerId>,
        is_active: impl Fn(BrokerId) -> bool,
        is_saturated: impl Fn(BrokerId) -> bool,
        now: Monotonic,
    ) -> bool {
        for to in unreachable {
            let link = self.reported.entry((sender, *to)).or_insert(Link::Reported);
            match *link {
                Link::Reported => {}
                Link::TargetHeard(at) if now.since(at) < CONFIRM_AFTER => {}
                _ => *link = Link::Down(now),
            }
        }
        self.reported.retain(|(from, to), link| {
            if *to == sender && matches!(link, Link::Reported) {
                *link = Link::TargetHeard(now);
            }
            if *from == sender && !unreachable.contains(to) {
                match *link {
                    Link::Reported | Link::TargetHeard(_) => return false,
                    Link::Down(at) | Link::Withdrawn(at) => *link = Link::Withdrawn(at),
                }
            }
            is_active(*from) && is_active(*to)
        });
        let is_held =
            |link: &Link| matches!(link, Link::Withdrawn(at) if now.since(*at) < HOLD_DOWN);
        if !self.reported.values().any(is_held) {
            (self.reported).retain(|_, link| !matches!(link, Link::Withdrawn(_)));
        }
        let is_confirmed = |link: &Link| matches!(link, Link::Down(_) | Link::Withdrawn(_));
        let all_are_confirmed = self.reported.values().all(is_confirmed);
        let down = self.reported.iter().filter(|(ends, link)| {
            is_confirmed(link) && (all_are_confirmed || self.down.contains(ends))
        });
        let down: BTreeSet<_> = down.map(|(ends, _)| *ends).collect();
        let mut cut_off = at_fault(&down);
        cut_off.retain(|broker| !is_saturated(*broker));
        let is_changed = down != self.down || cut_off != self.cut_off;
        (self.down, self.cut_off) = (down, cut_off);
        is_changed
    }

    /// Returns every link that is down, as (from, to).
    pub fn down(&self) -> &BTreeSet<(BrokerId, BrokerId)> {
        &self.down
    }

    /// Returns the brokers that are at fault for their broken links.
    pub fn cut_off(&self) -> &BTreeSet<BrokerId> {
        &self.cut_off
    }

    /// Returns the links that are down although neither end is known to be at fault.
    pub fn unexplained(&self) -> impl Iterator<Item = (BrokerId, BrokerId)> + '_ {
        let down = self.down.iter().copied();
        down.filter(|(from, to)| !self.cut_off.contains(from) && !self.cut_off.contains(to))
    }
}

/// A broker is at fault if it has lost contact with two brokers that are better connected than it
/// is. One broken link could be the fault of either end.
fn at_fault(down: &BTreeSet<(BrokerId, BrokerId)>) -> BTreeSet<BrokerId> {
    let mut lost: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
    for (from, to) in down {
        lost.entry(*from).or_default().insert(*to);
        lost.entry(*to).or_default().insert(*from);
    }
    let faulty = lost.iter().filter(|(_, peers)| {
        let better = peers.iter().filter(|peer| lost[*peer].len() < peers.len());
        better.count() >= 2
    });
    faulty.map(|(id, _)| *id).collect()
}
