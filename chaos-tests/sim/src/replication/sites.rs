//! Faults of whole sites: their links are cut or saturated, they are destroyed with their disks,
//! and an operator gives them up, with or without a reason.

use std::time::Duration;

use kuorum_protocol::BrokerId;

use super::network::Peer;
use super::{World, WorldEvent};
use crate::checkers::Event;

/// How soon writes must resume after a rack is given up.
const RESUME_WITHIN: Duration = Duration::from_secs(3);
/// The longest time for which a site stays separated or destroyed.
const LONGEST_FAULT: Duration = Duration::from_secs(7);

impl World {
    /// Tells the checkers which broker is in which rack.
    pub(super) fn announce_sites(&mut self) {
        if let Some(sites) = self.plan.sites {
            let rack = |id: &BrokerId| Some((*id, self.plan.rack_of(*id)?));
            self.checkers.event(&Event::Sites {
                racks: self.nodes.keys().filter_map(rack).collect(),
                min_racks: sites.min_racks,
            });
        }
    }

    /// Injects a random fault into the site of `victim`.
    pub(super) fn hurt_site(&mut self, victim: BrokerId) {
        let span = self.between(500_000, LONGEST_FAULT.as_micros() as u64);
        match self.random.below(6) {
            0 | 1 => self.destroy_site(victim, span),
            kind @ 2..=4 => {
                for (from, to) in self.separate_site(victim, kind == 4) {
                    self.plan_in(span, WorldEvent::Mend { from, to });
                }
            }
            _ => {}
        }
        if self.random.below(2) == 0 {
            let delay = self.between(1_000, 3_000_000);
            self.plan_in(delay, WorldEvent::GiveUp { member: victim });
        }
    }

    /// Returns the brokers in the site of `member`, and the others.
    fn site_of(&self, member: BrokerId) -> (Vec<BrokerId>, Vec<BrokerId>) {
        let is_beside = |id: &BrokerId| self.plan.rack_of(*id) == self.plan.rack_of(member);
        self.nodes.keys().copied().partition(is_beside)
    }

    /// Whether a replica outside the site of `member` has lost its log, or never had one, and has
    /// not been in sync since.
    fn is_another_site_refilling(&self, member: BrokerId) -> bool {
        self.site_of(member).1.iter().any(|id| {
            let mut partitions = self.controller.image().partitions();
            !self.nodes[id].lost.is_empty() || partitions.any(|(_, _, it)| it.unfilled.contains(id))
        })
    }

    /// Cuts the links between a site and the other brokers, or only drops the records on those links
    /// if they are `saturated`. Returns the links.
    fn separate_site(&mut self, member: BrokerId, saturated: bool) -> Vec<(Peer, Peer)> {
        let (inside, outside) = self.site_of(member);
        self.note(|| format!("the site of {inside:?} is separated; saturated: {saturated}"));
        let mut links = Vec::new();
        for near in inside.into_iter().map(Peer::Broker) {
            for far in outside.iter().copied().map(Peer::Broker) {
                links.extend([(near, far), (far, near)]);
            }
        }
        for (from, to) in links.iter().copied() {
            match saturated {
                true => self.network.saturate_link(from, to),
                false => self.network.cut(from, to),
            }
        }
        links
    }

    /// Destroys a site with its disks, and restarts it empty after `span`. Does nothing while
    /// another site is being refilled or is given up, because records could then be lost.
    fn destroy_site(&mut self, member: BrokerId, span: Duration) {
        let given_up = self.controller.image().given_up_rack();
        let rack = self.plan.rack_of(member);
        if given_up.is_some_and(|(other, _)| Some(other) != rack.as_deref())
            || self.is_another_site_refilling(member)
            || self.has_unrecorded_directory(member)
        {
            return;
        }
        self.tally.sites_destroyed += 1;
        for broker in self.site_of(member).0 {
            let epoch = self.controller.image().broker(broker).map(|it| it.epoch);
            self.end_process(broker, true, span);
            self.lose_data(broker, epoch);
        }
    }

    /// Whether the site of `member` has an in-sync replica whose directory the controllers have yet to
    /// learn. They would recognise new disks by their ids, but a simulated disk keeps its id when it
    /// loses its data, so that replica's log would look as if it had never been created.
    fn has_unrecorded_directory(&self, member: BrokerId) -> bool {
        let site = self.site_of(member).0;
        let mut partitions = self.controller.image().partitions();
        partitions.any(|(_, _, partition)| {
            let mut in_sync = site.iter().filter(|broker| partition.isr.contains(broker));
            in_sync.any(|broker| partition.directory(*broker).is_none())
        })
    }

    /// Gives up the site of `member`, unless another site has lost records, which would then be in
    /// neither.
    pub(super) fn give_up_site(&mut self, member: BrokerId) {
        if self.rough && self.is_another_site_refilling(member) {
            return;
        }
        let rack = self.plan.rack_of(member).unwrap_or_default();
        let waived = self.decided(|controller, _| controller.give_up(&rack));
        self.note(|| format!("rack {rack} is to be given up: {waived:?} partitions waive it"));
        self.tally.waivers += waived.unwrap_or(0) as u64;
    }

    /// Separates a site that every partition needs. No write may succeed until the site is given up,
    /// and then all must. No leader may move meanwhile, unless `min.insync.replicas` is missed too.
    pub(super) fn probe_separation(&mut self) {
        let member = BrokerId(1 + self.random.below(self.plan.brokers) as i32);
        let (inside, _) = self.site_of(member);
        let min_isr = self.plan.topic_of(0).min_isr;
        let partitions = (0..self.partitions.len()).map(|number| self.partition_image(number));
        let counts = Vec::from_iter(partitions.map(|partition| {
            let here = partition.replicas.iter().filter(|id| inside.contains(id));
            (
                here.clone().count(),
                partition.replicas.len() - here.count(),
            )
        }));
        if !self.plan.sites.is_some_and(|sites| sites.needs_all_racks()) {
            return;
        }
        // The scheduled end of an earlier fault would otherwise restore the links.
        self.run_for(LONGEST_FAULT);
        let epochs = self.leader_epochs();
        let saturated = self.random.below(2) == 0;
        self.separate_site(member, saturated);
        let numbers = 0..self.partitions.len();
        let clients = Vec::from_iter(numbers.filter_map(|number| self.produce_once(number)));
        self.run_for(self.plan.replica_lag_time_max * 2);
        if clients.iter().any(|client| self.is_answered(*client)) {
            return self.not_healed("a write succeeded without a rack".to_owned());
        }
        let has_replicas = counts
            .iter()
            .all(|(here, there)| *here.min(there) >= min_isr);
        if has_replicas && self.leader_epochs() != epochs {
            return self.not_healed("a leader moved because of too few racks".to_owned());
        }
        self.give_up_site(member);
        let can_resume = counts.iter().all(|(_, there)| *there >= min_isr);
        let resumed = self.run_until(RESUME_WITHIN, |world| {
            clients.iter().all(|client| world.is_answered(*client))
        });
        if can_resume && !resumed {
            return self.not_healed("writes did not resume without the rack".to_owned());
        }
        self.network.mend_all();
        self.await_convergence("the site that was given up did not return");
    }
}
