//! Problems with `min.insync.racks`: partitions that cannot meet it, or that an operator has exempted.
//!
//! Invariant: a partition with a leader that refuses `acks=all` is reported under one critical code.
//! If its ISR is in too few racks, the code comes from here, however small the ISR is.

pub(super) mod notes;
#[cfg(test)]
mod tests;
mod unavailable;

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::{MetadataImage, MinRacks, PartitionImage, TopicImage};
use kuorum_protocol::{BrokerId, PartitionIndex};

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    findings(cx.image, &cx.admin.active.unconfirmed(cx.image))
}

/// `unheard` lists the brokers that have not contacted the newly active controller yet.
fn findings(image: &MetadataImage, unheard: &[BrokerId]) -> Vec<Finding> {
    // Every broker is fenced until a recovery is confirmed, which says nothing about its rack.
    if image.recovery().is_some() {
        return Vec::new();
    }
    let mut findings = vec![unconfirmed(image), too_few_racks(image)];
    findings.extend(unavailable::finding(image, unheard));
    findings.extend(given_up(image));
    findings
}

/// Returns the partitions of `topic` that need several racks, each with its requirement.
fn needing_racks<'a>(
    image: &'a MetadataImage,
    topic: &'a TopicImage,
) -> impl Iterator<Item = (PartitionIndex, &'a PartitionImage, MinRacks)> {
    let partitions = (image.min_insync_racks(&topic.name) > 1).then_some(&topic.partitions);
    let partitions = partitions.into_iter().flatten();
    partitions
        .map(|(index, it)| (*index, &**it, MinRacks::of(image, &topic.name, it)))
        .filter(|(_, _, racks)| racks.required > 1)
}

/// Whether any broker of `rack` is registered, unfenced and not shutting down.
fn is_running(image: &MetadataImage, rack: &str) -> bool {
    let mut brokers = image.brokers();
    brokers.any(|broker| broker.rack.as_deref() == Some(rack) && broker.is_active())
}

/// Returns a rack's name as the last argument of a shell command.
fn last_argument(rack: &str) -> String {
    let end_of_options = if rack.starts_with('-') { "-- " } else { "" };
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.:/@".contains(letter);
    match rack.chars().all(is_plain) {
        true => format!("{end_of_options}{rack}"),
        false => format!("{end_of_options}'{}'", rack.replace('\'', r"'\''")),
    }
}

/// Reports the brokers that have returned with another rack, or with none.
fn unconfirmed(image: &MetadataImage) -> Finding {
    let items = image.brokers().filter_map(|broker| {
        let (id, former) = (broker.id, broker.former_rack.as_ref()?);
        let item = Item::broker(id);
        Some(match broker.rack.as_deref() {
            None | Some("") => item.detail(format!("(was in rack {former}, now has none)")),
            Some(rack) => {
                let argument = last_argument(rack);
                item.detail(format!("(was in rack {former}, now in rack {rack})"))
                    .command(format!("`kuorum racks confirm --broker {id} {argument}`"))
            }
        })
    });
    Finding::new(HealthCode::BrokerRackUnconfirmed, items)
        .remedy("if the change is a mistake, set broker.rack to the former rack and restart the broker. ")
        .advise(|sample| {
            let commands = sample.iter().map(|it| it.command.as_str());
            match Vec::from_iter(commands.filter(|it| !it.is_empty())).join(", ") {
                none if none.is_empty() => "If the broker has moved, restart it with its new \
                    broker.rack, and confirm that with `kuorum racks confirm RACK --broker ID`"
                    .to_owned(),
                commands => format!("If the broker has moved, confirm its new rack: {commands}"),
            }
        })
}

/// Reports the topics with partitions that would refuse `acks=all` even with every replica in sync.
fn too_few_racks(image: &MetadataImage) -> Finding {
    let items = image.topics().filter_map(|topic| {
        let (mut partitions, mut required, mut rackless) = (0, 0, Vec::new());
        for (_, partition, racks) in needing_racks(image, topic) {
            if !racks.is_spanned_by(&partition.replicas) {
                partitions += 1;
                required = racks.required.max(required);
                let replicas = partition.replicas.iter().copied();
                rackless.extend(replicas.filter(|id| image.confirmed_rack(*id).is_none()));
            }
        }
        (partitions > 0).then(|| {
            let detail = format!("({partitions} partition(s) in fewer than {required} racks)");
            Item::topic(&topic.name).detail(detail).on(rackless)
        })
    });
    Finding::new(HealthCode::TopicsTooFewRacks, items)
}

/// Reports the partitions that still waive the rack that an operator has given up.
fn given_up(image: &MetadataImage) -> Option<Finding> {
    let (rack, count) = image.given_up_rack()?;
    let waiving = image
        .partitions()
        .filter(|(_, _, it)| it.waived_rack.is_some());
    let items = waiving.map(|(topic, index, _)| Item::partition(&topic.name, index));
    let action = match is_running(image, rack) {
        true => format!(
            "rack {rack} has running brokers: wait until they have caught up, and check their \
             network if they do not"
        ),
        false => format!("start or replace the brokers of rack {rack}"),
    };
    let finding = Finding::new(HealthCode::RackGivenUp, items)
        .meaning(format!(
            "rack {rack} is given up: {count} partition(s) may acknowledge records without it, so \
             the loss of another rack can lose those records"
        ))
        .remedy(format!(
            "{action}. Each partition needs the rack again as soon as a replica there is in sync. \
             If the rack will not return, move the replicas to another rack, or lower min.insync.racks"
        ));
    Some(finding)
}
