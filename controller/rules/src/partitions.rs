//! CreatePartitions: adds partitions to a topic.
//!
//! Invariant: the partition count never decreases, and existing partitions do not move. The caller
//! is responsible for warning the user that keys will hash to different partitions.
//! `__consumer_offsets` and `__transaction_state` cannot grow, because existing groups and
//! transactional ids would then map to the wrong partition.

use kuorum_metadata::Refusal;
use kuorum_metadata::command::{CreatePartitions, CreatePartitionsResult, NewPartitions, Outcome};
use kuorum_metadata::image::{MetadataImage, TopicImage, is_internal_topic};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex};

use super::placement::Placer;
use super::racks::RackSettings;
use super::topics::{
    MAX_RECORDS_PER_COMMAND, check_assignment, check_budget, new_partition, partitions_key,
};
use super::{Decision, Random, mirrored_topics};

/// Adds partitions and returns one result per requested topic.
pub fn create(
    image: &MetadataImage,
    request: &CreatePartitions,
    random: &mut Random,
) -> Decision<Vec<CreatePartitionsResult>> {
    create_if(image, request, random, |topic| {
        mirrored_topics::check_not_following(image, topic, "add partitions")
    })
}

/// Like [`create`], for the topics that `admit` accepts.
pub(super) fn create_if(
    image: &MetadataImage,
    request: &CreatePartitions,
    random: &mut Random,
    admit: impl Fn(&TopicImage) -> Result<(), Refusal>,
) -> Decision<Vec<CreatePartitionsResult>> {
    let mut placer = Placer::new(image, random);
    let mut records = Vec::new();
    let mut response = Vec::new();
    for (place, wanted) in request.topics.iter().enumerate() {
        let mut others = request.topics.iter().enumerate();
        let is_repeated = others.any(|(other, topic)| other != place && topic.name == wanted.name);
        let budget = MAX_RECORDS_PER_COMMAND - records.len();
        let planned = match image.topic(&wanted.name) {
            _ if is_repeated => Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("the request names topic {} twice", wanted.name),
            )),
            None => Err(Refusal::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("there is no topic {}", wanted.name),
            )),
            Some(topic) => admit(topic)
                .and_then(|()| plan(image, topic, wanted, &mut placer, budget))
                .map(|replicas| (topic, replicas)),
        };
        let outcome = match planned {
            Err(refusal) => refusal.into(),
            Ok((topic, replicas)) => {
                let first = topic.partitions.len() as PartitionIndex;
                let new = (first..).zip(replicas);
                let racks = RackSettings::of(image, &topic.name);
                if !request.validate_only {
                    records.extend(new.map(|(index, replicas)| {
                        new_partition(image, (topic.id, index), &racks, replicas)
                    }));
                }
                Outcome::ok()
            }
        };
        response.push(CreatePartitionsResult {
            name: wanted.name.clone(),
            outcome,
        });
    }
    Decision { records, response }
}

fn plan(
    image: &MetadataImage,
    topic: &TopicImage,
    wanted: &NewPartitions,
    placer: &mut Placer,
    budget: usize,
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let (name, present) = (&topic.name, topic.partitions.len());
    if is_internal_topic(name) {
        let key = partitions_key(image, name);
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!(
                "{name} keeps its {present} partition(s): keys are mapped to partitions by their count, so with a different count consumer \
                 groups would lose their offsets. {key} applies only when the topic is created."
            ),
        ));
    }
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    let count = match usize::try_from(wanted.count) {
        Ok(count) if count > present => count,
        Ok(count) if count == present => {
            return refuse(format!("Topic already has {present} partition(s)."));
        }
        _ => {
            return refuse(format!(
                "The topic {name} currently has {present} partition(s); {} would not be an increase.",
                wanted.count
            ));
        }
    };
    let new = count - present;
    check_budget(new, budget)?;
    let factor = topic
        .partition(0)
        .map_or(1, |partition| partition.replication_factor());
    let racks = RackSettings::of(image, name);
    let mut trial = placer.trial(name, racks.clone());
    let replicas = match &wanted.assignments {
        None => trial.place_all(new, factor)?,
        Some(assignments) if assignments.len() != new => {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicaAssignment,
                format!(
                    "{new} partition(s) are to be added, but {} assignment(s) were given",
                    assignments.len()
                ),
            ));
        }
        Some(assignments) => {
            for assignment in assignments {
                check_assignment(image, assignment, factor)?;
                trial.take(assignment)?;
            }
            assignments.clone()
        }
    };
    for (index, assignment) in (present as PartitionIndex..).zip(&replicas) {
        racks.check_assignment(image, (name, index), assignment)?;
    }
    *placer = trial;
    Ok(replicas)
}
