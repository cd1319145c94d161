//! Validation, precedence and filters of client quotas.

use kuorum_metadata::Refusal;
use kuorum_metadata::command::{
    AlterQuotas, Command, CommandReply, CreatePartitions, CreateTopics, DeleteTopics,
    NewPartitions, NewTopic, QuotaClient, TopicSelector,
};
use kuorum_metadata::quota::{QuotaAlteration, QuotaFilter, QuotaKey};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::mutation_quota::MutationQuotas;

use crate::world::World;

const PRODUCE: &str = "producer_byte_rate";
const CONNECT: &str = "connection_creation_rate";

/// The entity is written as `user=alice,client-id`; a type without a name is the default.
pub fn alteration(
    entity: &str,
    changes: &[(&str, Option<f64>)],
) -> Result<QuotaAlteration, Refusal> {
    let parts = entity.split(',').filter(|part| !part.is_empty());
    let parts = parts.map(|part| {
        part.split_once('=')
            .map_or((part, None), |(kind, name)| (kind, Some(name)))
    });
    QuotaAlteration::from_wire(parts, changes.iter().copied())
}

fn alter(world: &mut World, alterations: Vec<QuotaAlteration>, validate_only: bool) -> Vec<i16> {
    let command = Command::AlterQuotas(AlterQuotas {
        alterations,
        validate_only,
    });
    let CommandReply::AlterQuotas(outcomes) = world.command(&command) else {
        panic!("the reply to another command");
    };
    outcomes.iter().map(|outcome| outcome.error).collect()
}

fn set(world: &mut World, entity: &str, key: &str, value: Option<f64>) {
    assert_eq!(
        alter(
            world,
            vec![alteration(entity, &[(key, value)]).unwrap()],
            false
        ),
        [0]
    );
}

#[test]
fn invalid_alterations_are_refused_with_their_cause() {
    let rows = [
        ("", PRODUCE, 1.0, "entity is empty"),
        ("group=g", PRODUCE, 1.0, "unknown entity type"),
        ("user=a,user=b", PRODUCE, 1.0, "appears twice"),
        ("user=", PRODUCE, 1.0, "must not be empty"),
        ("user,ip", PRODUCE, 1.0, "cannot be combined"),
        ("ip=example", CONNECT, 1.0, "not an IP address"),
        ("ip", PRODUCE, 1.0, "cannot be set"),
        ("user", CONNECT, 1.0, "cannot be set"),
        ("user", "byte_rate", 1.0, "unknown quota"),
        ("user", PRODUCE, 0.0, "greater than 0"),
        ("user", PRODUCE, f64::NAN, "greater than 0"),
        ("user", PRODUCE, 1.5, "whole number"),
        ("user", "request_percentage", f64::INFINITY, "too large"),
        ("ip", CONNECT, 3e9, "too large"),
    ];
    for (entity, key, value, cause) in rows {
        let refusal = alteration(entity, &[(key, Some(value))]).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidRequest);
        assert!(refusal.message.contains(cause), "{entity} {key}: {refusal}");
    }
    assert!(alteration("user", &[(PRODUCE, None), (PRODUCE, Some(1.0))]).is_err());
    assert!(
        alteration(
            "user",
            &[("request_percentage", Some(0.5)), ("unknown", None)]
        )
        .is_ok()
    );
}

#[test]
fn only_real_changes_are_written() {
    let mut world = World::new();
    let of = |entity| alteration(entity, &[(PRODUCE, Some(1.0))]).unwrap();
    assert_eq!(alter(&mut world, vec![of("user=a")], true), [0]);
    assert!(world.image.quotas().is_empty());
    assert_eq!(
        alter(
            &mut world,
            vec![of("user=a"), of("user=b"), of("user=a")],
            false
        ),
        [42, 0, 42]
    );
    assert_eq!(world.image.quotas().len(), 1);
    let offset = world.image.offset();
    set(&mut world, "user=b", PRODUCE, Some(1.0));
    set(&mut world, "user=c", PRODUCE, None);
    assert_eq!(world.image.offset(), offset);
}

#[test]
fn the_most_specific_quota_wins_and_names_its_bucket() {
    let (user, client) = (Some("u"), Some("c"));
    let rows = [
        ("user=u,client-id=c", 1.0, user, client),
        ("user=u,client-id", 2.0, user, client),
        ("user=u", 3.0, user, None),
        ("user,client-id=c", 4.0, user, client),
        ("user,client-id", 5.0, user, client),
        ("user", 6.0, user, None),
        ("client-id=c", 7.0, None, client),
        ("client-id", 8.0, None, client),
    ];
    let mut world = World::new();
    set(
        &mut world,
        "user=u,client-id=c",
        "consumer_byte_rate",
        Some(9.0),
    );
    for (entity, limit, ..) in rows {
        set(&mut world, entity, PRODUCE, Some(limit));
    }
    let lookup = |world: &World| {
        world
            .image
            .quotas()
            .client_quota(QuotaKey::ProducerByteRate, "u", "c")
    };
    for (entity, limit, user, client_id) in rows {
        let quota = lookup(&world).unwrap();
        assert_eq!(
            (quota.limit, quota.user, quota.client_id),
            (limit, user, client_id)
        );
        set(&mut world, entity, PRODUCE, None);
    }
    assert_eq!(lookup(&world), None);
}

#[test]
fn an_address_has_its_own_rate_or_the_default() {
    let mut world = World::new();
    set(&mut world, "ip=10.0.0.1", CONNECT, Some(1.0));
    set(&mut world, "ip", CONNECT, Some(2.0));
    for (address, rate) in [("10.0.0.1", 1.0), ("::ffff:10.0.0.1", 1.0), ("::1", 2.0)] {
        assert_eq!(
            world
                .image
                .quotas()
                .connection_rate(address.parse().unwrap()),
            Some(rate)
        );
    }
}

type Component = (&'static str, i8, Option<&'static str>);

#[test]
fn filter_rows() {
    let mut world = World::new();
    for entity in ["user", "user=u", "user=u,client-id=c", "client-id=c"] {
        set(&mut world, entity, PRODUCE, Some(1.0));
    }
    set(&mut world, "ip=::1", CONNECT, Some(1.0));
    let rows: [(&[Component], bool, Result<&str, i16>); 12] = [
        (
            &[],
            false,
            Ok("user=<default> user=u client-id=c user=u,client-id=c ip=::1"),
        ),
        (&[], true, Ok("")),
        (
            &[("user", 0, Some("u"))],
            false,
            Ok("user=u user=u,client-id=c"),
        ),
        (&[("user", 1, None)], false, Ok("user=<default>")),
        (&[("user", 2, None)], true, Ok("user=<default> user=u")),
        (&[("ip", 0, Some("0:0:0:0:0:0:0:1"))], true, Ok("ip=::1")),
        (&[("ip", 2, None), ("user", 2, None)], false, Err(42)),
        (&[("user", 2, None), ("user", 1, None)], false, Err(42)),
        (&[("user", 0, None)], false, Err(42)),
        (&[("user", 1, Some("u"))], false, Err(42)),
        (&[("user", 3, None)], false, Err(42)),
        (&[("group", 2, None)], false, Err(35)),
    ];
    for (components, strict, expected) in rows {
        let found = QuotaFilter::from_wire(components.iter().copied(), strict).map(|filter| {
            let entities = world
                .image
                .quotas()
                .matching(&filter)
                .map(|(entity, _)| entity.to_string());
            entities.collect::<Vec<_>>().join(" ")
        });
        let found = found.as_deref().map_err(|refusal| i16::from(refusal.code));
        assert_eq!(found, expected, "{components:?} {strict}");
    }
}

/// Parses `create a:3 b:1`, `validate a:3`, `grow a:5` or `delete a b`.
fn mutation(text: &str) -> Command {
    let (verb, topics) = text.split_once(' ').unwrap();
    let topics = topics.split(' ').map(|topic| {
        let (name, count) = topic.split_once(':').unwrap_or((topic, "0"));
        (name.to_owned(), count.parse().unwrap())
    });
    let new_topic = |(name, num_partitions)| NewTopic {
        name,
        num_partitions,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    let new_partitions = |(name, count)| NewPartitions {
        name,
        count,
        assignments: None,
    };
    match verb {
        "delete" => Command::DeleteTopics(DeleteTopics::new(
            topics.map(|(name, _)| TopicSelector::Name(name)).collect(),
        )),
        "grow" => Command::CreatePartitions(CreatePartitions {
            topics: topics.map(new_partitions).collect(),
            validate_only: false,
        }),
        _ => Command::CreateTopics(CreateTopics {
            topics: topics.map(new_topic).collect(),
            validate_only: verb == "validate",
        }),
    }
}

#[test]
fn mutations_are_admitted_until_the_bucket_is_in_debt() {
    let mut world = World::with_brokers(1);
    set(
        &mut world,
        "user=alice",
        "controller_mutation_rate",
        Some(1.0),
    );
    let mut quotas = MutationQuotas::default();
    // (elapsed ms, user, strict, command, errors, throttle time, topics afterwards)
    #[rustfmt::skip]
    let rows = [
        (0, "alice", true, "validate a:99", &[0_i16][..], 0, ""),
        (0, "alice", true, "create a:9 x:0 b:4 c:1 y:1 y:1", &[0, 37, 0, 89, 42, 42], 2000, "a:9 b:4"),
        (0, "bob", true, "create c:20", &[0], 0, "a:9 b:4 c:20"),
        (500, "alice", true, "delete x a", &[3, 89], 1500, "a:9 b:4 c:20"),
        (0, "alice", true, "grow a:10", &[89], 1500, "a:9 b:4 c:20"),
        (1500, "alice", true, "grow a:10 b:5", &[0, 89], 1000, "a:10 b:4 c:20"),
        (0, "alice", false, "delete a b", &[0, 0], 15_000, "c:20"),
        (15_000, "alice", true, "delete c", &[0], 0, ""),
        (0, "alice", true, "create a:1", &[89], 20_000, ""),
    ];
    for (passed, user, strict, text, errors, throttle_time_ms, topics) in rows {
        world.pass(passed);
        let client = QuotaClient {
            user: user.to_owned(),
            client_id: "tool".to_owned(),
            strict,
        };
        let (image, now) = (&world.image, world.now);
        let decide =
            |it: &Command| kuorum_rules::decide(image, &world.soft, it, now, &mut world.random);
        let decision = quotas.decide(image, Some(&client), &mutation(text), now.monotonic, decide);
        let metered = world.commit(decision);
        let found: Vec<i16> = match metered.reply {
            CommandReply::CreateTopics(all) => all.iter().map(|it| it.outcome.error).collect(),
            CommandReply::DeleteTopics(all) => all.iter().map(|it| it.outcome.error).collect(),
            CommandReply::CreatePartitions(all) => all.iter().map(|it| it.outcome.error).collect(),
            other => panic!("{other:?}"),
        };
        assert_eq!(
            (&found[..], metered.throttle_time_ms),
            (errors, throttle_time_ms),
            "{text}"
        );
        let left = ["a", "b", "c", "x", "y"].map(|name| world.image.topic(name));
        let left = left
            .iter()
            .flatten()
            .map(|it| format!("{}:{}", it.name, it.partitions.len()));
        assert_eq!(left.collect::<Vec<_>>().join(" "), topics, "{text}");
    }
}
