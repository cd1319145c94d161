//! Notes on what the loss of a rack would cost, and on rack settings that have less effect than
//! they seem to have.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::configs::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, replication_factor_key,
};
use kuorum_metadata::image::{MIN_INSYNC_RACKS, is_internal_topic};
use kuorum_metadata::{MetadataImage, MinIsr, PartitionImage, TopicImage};
use kuorum_rules::balance::{MODE, Mode, Settings};
use kuorum_rules::racks::{self, RackSettings, Spread};

use super::super::Context;
use super::super::finding::{Finding, Item};
use super::{is_running, needing_racks};

/// No topic has this name, so its settings are the cluster's defaults.
const DEFAULTS: &str = "";

/// The internal topics, each with the setting that becomes its `min.insync.replicas` when it is
/// created.
const INTERNAL_TOPICS: [(&str, Option<&str>); 3] = [
    (CONSUMER_OFFSETS, None),
    (TRANSACTION_STATE, Some("transaction.state.log.min.isr")),
    (
        SHARE_GROUP_STATE,
        Some("share.coordinator.state.topic.min.isr"),
    ),
];

pub(in super::super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    findings(cx.image)
}

pub(super) fn findings(image: &MetadataImage) -> Vec<Finding> {
    if image.recovery().is_some() {
        return Vec::new();
    }
    let mut notes = vec![
        capped(image),
        internal_topics(image),
        without_rack(image),
        unknown_preferred_racks(image),
    ];
    let racks = broker_racks(image);
    if racks.len() > 1 {
        notes.push(need_one_rack(image, racks.len()));
        notes.push(isr_in_one_rack(image));
        notes.extend(not_spread(image, &racks));
    }
    notes
}

/// Returns the racks of the brokers that are not being decommissioned.
pub(in super::super) fn broker_racks(image: &MetadataImage) -> BTreeSet<&str> {
    let staying = image.brokers().filter(|broker| !broker.decommissioning);
    staying.filter_map(|it| it.confirmed_rack()).collect()
}

/// Returns an item for each topic in which some partitions match, with their number.
fn topics_where(
    image: &MetadataImage,
    matches: impl Fn(&TopicImage, &PartitionImage) -> bool,
) -> Vec<Item> {
    let items = image.topics().filter_map(|topic| {
        let partitions = topic.partitions.values();
        let count = partitions.filter(|it| matches(topic, it)).count();
        (count > 0).then(|| Item::topic(&topic.name).detail(format!("({count} partition(s))")))
    });
    items.collect()
}

fn capped(image: &MetadataImage) -> Finding {
    let items = image.topics().filter_map(|topic| {
        let factors = topic.partitions.values().map(|it| it.replication_factor());
        let (fewest, wanted) = (factors.min()?, image.min_insync_racks(&topic.name));
        (fewest < wanted).then(|| {
            let detail = format!("({fewest} replica(s), {MIN_INSYNC_RACKS}={wanted})");
            Item::topic(&topic.name).detail(detail)
        })
    });
    Finding::new(HealthCode::MinRacksCapped, items)
}

fn internal_topics(image: &MetadataImage) -> Finding {
    let others = image.topics().filter(|it| !is_internal_topic(&it.name));
    let most = others.map(|it| image.min_insync_racks(&it.name)).max();
    let most = most.unwrap_or(1);
    let items = INTERNAL_TOPICS.iter().filter_map(|(topic, _)| {
        // Few clusters use share groups, so their topic counts only once it exists.
        let is_relevant = *topic != SHARE_GROUP_STATE || image.topic(topic).is_some();
        let RackSettings { min, is_own, .. } = RackSettings::of(image, topic);
        let source = if is_own { "its own " } else { "" };
        (is_relevant && min < most)
            .then(|| Item::topic(topic).detail(format!("({source}{MIN_INSYNC_RACKS}={min})")))
    });
    Finding::new(HealthCode::InternalTopicsFewerRacks, items).remedy(format!(
        "set the cluster's default, which applies to every topic without its own value: `kuorum \
         configs --entity-type brokers --entity-default --alter --add-config \
         {MIN_INSYNC_RACKS}={most}`. If an internal topic has its own value, delete that"
    ))
}

fn without_rack(image: &MetadataImage) -> Finding {
    let names = image.topics().map(|it| it.name.as_str());
    let is_used = (names.chain([DEFAULTS])).any(|topic| image.min_insync_racks(topic) > 1);
    // A broker that has lost its rack is reported as `BROKER_RACK_UNCONFIRMED`.
    let brokers = image.brokers().filter(|it| {
        is_used && it.confirmed_rack().is_none() && it.former_rack.is_none() && !it.decommissioning
    });
    Finding::new(
        HealthCode::BrokersWithoutRack,
        brokers.map(|it| Item::broker(it.id)),
    )
}

fn unknown_preferred_racks(image: &MetadataImage) -> Finding {
    let known = BTreeSet::from_iter(image.brokers().filter_map(|it| it.rack.as_deref()));
    let describe = |item: Item, mut listed: Vec<String>| {
        listed.retain(|rack| !known.contains(rack.as_str()));
        (!listed.is_empty()).then(|| item.detail(format!("(no rack {})", listed.join(", "))))
    };
    let default = image.preferred_racks(DEFAULTS);
    let of_topics = image.topics().filter_map(|topic| {
        let own = Some(image.preferred_racks(&topic.name)).filter(|it| *it != default)?;
        describe(Item::topic(&topic.name), own)
    });
    let of_cluster = describe(Item::cluster("the cluster's default"), default.clone());
    Finding::new(
        HealthCode::PreferredRackUnknown,
        of_cluster.into_iter().chain(of_topics),
    )
}

/// Reports the topics that need several racks, and would have fewer replicas than
/// `min.insync.replicas` after the loss of one of the cluster's `racks`.
fn need_one_rack(image: &MetadataImage, racks: usize) -> Finding {
    let (mut items, mut most_needed) = (Vec::new(), 0);
    for topic in image.topics() {
        let mut needed_racks = BTreeSet::new();
        for (_, partition, min_racks) in needing_racks(image, topic) {
            let min = MinIsr::of_replicas(MinIsr::of(image, &topic.name, partition).replicas);
            let replicas = partition.target_replicas();
            // `TOPICS_TOO_FEW_RACKS` reports a partition that is worse off.
            if !min_racks.is_spanned_by(&replicas) {
                continue;
            }
            for (rack, lost) in min_racks.replicas {
                if !min.is_met_by(replicas.iter().filter(|id| !lost.contains(id))) {
                    needed_racks.insert(rack);
                    most_needed = min.replicas.max(most_needed);
                }
            }
        }
        if !needed_racks.is_empty() {
            let names = Vec::from_iter(needed_racks).join(", ");
            items.push(Item::topic(&topic.name).detail(format!("(needs rack {names})")));
        }
    }
    let future = future_internal_topics(image, racks);
    let minimums = future.iter().map(|(_, min)| *min);
    let per_rack = (minimums.fold(most_needed, usize::max).div_ceil(racks - 1)).max(2);
    let mut remedies = Vec::new();
    if !items.is_empty() {
        remedies.push(format!(
            "with at least {per_rack} brokers in each rack, run `kuorum topics replicate --all \
             --per-rack {per_rack}`"
        ));
    }
    if !future.is_empty() {
        let keys = future.iter().map(|it| replication_factor_key(it.0));
        let settings = Vec::from_iter(keys.map(|key| format!("{key}={}", per_rack * racks)));
        let settings = settings.join(",");
        remedies.push(format!(
            "for the internal topics that are not created yet, run `kuorum configs --entity-type \
             brokers --entity-default --alter --add-config {settings}`"
        ));
    }
    items.extend((future.iter()).map(|it| Item::topic(it.0).detail("(not created yet)")));
    Finding::new(HealthCode::TopicsNeedOneRack, items).remedy(remedies.join("; "))
}

/// Returns the internal topics that do not exist yet, and would be created with too few replicas to
/// spare one of the cluster's `racks`. Each comes with its `min.insync.replicas`.
fn future_internal_topics(image: &MetadataImage, racks: usize) -> Vec<(&'static str, usize)> {
    let count = |number: i64| usize::try_from(number).unwrap_or(0);
    let topics = INTERNAL_TOPICS.iter().filter_map(|&(topic, min_key)| {
        // Without a replication factor of its own, `__share_group_state` follows the offsets topic.
        image.cluster_value(replication_factor_key(topic))?;
        let factor = count(image.default_replication_factor(topic));
        let min = match min_key {
            Some(key) => count(image.cluster_number(key)),
            None => image.min_insync_replicas(topic),
        };
        let min = min.min(factor);
        let needs_racks = image.min_insync_racks(topic).min(factor) > 1;
        let remaining = factor - factor.div_ceil(racks);
        (image.topic(topic).is_none() && needs_racks && remaining < min).then_some((topic, min))
    });
    topics.collect()
}

/// Reports the topics that acknowledge records in one rack, although they have replicas in several.
fn isr_in_one_rack(image: &MetadataImage) -> Finding {
    let items = topics_where(image, |topic, partition| {
        let isr = partition.in_sync();
        let rack = isr.first().and_then(|id| image.confirmed_rack(*id));
        // A partition that needs several racks is reported as waiting for one, or as waiving it.
        rack.is_some()
            && isr.iter().all(|id| image.confirmed_rack(*id) == rack)
            && racks::count(image, &partition.originals()) > 1
            && image.min_insync_racks(&topic.name) <= 1
    });
    Finding::new(HealthCode::IsrInOneRack, items)
}

/// Reports the topics whose replicas share racks needlessly: first those that the balancer will
/// spread, and then the others.
fn not_spread(image: &MetadataImage, racks: &BTreeSet<&str>) -> [Finding; 2] {
    let (spread, mode) = (Spread::new(image), Settings::of(image).mode);
    let down = Vec::from_iter(racks.iter().copied().filter(|it| !is_running(image, it)));
    let crowded = |is_automatic: bool| {
        topics_where(image, |_, partition| {
            let is_reduced = partition.spread_reduced;
            is_automatic == (mode == Mode::Balance || mode == Mode::Heal && is_reduced)
                && (is_reduced && !down.is_empty()
                    || spread.can_improve(&partition.target_replicas()))
        })
    };
    let automatic = match down.join(", ") {
        none if none.is_empty() => {
            "the balancer spreads them by itself; `kuorum balancer` shows its progress".to_owned()
        }
        down => format!(
            "start the brokers of rack {down}, and the balancer spreads the replicas by itself"
        ),
    };
    [
        Finding::new(HealthCode::ReplicasNotSpread, crowded(true)).remedy(automatic),
        Finding::new(HealthCode::ReplicasNotSpread, crowded(false)).remedy(format!(
            "the balancer leaves these replicas where they are. Unless that is intended, reassign \
             them, or let the balancer spread all topics: `kuorum configs --entity-type brokers \
             --entity-default --alter --add-config {MODE}=balance`"
        )),
    ]
}

/// Reports a rack without which the quorum has no majority, if the brokers are in several racks.
/// `voters` has every voter's rack, as far as it is known.
pub(in super::super) fn voters_in_one_rack(
    image: &MetadataImage,
    voters: &[Option<&str>],
) -> Finding {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for rack in voters.iter().flatten() {
        *counts.entry(rack).or_default() += 1;
    }
    let (total, has_racks) = (voters.len(), broker_racks(image).len() > 1);
    counts.retain(|_, count| has_racks && total - *count <= total / 2);
    let items = (counts.iter())
        .map(|(rack, count)| Item::cluster(format!("rack {rack} has {count} of {total} voters")));
    Finding::new(HealthCode::VotersInOneRack, items)
}
