use super::*;

fn parse(line: &str) -> Option<Result<Tool, clap::Error>> {
    Tool::named_by(&Vec::from_iter(line.split(' ').map(OsString::from)))
}

#[test]
fn the_program_name_selects_the_tool() {
    Tool::command().debug_assert();
    for line in ["kuorum topics list", "/opt/kuorum-0.3.0 status"] {
        assert!(parse(line).is_none(), "{line}");
    }
    for line in [
        "/opt/kafka/bin/kafka-topics.sh --bootstrap-server=a:1 --list",
        "kafka-topics --bootstrap-server a:1 --create --topic t --partition 1 --config a=b,c",
        "kafka-configs --bootstrap-server a:1 --alter --topic t --add-config a=b --delete-config c",
        "kafka-configs --bootstrap-server a:1 --describe --entity-type brokers --entity-default",
        "kafka-console-producer -broker-list=a:1 -topic t --producer.config f",
        "kafka-console-consumer --bootstrap-server a:1 --topic t --consumer.config f",
        "kafka-consumer-groups --bootstrap-server a:1 --describe --all-groups",
        "kafka-cluster.sh cluster-id -b :1 --config f",
        "kafka-acls.sh --bootstrap-server a:1 --list --principal User:a --topic t",
        "cub kafka-ready -b a:1 1 30",
    ] {
        parse(line).expect(line).expect(line);
    }
}

#[test]
fn an_option_that_would_have_no_effect_is_refused_by_name() {
    for (line, words) in [
        ("kafka-topics --list --zookeeper z:2181", "has no ZooKeeper"),
        (
            "kafka-topics --create --replica-assignment 1",
            "lacks --replica-assignment",
        ),
        (
            "kafka-topics --alter --topic t --partitions 2 --config a=b",
            "--config",
        ),
        ("kafka-topics --delete", "--topic"),
        (
            "kafka-configs --alter --entity-type topics --add-config a=b",
            "--entity-name",
        ),
        (
            "kafka-configs --describe --topic t --add-config a=b",
            "--add-config",
        ),
        ("kafka-console-consumer --formatter x", "lacks --formatter"),
        (
            "kafka-consumer-groups --delete --group g --topic t",
            "--topic",
        ),
        (
            "kafka-consumer-groups --delete --group g --dry-run",
            "--dry-run",
        ),
        ("cub sr-ready", "lacks sr-ready"),
    ] {
        let parsed = parse(&format!("{line} --bootstrap-server a:1"));
        let error = parsed.expect(line).expect_err(line);
        let text = unsupported(&error).unwrap_or_else(|| error.to_string());
        assert!(text.contains(words), "{line}: {text}");
    }
}

#[test]
fn a_topic_pattern_matches_whole_names() {
    for (pattern, matches) in [
        ("pay", false),
        ("pay,ments", false),
        ("", false),
        ("pay.*", true),
        ("'orders, payments'", true),
    ] {
        let compiled = topics::pattern(pattern).expect(pattern);
        assert_eq!(compiled.is_match(b"payments"), matches, "{pattern}");
    }
}

#[test]
fn credentials_are_read_as_kafka_reads_them() {
    for (text, expected) in [
        ("password=a,b=c", Some((4096, "a,b=c"))),
        ("iterations=8192,password=a", Some((8192, "a"))),
        ("iterations=0,password=a", None),
        ("password=", None),
        ("a", None),
    ] {
        assert_eq!(users::credential(text), expected, "{text}");
    }
}
