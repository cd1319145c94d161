//! Registration, heartbeats and controlled shutdown.

use std::time::Duration;

use kuorum_metadata::features;
use kuorum_metadata::rpc::hold::HoldReport;
use kuorum_metadata::rpc::{HeartbeatRequest, RegisterRequest};
use kuorum_protocol::BrokerId;

use super::{Process, SHUTDOWN_TIMEOUT, UNHEARD_MOST};
use crate::replication::network::{Message, Peer};
use crate::replication::{World, WorldEvent};

impl World {
    pub(in crate::replication) fn register(&mut self, broker: BrokerId, run: u64) {
        let node = &self.nodes[&broker];
        let directory = node.directory;
        let Some(process) = node.process.as_ref() else {
            return;
        };
        let incarnation_id = process.incarnation;
        if process.broker_epoch.is_some() {
            return;
        }
        if !process.caught_up {
            // The broker needs the metadata to know which logs it should have, so retry later.
            let again = Duration::from_millis(2);
            return self.plan_in(again, WorldEvent::Register { broker, run });
        }
        let logs = self.with_replicas(
            broker,
            |Process {
                 replicas,
                 opened,
                 image,
                 ..
             },
             hands| { replicas.log_states(hands, opened, image) },
        );
        let request = RegisterRequest {
            broker_id: broker,
            incarnation_id,
            listeners: Vec::new(),
            http: String::new(),
            rack: self.plan.rack_of(broker),
            directories: vec![directory],
            version: "sim".to_owned(),
            file: None,
            logs: logs.unwrap_or_default(),
            some_offline: false,
            replica_limit: None,
            features: features::supported(),
        };
        self.send(
            Peer::Broker(broker),
            Peer::Controller,
            None,
            Message::Register {
                run,
                request: Box::new(request),
            },
        );
        self.plan_in(
            Duration::from_millis(150),
            WorldEvent::Register { broker, run },
        );
    }

    pub(in crate::replication) fn heartbeat(&mut self, broker: BrokerId, run: u64) {
        let elapsed = self.queue.elapsed();
        let Some(process) = &mut self.node(broker).process else {
            return;
        };
        let mut interval = Duration::from_millis(200);
        if let Some(leaving) = &mut process.leaving {
            interval = Duration::from_millis(100);
            leaving.unheard += 1;
            let enough = leaving.unheard > UNHEARD_MOST
                || elapsed >= leaving.since + SHUTDOWN_TIMEOUT
                || process.broker_epoch.is_none();
            if enough || leads_in_vain(broker, process) {
                return self.leave(broker);
            }
        }
        self.plan_in(interval, WorldEvent::Heartbeat { broker, run });
        self.tell_places(broker, run);
        self.send_heartbeat(broker);
    }

    pub(super) fn send_heartbeat(&mut self, broker: BrokerId) {
        let (elapsed, now) = (self.queue.elapsed(), self.now().monotonic);
        let node = self.node(broker);
        let Some(process) = &mut node.process else {
            return;
        };
        let Some(broker_epoch) = process.broker_epoch else {
            return;
        };
        let unverified = process.replicas.unverified();
        let (is_offline, directory) = (node.is_offline, node.directory);
        let want_fence = unverified.is_none() || is_offline == Some(true);
        let mut condition = node.condition.clone();
        condition.unverified = unverified.unwrap_or_default();
        let request = HeartbeatRequest {
            broker_id: broker,
            broker_epoch,
            metadata_offset: process.image.offset(),
            want_fence,
            want_shut_down: process.leaving.is_some(),
            offline_directories: Vec::from_iter((is_offline == Some(true)).then_some(directory)),
            interval_ms: None,
            online_again: Vec::from_iter((is_offline == Some(false)).then_some(directory)),
            condition,
            hold: Some(HoldReport {
                is_out_of_time: (process.leaving)
                    .is_some_and(|leaving| leaving.is_out_of_time(elapsed)),
                ..process.holds.report()
            }),
        };
        let (run, number, request) = (node.run, process.next_request, Box::new(request));
        process.next_request += 1;
        process.heartbeat = Some((number, now));
        self.send(
            Peer::Broker(broker),
            Peer::Controller,
            None,
            Message::Heartbeat {
                run,
                number,
                request,
            },
        );
    }
}

/// Whether the broker leads some partitions, and none of them has another active replica.
fn leads_in_vain(me: BrokerId, process: &Process) -> bool {
    let image = &process.image;
    let mut led = image
        .partitions()
        .filter(|(_, _, partition)| partition.leader == Some(me))
        .peekable();
    led.peek().is_some()
        && led.all(|(_, _, partition)| {
            let mut others = partition.replicas.iter().filter(|replica| **replica != me);
            !others.any(|replica| image.is_active(*replica))
        })
}
