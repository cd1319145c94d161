//! What the controller checks and records about racks: whether assignments can meet
//! `min.insync.racks`, how well they are spread, and brokers whose rack changes.
//!
//! Invariant: `min.insync.racks` is never lowered to the racks that happen to exist. A partition
//! whose replicas are in too few racks refuses `acks=all`, and the health report names it.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::image::{MIN_INSYNC_RACKS, MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_metadata::rpc::RegisterRequest;
use kuorum_metadata::{MinRacks, Refusal, config_def};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex};

use super::{Decision, registrations};

/// A topic's settings that concern racks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RackSettings {
    /// `min.insync.racks`, before it is capped at the number of replicas.
    pub min: usize,
    /// Whether the topic has its own `min.insync.racks`, which its replicas must be able to meet.
    pub is_own: bool,
    /// `leader.preferred.racks`.
    pub preferred: Vec<String>,
}

impl RackSettings {
    /// Returns the settings of `topic`, or the cluster's defaults if there is no such topic.
    pub fn of(image: &MetadataImage, topic: &str) -> Self {
        let overrides = image.configs_of(&ConfigResource::Topic(topic.to_owned()));
        Self {
            min: image.min_insync_racks(topic),
            is_own: overrides.is_some_and(|values| values.contains_key(MIN_INSYNC_RACKS)),
            preferred: image.preferred_racks(topic),
        }
    }

    /// Returns the settings of a topic that is being created with validated `overrides`.
    pub(super) fn of_new(image: &MetadataImage, overrides: &BTreeMap<String, String>) -> Self {
        let mut settings = Self::of(image, "");
        if let Some(min) = overrides.get(MIN_INSYNC_RACKS) {
            (settings.min, settings.is_own) = (min.parse().unwrap_or(1), true);
        }
        if let Some(list) = overrides.get(kuorum_metadata::image::PREFERRED_RACKS) {
            settings.preferred = config_def::items(list).map(str::to_owned).collect();
        }
        settings
    }

    /// Returns the position of `rack` in `leader.preferred.racks`. Unlisted racks come last.
    pub fn rank(&self, rack: Option<&str>) -> usize {
        let mut listed = self.preferred.iter();
        (listed.position(|name| Some(name.as_str()) == rack)).unwrap_or(self.preferred.len())
    }

    /// Returns how many racks a partition with so many replicas needs.
    pub fn required(&self, replicas: usize) -> usize {
        match self.is_own {
            true => self.min,
            false => self.min.min(replicas),
        }
    }

    /// Whether moving a partition from the replicas `from` to `to` would break `min.insync.racks`,
    /// or take the partition even further from it.
    pub(super) fn is_broken_by(
        &self,
        image: &MetadataImage,
        from: &[BrokerId],
        to: &[BrokerId],
    ) -> bool {
        let required = self.required(to.len());
        required > 1 && count(image, to) < required.min(count(image, from))
    }

    /// Refuses an assignment that cannot meet the topic's own `min.insync.racks`.
    pub(super) fn check_assignment(
        &self,
        image: &MetadataImage,
        (topic, index): (&str, PartitionIndex),
        replicas: &[BrokerId],
    ) -> Result<(), Refusal> {
        if !self.is_own || MinRacks::among(image, self.min, replicas).is_spanned_by(replicas) {
            return Ok(());
        }
        let message = format!(
            "{MIN_INSYNC_RACKS}={} cannot be met, because the replicas of {topic}-{index} are in {}; \
             set broker.rack on every broker, and give the topic replicas in more racks",
            self.min,
            describe(image, replicas)
        );
        Err(Refusal::new(ErrorCode::InvalidConfig, message))
    }
}

/// Returns the number of different confirmed racks that `brokers` are in.
pub fn count(image: &MetadataImage, brokers: &[BrokerId]) -> usize {
    names(image, brokers).len()
}

fn names<'a>(image: &'a MetadataImage, brokers: &[BrokerId]) -> BTreeSet<&'a str> {
    (brokers.iter().filter_map(|id| image.confirmed_rack(*id))).collect()
}

/// Describes the racks of `brokers` for an error message.
fn describe(image: &MetadataImage, brokers: &[BrokerId]) -> String {
    match Vec::from_iter(names(image, brokers))[..] {
        [] => "no rack".to_owned(),
        [only] => format!("rack {only} only"),
        ref several => format!("racks {} only", several.join(", ")),
    }
}

/// Refuses config `changes` that set a `min.insync.racks` which cannot be met: by a topic's
/// replicas, or for the cluster's default by any replicas at all.
pub(super) fn check_changes(
    image: &MetadataImage,
    changes: &[MetadataRecord],
) -> Result<(), Refusal> {
    for change in changes {
        let MetadataRecord::Config {
            resource,
            name,
            value: Some(value),
        } = change
        else {
            continue;
        };
        let min = value.parse().unwrap_or(1);
        match resource {
            _ if name != MIN_INSYNC_RACKS || min <= 1 => {}
            ConfigResource::Topic(topic) => check_topic(image, topic, min)?,
            _ => check_default(image, min)?,
        }
    }
    Ok(())
}

fn check_topic(image: &MetadataImage, name: &str, min: usize) -> Result<(), Refusal> {
    let settings = RackSettings {
        min,
        is_own: true,
        preferred: Vec::new(),
    };
    let mut partitions = image.topic(name).into_iter().flat_map(|it| &it.partitions);
    partitions.try_for_each(|(index, partition)| {
        settings.check_assignment(image, (name, *index), &partition.target_replicas())
    })
}

fn check_default(image: &MetadataImage, min: usize) -> Result<(), Refusal> {
    let brokers = Vec::from_iter(image.brokers().map(|broker| broker.id));
    if count(image, &brokers) >= min {
        return Ok(());
    }
    let message = format!(
        "{MIN_INSYNC_RACKS}={min} would stop all acks=all writes to replicated topics, because the \
         brokers are in {}; set broker.rack on every broker first",
        describe(image, &brokers)
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

/// Refuses a reassignment to `target` that would break `min.insync.racks`.
pub(super) fn check_move(
    image: &MetadataImage,
    topic: &TopicImage,
    partition: &PartitionImage,
    target: &[BrokerId],
) -> Result<(), Refusal> {
    let settings = RackSettings::of(image, &topic.name);
    if !settings.is_broken_by(image, &partition.replicas, target) {
        return Ok(());
    }
    let message = format!(
        "replicas: they would be in {}, and the topic has {MIN_INSYNC_RACKS}={}",
        describe(image, target),
        settings.min
    );
    Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
}

/// Refuses to cancel a reassignment if the committed records would then be in too few racks. `kept`
/// is the partition with only its original replicas.
#[cfg_attr(feature = "mutations", without(CancelIgnoresRacks => Ok(())))]
pub(super) fn check_cancel(
    image: &MetadataImage,
    topic: &TopicImage,
    partition: &PartitionImage,
    kept: &PartitionImage,
) -> Result<(), Refusal> {
    let complete = |state: &PartitionImage| [&state.isr[..], &state.elr].concat();
    let mut settings = RackSettings::of(image, &topic.name);
    settings.min = settings.required(kept.replicas.len());
    settings.is_own = true;
    if !settings.is_broken_by(image, &complete(partition), &complete(kept)) {
        return Ok(());
    }
    let message = format!(
        "replicas: the original replicas that have all records are in {}, and the topic has \
         {MIN_INSYNC_RACKS}={}; wait until more of them are in sync, or start another move",
        describe(image, &complete(kept)),
        settings.min
    );
    Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
}

/// Returns the record that must precede a broker's registration, if its rack changes while
/// `min.insync.racks` is in use, or changes back.
pub(super) fn before_registration(
    image: &MetadataImage,
    request: &RegisterRequest,
) -> Option<MetadataRecord> {
    let known = image.broker(request.broker_id)?;
    // A broker without replicas counts too, because it may get some at any time.
    let is_relied_on = || {
        let mut topics = image.topics().map(|topic| topic.name.as_str()).chain([""]);
        topics.any(|topic| image.min_insync_racks(topic) > 1)
    };
    let rack = match &known.former_rack {
        Some(_) if known.former_rack == request.rack => None,
        None if known.confirmed_rack().is_some()
            && known.rack != request.rack
            && is_relied_on() =>
        {
            known.rack.clone()
        }
        _ => return None,
    };
    Some(MetadataRecord::BrokerFormerRack {
        broker_id: known.id,
        rack,
    })
}

/// Confirms that a broker is in `rack`, with which it has registered, so that it counts for that
/// rack in `min.insync.racks`.
///
/// # Errors
/// If the broker is unknown, or has registered with another rack.
pub fn confirm(image: &MetadataImage, id: BrokerId, rack: &str) -> Result<Decision<()>, Refusal> {
    let broker = registrations::registered(image, id)?;
    if broker.rack.as_deref() != Some(rack) {
        let current = broker.rack.as_deref().unwrap_or_default();
        return Err(Refusal::invalid_request(format!(
            "broker {id} runs with broker.rack={current}, not {rack}; correct its file and restart it"
        )));
    }
    let record = MetadataRecord::BrokerFormerRack {
        broker_id: id,
        rack: None,
    };
    Ok(Decision {
        records: Vec::from_iter(broker.former_rack.is_some().then_some(record)),
        response: (),
    })
}

/// Judges how well replicas are spread over the racks of the brokers that can get replicas, whether
/// or not those brokers are running.
#[derive(Clone, Debug)]
pub struct Spread<'a> {
    image: &'a MetadataImage,
    brokers_per_rack: BTreeMap<&'a str, usize>,
}

impl<'a> Spread<'a> {
    pub fn new(image: &'a MetadataImage) -> Self {
        let mut brokers_per_rack = BTreeMap::new();
        let staying = image.brokers().filter(|broker| !broker.decommissioning);
        for rack in staying.filter_map(|broker| broker.confirmed_rack()) {
            *brokers_per_rack.entry(rack).or_default() += 1;
        }
        Self {
            image,
            brokers_per_rack,
        }
    }

    fn replicas_per_rack(&self, replicas: &[BrokerId]) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        for rack in (replicas.iter()).filter_map(|id| self.image.confirmed_rack(*id)) {
            *counts.entry(rack).or_default() += 1;
        }
        counts
    }

    /// Returns the number of pairs of `replicas` that share a rack.
    pub fn crowding(&self, replicas: &[BrokerId]) -> usize {
        let counts = self.replicas_per_rack(replicas);
        counts.values().map(|count| count * (count - 1) / 2).sum()
    }

    /// Whether moving one of `replicas` to another rack would reduce their [crowding](Self::crowding).
    pub fn can_improve(&self, replicas: &[BrokerId]) -> bool {
        let counts = self.replicas_per_rack(replicas);
        let most = counts.values().copied().max().unwrap_or(0);
        self.brokers_per_rack.iter().any(|(rack, brokers)| {
            let held = counts.get(rack).copied().unwrap_or(0);
            held + 2 <= most && held < *brokers
        })
    }
}
