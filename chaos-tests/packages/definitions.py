"""Runs definitions of Kafka containers with kuorum-test in place of their image.

DEFINITIONS names a file with one JSON object a line; the default is definitions.jsonl.

id, host, env         a name for the report, the container's host name, and its variables
client                the address to write to, or null for a node that only has to start
transactions, topics  whether a transaction must commit, and topics that must exist
files, volumes        by path, the text or properties of files to mount; paths of new volumes
command, args         the container's command, or arguments for the server
health                a health check, as a shell command
exec, init            shell commands to run in the container, and beside it while it starts
needs, init_service   names of programs that run there; each gets its typical use from USES
jaas, jaas_modules    where to mount a JAAS file with the user admin, and its modules
login, tls            admin's SASL mechanism; whether to mount stores in /etc/kafka/secrets
change                variables to set, or with null to remove, if the definition is refused
"""

import contextlib
import json
import os
import shlex
import sys
from pathlib import Path
from typing import Any

import clients
from checking import Failure, require, run
from confluent_kafka import Producer
from engine import READY, TEST_IMAGE, Container, docker, temporary

Definition = dict[str, Any]
PASSWORD = "changeit"
JAAS = {
    "plain": 'plain.PlainLoginModule required username="admin" password="admin" user_admin="admin"',
    "scram": "scram.ScramLoginModule required",
}
USES = {
    "sh": "-c true",
    "bash": "-c true",
    "nc": "-z {host} {port}",
    "cub": "kafka-ready -b {host}:{port} -c /client.properties 1 60",
    "kafka-acls": "{connection} --list",
    "kafka-topics": "{connection} --list",
    "kafka-configs": "{connection} --describe --entity-type brokers --entity-default",
    "kafka-broker-api-versions": "{connection}",
    "kafka-storage": "random-uuid",
}


def use(program: str, host: str, port: str) -> str:
    arguments = USES.get(Path(program).stem)
    if arguments is None:
        return f"command -v {program}"
    connection = f"--bootstrap-server {host}:{port} --command-config /client.properties"
    return f"{program} {arguments.format(host=host, port=port, connection=connection)}"


def make_stores(directory: Path, definition: Definition) -> clients.Settings:
    """Makes one certificate for the broker and its client, and returns the client's settings."""
    directory.mkdir()
    store = f"-storepass {PASSWORD} -storetype JKS -noprompt"
    for line in [
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.pem",
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -keyout key.pem -out cert.pem"
        " -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE"
        " -addext subjectAltName=DNS:localhost",
        f"openssl pkcs12 -export -in cert.pem -inkey key.pem -out p12 -passout pass:{PASSWORD}",
        f"keytool -importkeystore -srckeystore p12 -srcstorepass {PASSWORD} -keystore keystore"
        f" {store}",
        f"keytool -importcert -file ca.pem -keystore truststore {store}",
    ]:
        run("env", "-C", directory, *line.split())
    files = [it for it in definition.get("files", {}).values() if isinstance(it, dict)]
    for settings in [definition["env"], *files]:
        for key, value in settings.items():
            match key.lower().replace("_", ".").split("."):
                case [*_, "keystore" | "truststore" as kind, "filename" | "location"]:
                    (directory / Path(value).name).write_bytes((directory / kind).read_bytes())
                case [*_, "credentials"]:
                    (directory / Path(value).name).write_text(PASSWORD + "\n")
    run("chmod", "-R", "a+rX", directory)
    names = {"ca": "ca", "certificate": "cert", "key": "key"}
    return {f"ssl.{key}.location": f"{directory}/{name}.pem" for key, name in names.items()}


def prepare(definition: Definition, work: Path) -> tuple[list[str], clients.Settings]:
    """Writes the definition's files. Returns the options that mount them, and a client's login."""
    mounts, settings, protocol = [], {}, "PLAINTEXT"
    if definition.get("tls"):
        stores, protocol = work / "secrets", "SSL"
        settings = make_stores(stores, definition)
        mounts += [f"--volume={stores}:/etc/kafka/secrets:ro", f"--volume={stores}:{stores}:ro"]
    if login := definition.get("login"):
        protocol = f"SASL_{protocol}"
        settings |= {"sasl.mechanism": login, "sasl.username": "admin", "sasl.password": "admin"}
    settings["security.protocol"] = protocol
    files = definition.get("files", {}) | {"/client.properties": settings}
    if "jaas" in definition:
        modules = [JAAS[it] for it in definition.get("jaas_modules", JAAS)]
        lines = "".join(f"  org.apache.kafka.common.security.{it};\n" for it in modules)
        files[definition["jaas"]] = f"KafkaServer {{\n{lines}}};\n"
    for number, (path, content) in enumerate(files.items()):
        file = work / str(number)
        is_text = isinstance(content, str)
        file.write_text(content if is_text else "".join(f"{k}={v}\n" for k, v in content.items()))
        file.chmod(0o755)
        mounts.append(f"--volume={file}:{path}:ro")
    return mounts, settings


def attempt(definition: Definition, work: Path) -> str | None:
    """Returns the server's message if it refuses to start. Any other problem is a failure."""
    work.mkdir()
    name, client = definition["host"], definition["client"]
    host, port = (client or f"{name}:9092").split(":")
    shared, settings = prepare(definition, work)
    options = [f"--hostname={name}", f"--network-alias={name}"]
    options += [f"--volume={it}" for it in definition.get("volumes", [])]
    if host != name:
        options.append(f"--publish=127.0.0.1:{port}:{port}")
    needs = [use(it, host, port) for it in definition.get("needs", [])]
    if health := definition.get("health", " && ".join(needs)):
        options += [f"--health-cmd={health}", "--health-interval=1s", "--health-retries=60"]
    beside = [use(it, name, port) for it in definition.get("init_service", [])]
    init = definition.get("init", " && ".join(beside))
    command = definition.get("command", [])
    if "args" in definition:
        command = ["kafka-server-start.sh", *definition["args"]]

    with contextlib.ExitStack() as stack:
        shared.append(f"--network={stack.enter_context(temporary('network'))}")
        env = definition["env"]
        node = Container(*shared, *options, image=TEST_IMAGE, env=env, command=command)
        stack.enter_context(node)
        if init:
            service = Container(*shared, image=TEST_IMAGE, command=["sh", "-c", init])
            stack.enter_context(service)
        if not node.logs_before_exit(READY if client else "broker started"):
            require(node.wait_for_exit() == 1, "the container ended without a refusal")
            return node.log().rpartition("kuorum-server: ")[2].strip()
        if health:
            node.wait_until_healthy()
        require(not init or service.wait_for_exit() == 0, "the init service failed")
        if "exec" in definition:
            node.execute("sh", "-c", definition["exec"])
        if "command" in definition:
            # The command's own steps must also work on the data of its first run.
            docker("restart", "-t", "1", node.id)
            node.wait_for_log(READY, 2)
        if client:
            # The client runs in a mount namespace in which the container's name resolves.
            hosts = work / "hosts"
            hosts.write_text(f"127.0.0.1 localhost\n{node.address()} {name}\n")
            script = f'mount --bind {shlex.quote(str(hosts))} /etc/hosts && exec "$@"'
            task = json.dumps([settings | {"bootstrap.servers": client}, definition])
            run("unshare", "-rm", "sh", "-c", script, "sh", sys.executable, __file__, task)
        require(node.is_running(), "the container has ended")
    return None


def write_and_read(settings: clients.Settings, definition: Definition) -> None:
    producer = Producer(clients.QUIET | settings)
    missing = set(definition.get("topics", [])) - set(producer.list_topics(timeout=30).topics)
    require(not missing, f"topics are missing: {missing}")
    if definition.get("transactions"):
        clients.commit_a_transaction(settings)
    else:
        clients.create_topic(settings, "transfers")
        producer.produce("transfers", b"paid")
        producer.flush(60)
        clients.read_back(settings)


def runs_unchanged(definition: Definition, work: Path) -> bool:
    name = definition["id"]
    refusal = attempt(definition, work / name)
    if refusal is None:
        print(f"  {name}: runs")
        return True
    print(f"  {name}: refused: {refusal}")
    require(any(it in refusal for it in definition["env"]), "the refusal names no variable")
    if change := definition.get("change"):
        env = {k: v for k, v in (definition["env"] | change).items() if v is not None}
        refusal = attempt(definition | {"env": env}, work / f"{name}-changed")
        require(refusal is None, f"still refused after the change: {refusal}")
        print(f"  {name}: runs after that change")
    return False


def definitions(_programs: Path, work: Path) -> None:
    file = Path(os.environ.get("DEFINITIONS") or Path(__file__).with_suffix(".jsonl"))
    try:
        lines = [json.loads(it) for it in file.read_text("utf-8-sig").splitlines() if it.strip()]
    except (OSError, ValueError) as error:
        raise Failure(f"cannot read {file}: {error}") from error
    require(lines, f"{file} has no definitions")
    running, failed = 0, []
    for definition in lines:
        try:
            running += runs_unchanged(definition, work)
        except Failure as failure:
            print(f"  {definition['id']}: failed: {str(failure)[-1000:]}")
            failed.append(definition["id"])
    print(f"  {running} of {len(lines)} run with only the image's name changed")
    require(not failed, f"these definitions failed: {', '.join(failed)}")
    require(running * 9 >= len(lines) * 8, "more than one definition in nine was refused")


if __name__ == "__main__":
    write_and_read(*json.loads(sys.argv[1]))
