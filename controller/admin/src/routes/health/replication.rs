//! Topics whose replicas or settings do not protect them from a fault on one node.

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::{MetadataImage, TopicImage};

use super::Context;
use super::finding::{Finding, Item};
use super::racks::notes::broker_racks;

/// With these, a partition loses no record and stays writable when one node fails.
const REPLICAS: usize = 3;
const MIN_ISR: usize = 2;

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    findings(cx.image)
}

pub(super) fn findings(image: &MetadataImage) -> Vec<Finding> {
    // A topic that needs both of two racks gets other advice, because three replicas would leave it
    // with only one in one of the racks.
    let has_two_racks = broker_racks(image).len() == 2;
    let (in_both_racks, others): (Vec<&TopicImage>, Vec<&TopicImage>) = image
        .topics()
        .map(|topic| &**topic)
        .partition(|topic| has_two_racks && image.min_insync_racks(&topic.name) > 1);
    let mut all = findings_of(image, &others, false);
    all.extend(findings_of(image, &in_both_racks, true));
    all
}

/// Checks `topics`. With `per_rack`, the remedies advise two replicas in each rack.
fn findings_of(image: &MetadataImage, topics: &[&TopicImage], per_rack: bool) -> Vec<Finding> {
    let brokers = image.brokers().filter(|it| !it.decommissioning).count();
    let possible = brokers.min(REPLICAS);
    let (mut internal, mut weak, mut single) = (Vec::new(), Vec::new(), Vec::new());
    for &topic in topics {
        let factors = || topic.partitions.values().map(|it| it.replication_factor());
        let fewest = factors().min().unwrap_or(REPLICAS);
        if is_internal_topic(&topic.name) && fewest < possible {
            let item = Item::topic(&topic.name).command(&topic.name);
            internal.push(item.detail(format!("({fewest} replica(s))")));
        } else if factors().any(|factor| factor > 1) {
            weak.extend(weakness(image, topic, fewest));
        } else if fewest < possible {
            single.push(Item::topic(&topic.name));
        }
    }
    let mut weak = Finding::new(HealthCode::TopicsWeakDurability, weak);
    if per_rack {
        weak = weak.remedy(
            "give the topics two replicas in each rack, min.insync.replicas=2 and \
             unclean.leader.election.enable=false. With at least 2 brokers in each rack, `kuorum \
             topics replicate TOPIC --per-rack 2` adds the replicas",
        );
    }
    let (action, option) = match per_rack {
        true => (
            "add replicas, with at least 2 brokers in each rack",
            "--per-rack 2".to_owned(),
        ),
        false => ("add replicas", format!("--replication-factor {possible}")),
    };
    let unless_intended =
        format!("unless that is intended, {action}: kuorum topics replicate TOPIC {option}");
    vec![
        Finding::new(HealthCode::InternalTopicsFewReplicas, internal)
            .remedy(format!("{action}: "))
            .advise(move |sample| {
                let names: Vec<&str> = sample.iter().map(|it| it.command.as_str()).collect();
                let names = if names.is_empty() {
                    "TOPIC".to_owned()
                } else {
                    names.join(" ")
                };
                format!("kuorum topics replicate {names} {option}")
            }),
        weak,
        Finding::new(HealthCode::TopicsNotReplicated, single).remedy(unless_intended),
    ]
}

fn weakness(image: &MetadataImage, topic: &TopicImage, replicas: usize) -> Option<Item> {
    let min_isr = image.min_insync_replicas(&topic.name);
    let mut causes = Vec::new();
    if replicas < REPLICAS {
        causes.push(format!("{replicas} replica(s)"));
    }
    // Every rack that must be in sync needs an in-sync replica of its own.
    let min_racks = image.min_insync_racks(&topic.name);
    let needed = min_isr.max(min_racks.min(replicas));
    if !(MIN_ISR..replicas.max(REPLICAS)).contains(&needed) {
        causes.push(match needed > min_isr {
            true => format!("min.insync.racks={min_racks}"),
            false => format!("min.insync.replicas={min_isr}"),
        });
    }
    if image.unclean_election_allowed(&topic.name) {
        causes.push("unclean.leader.election.enable=true".to_owned());
    }
    (!causes.is_empty())
        .then(|| Item::topic(&topic.name).detail(format!("({})", causes.join(", "))))
}
