"""Runs the tools of kuorum-test. The expected results have the format of Kafka 4.4's tools."""

import re
from pathlib import Path

from checking import require
from engine import READY, TEST_IMAGE, Container, docker

CONSUME = "kafka-console-consumer $B --topic t"
FORMAT = "kafka-storage format -t $(kafka-storage random-uuid) -c /etc/kafka/kafka.properties"
ACLS = "kafka-acls $B --topic t --allow-principal User:u --operation Read"
RESOURCE = r"resource `ResourcePattern\(resourceType=TOPIC, name=t, patternType=LITERAL\)`"
ENTRY = r"\t\(principal=User:u, host=\*, operation=READ, permissionType=ALLOW\)\n\n"
# Each step is a command, its exit code, and a regular expression for all of its stdout.
STEPS = [
    ("nc -z localhost 9092", 0, ""),
    ("nc -z localhost 9", 1, ""),
    ("timeout 30 nc localhost 9092 -vzw 5 2>&1", 0, "Connection to .* succeeded!\n"),
    ("netstat -plnt | grep :9092", 0, "tcp .*LISTEN.*"),
    ("echo >/dev/tcp/localhost/9092", 0, ""),
    ("cub kafka-ready -b localhost:9092 1 30", 0, ""),
    ("cub kafka-ready -b localhost:9092 2 1", 1, ""),
    ("kafka-cluster cluster-id --bootstrap-server :9092", 0, "Cluster ID: .{22}\n"),
    ("kafka-broker-api-versions $B", 0, r"localhost:9092 \(id: 1 .* -> \(\n\tProduce\(0\): .*"),
    ("kafka-topics $B --create --topic t --config retention.ms=-1", 0, "Created topic t.\n"),
    ("kafka-topics $B --create --topic t", 1, "Error while .* : Topic 't' already exists.\n"),
    ("kafka-topics $B --create --topic t --if-not-exists", 0, ""),
    ("kafka-topics $B --create --topic u --replication-factor 2 --if-not-exists", 1, "Error .*"),
    ("/opt/bitnami/kafka/bin/kafka-topics.sh $B --list", 0, "t\n"),
    ("kafka-topics $B --list --topic-id x 2>&1", 1, ".* lacks --topic-id.*"),
    ("kafka-topics $B --describe --under-replicated-partitions", 0, ""),
    (
        "kafka-topics $B --describe",
        0,
        "Topic: t\tTopicId: .{22}\tPartitionCount: 1\tReplicationFactor: 1\t"
        "Configs: .*retention.ms=-1\n"
        "\tTopic: t\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: \tLastKnownElr: \n",
    ),
    (
        "kafka-configs $B --alter --topic t --add-config flush.ms=5 --delete-config retention.ms",
        0,
        "Completed updating config for topic t.\n",
    ),
    (
        "kafka-configs $B --describe --entity-type topics",
        0,
        "Dynamic configs for topic t are:\n"
        "  flush.ms=5 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:flush.ms=5}\n",
    ),
    ("kafka-configs $B --alter --topic t --add-config flush.ms=soon", 1, ""),
    ("kafka-configs $B --alter --user u --add-config SCRAM-SHA-256=[password=x]", 0, "Completed.*"),
    ("kafka-configs $B --describe --user u", 0, "SCRAM .* 'u' are SCRAM-SHA-256=iterations=4096\n"),
    ("echo a | kafka-console-producer $B --topic t", 0, ""),
    ("echo 'k\tb' | kafka-console-producer $B --topic t --property parse.key=true", 0, ""),
    (f"{CONSUME} --timeout-ms 1000 --max-messages 1 2>&1", 0, ".*a total of 0 messages\n"),
    (f"{CONSUME} --partition 0 --offset 1 --max-messages 1", 0, "b\n"),
    (f"{CONSUME} --from-beginning --max-messages 1 --property print.key=true", 0, "null\ta\n"),
    (f"{CONSUME} --property print.epoch=true 2>&1", 1, ".* lacks the property print.epoch.\n"),
    (r"printf 'group.id=g\nauto.offset.reset=earliest\n' >client.properties", 0, ""),
    (f"{CONSUME} --consumer.config client.properties --max-messages 1", 0, "a\n"),
    ("kafka-consumer-groups $B --list", 0, "g\n"),
    ("kafka-consumer-groups $B --describe --group g", 0, "\nGROUP .*\ng +t +0 +1 +2 +1( +-){3}\n"),
    (
        "kafka-consumer-groups $B --reset-offsets --group g --topic t --shift-by -1 --execute",
        0,
        "\nGROUP +TOPIC +PARTITION +NEW-OFFSET\ng +t +0 +0\n",
    ),
    (f"{CONSUME} --group g --max-messages 2", 0, "a\nb\n"),
    ("kafka-consumer-groups $B --delete --group g", 0, "Deletion of .* was successful.\n"),
    ("kafka-topics $B --alter --topic t --partitions 2", 0, ""),
    ("kafka-topics $B --describe --topic t | grep -c Leader", 0, "2\n"),
    ("kafka-topics $B --delete --topic t", 0, ""),
    ("kafka-topics $B --delete --topic t", 1, "Error .* Topic 't' does not exist as expected\n"),
    (f"{ACLS} --add", 0, f"Adding ACLs for {RESOURCE}: \n {ENTRY}"),
    (f"{ACLS} --add", 0, "Acl .* already exists.\n"),
    (f"{ACLS} --remove", 1, "Error .* Add --force to continue.\n"),
    ("kafka-acls $B --list", 0, f"Current ACLs for {RESOURCE}:\n{ENTRY}"),
    (f"{ACLS} --remove --force", 0, ""),
    ("kafka-acls $B --list", 0, ""),
    ("kafka-storage random-uuid", 0, r"\w[\w-]{21}\n"),
    (f"{FORMAT} 2>&1", 1, "Log directory .* is already formatted.*"),
    (f"{FORMAT} --feature a=1 2>&1", 1, ".* lacks --feature.*"),
]


def tools(_programs: Path, _work: Path) -> None:
    wrong = []
    env = {
        "B": "--bootstrap-server=localhost:9092",
        "KAFKA_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "KAFKA_SUPER_USERS": "User:ANONYMOUS",
    }
    with Container(image=TEST_IMAGE, env=env) as node:
        node.wait_for_log(READY)
        for line, code, output in STEPS:
            done = node.attempt("sh", "-c", line)
            if done.returncode != code or not re.fullmatch(output, done.stdout, re.DOTALL):
                wrong.append(f"{line} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    require(not wrong, "\n".join(wrong))


def start_script(_programs: Path, work: Path) -> None:
    """On a read-only root, the host comes from a command, and an init script runs once."""
    work.chmod(0o755)
    script = work / "seed.sh"
    script.write_text("echo paid | $KAFKA_HOME/bin/kafka-console-producer.sh $B --topic t &\n")
    script.chmod(0o644)
    env = {
        "B": "--bootstrap-server=localhost:9092",
        "HOSTNAME_COMMAND": "echo localhost",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://_{HOSTNAME_COMMAND}:9092",
        "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181",
    }
    mounts = ["--volume=/bitnami/kafka", f"--volume={work}:/docker-entrypoint-initdb.d:ro"]
    with Container("--read-only", *mounts, image=TEST_IMAGE, env=env) as node:
        node.wait_for_log("1 record written")
        require(node.stop() == 0, "the node did not stop cleanly")
        docker("start", node.id)
        node.wait_for_log(READY, times=2)
        require(node.execute("kuorum", "consume", "-t", "t", "-e") == "paid\n", "wrong records")
        require(node.log().count("seed.sh") == 1, "the script ran twice")
