"""Turns the tables into steps, and runs them on Kafka and on Kuorum."""

import argparse
import secrets
import shutil
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, closing

import recording
from codec import Message
from connection import CLOSED, Connection
from credentials import peers, tokens
from credentials.chains import CHAINS, HOSTS, KEY_STORES, LEAF, ROOT, SOURCES, SUBJECTS
from credentials.node import Node
from credentials.pki import Files, Settings, Store
from step import Step

RECORDING = recording.DIRECTORIES["credentials"] / "answers.jsonl"
PROTOCOLS = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
OAUTH = "org.apache.kafka.common.security.oauthbearer.OAuthBearer"
ALL_CHAINS = CHAINS | SUBJECTS | HOSTS
REFUSED = "refused"
# What a replay tries beside the tokens.
SAMPLE = {
    *SUBJECTS,
    *(case for case in SOURCES if "JKS" not in case),
    "issued by a partner by keytool",
    "trusted itself, without its issuer",
    "key P-521",
    "certificatePolicies=critical,1.2.3.4",
    "extendedKeyUsage=serverAuth",
    "within name constraints",
    "intermediate without keyCertSign",
    "root without keyCertSign",
    "out of order",
    "keytool, P-256",
}


def all_steps() -> Iterator[Step]:
    for api, cases in (
        ("ClientCertificate", list(CHAINS | SUBJECTS)),
        ("ServerCertificate", list(CHAINS | HOSTS)),
        ("SourceCertificate", list(SOURCES)),
        ("ListenerKeyStore", list(KEY_STORES)),
        ("ClientKeyStore", list(KEY_STORES)),
    ):
        yield from (Step(api, 0, {"Case": f"{it}, {tls}"}) for it in cases for tls in PROTOCOLS)
    yield from (Step("Token", 0, {"Case": case}) for case in tokens.TOKENS)


def case_and_protocol(step: Step) -> list[str]:
    text: str = step.body["Case"]
    return [text, ""] if step.api == "Token" else text.rsplit(", ", 1)


class Suite(ExitStack):
    def __init__(self, args: argparse.Namespace) -> None:
        super().__init__()
        directory, port = args.out.resolve() / "credentials", args.kuorum.port
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(mode=0o700)
        self.files = Files(directory)
        self.java = self.enter_context(peers.Java(args.jars))
        self.key_set = self.files.write("json", tokens.key_set(self.files))
        tls = peers.context(self.files, (LEAF,), is_server=True)
        self.key_set_url = self.enter_context(peers.issuer(tls, self.key_set.read_bytes()))
        self.kuorum = Node("kuorum", args.out / "kuorum", port, port + 100)
        self.kafka = args.kafka and Node("kafka", args.out / "kafka", args.kafka.port, port + 200)

    def stores(self, keys: Store, trust: Store | None = None) -> Settings:
        trust = trust or Store(keys.certificates[0].path[-1:])
        return self.files.key_store(keys) | self.files.trust_store(trust)

    def listener(self, step: Step) -> Settings:
        case, _ = case_and_protocol(step)
        if step.api == "Token":
            return self.oauth_listener(tokens.TOKENS[case].listener)
        if step.api == "ClientCertificate":
            stores = self.stores(Store((LEAF,)), ALL_CHAINS[case].trust)
        else:
            stores = self.stores(KEY_STORES[case])
        return stores | {"ssl.client.auth": "required"}

    def oauth_listener(self, name: str) -> Settings:
        url, options = self.key_set.as_uri(), {"unsecuredLoginStringClaim_sub": "unused"}
        if name == "https":
            url = self.key_set_url
            options |= self.files.trust_store(Store((ROOT,)))
        line = " ".join(f'{key}="{value}"' for key, value in options.items())
        own = tokens.LISTENERS[name] | {"jwks.endpoint.url": url}
        return {f"sasl.oauthbearer.{key}": value for key, value in own.items()} | {
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "oauthbearer.sasl.jaas.config": f"{OAUTH}LoginModule required {line};",
            "oauthbearer.sasl.server.callback.handler.class": f"{OAUTH}ValidatorCallbackHandler",
        }

    def run(self, node: Node, steps: list[Step]) -> list[Message]:
        for step in steps:
            if step.api not in ("ServerCertificate", "SourceCertificate"):
                node.port_of(self.listener(step))
        node.start()
        return [self.result(node, step) for step in steps]

    def result(self, node: Node, step: Step) -> Message:
        procedure = {
            "ClientCertificate": self.client_certificate,
            "ServerCertificate": self.server_certificate,
            "SourceCertificate": self.server_certificate,
            "ListenerKeyStore": self.key_store,
            "ClientKeyStore": self.key_store,
            "Token": self.token,
        }[step.api]
        try:
            verdict = procedure(node, step)
        except OSError as error:
            return {"Failure": str(error)}
        # A broken setup would otherwise pass, with both servers refusing everything.
        if verdict == REFUSED and case_and_protocol(step)[0] == "ordinary":
            return {"Failure": "the ordinary case was refused"}
        return {"Verdict": verdict}

    def client_certificate(self, node: Node, step: Step) -> str:
        case, protocol = case_and_protocol(step)
        tls = peers.context(self.files, ALL_CHAINS[case].sent, is_server=False)
        tls.minimum_version = tls.maximum_version = PROTOCOLS[protocol]
        with closing(Connection(node.port_of(self.listener(step)))) as connection:
            try:
                connection.socket = tls.wrap_socket(connection.socket)
                return principal(node, connection)
            except (ssl.SSLError, ConnectionError):
                return REFUSED

    def server_certificate(self, node: Node, step: Step) -> str:
        case, protocol = case_and_protocol(step)
        chain = ALL_CHAINS[case]
        tls = peers.context(self.files, chain.sent, is_server=True)
        tls.minimum_version = tls.maximum_version = PROTOCOLS[protocol]
        with ExitStack() as stack:
            # A controller retries a source, so no later step may get the same port.
            owner = self if step.api == "SourceCertificate" else stack
            listener = owner.enter_context(socket.create_server(("127.0.0.1", 0)))
            address = f"{chain.host}:{listener.getsockname()[1]}"
            file = peers.properties(self.files, address, self.files.trust_store(chain.trust))
            if node is self.kafka:
                stack.enter_context(self.java.client(file))
            elif step.api == "SourceCertificate":
                words = f"--admin 127.0.0.1:{node.port + 40} mirrors check --source {address}"
                stack.enter_context(peers.kuorum(*words.split(), "--source-config", file))
            else:
                words = f"consume -t any -b {address} --command-config"
                stack.enter_context(peers.kuorum(*words.split(), file))
            return "accepted" if peers.gets_request(listener, tls) else REFUSED

    def key_store(self, node: Node, step: Step) -> str:
        """Both ends use the store. The end that is not under test is Kafka's."""
        case, protocol = case_and_protocol(step)
        server: Node = self.kafka if step.api == "ClientKeyStore" else node
        address, topic = f"localhost:{server.port_of(self.listener(step))}", secrets.token_hex(8)
        settings = self.stores(KEY_STORES[case]) | {"ssl.enabled.protocols": protocol}
        file = peers.properties(self.files, address, settings)
        if server is node:
            with self.java.client(file):
                error = self.java.ask(f"describe {topic}")
        else:
            words = f"consume -e -t {topic} -b {address} --command-config"
            with peers.kuorum(*words.split(), file) as child:
                error = child.communicate()[1]
        return server.principal(topic) if "authoriz" in error.lower() else REFUSED

    def token(self, node: Node, step: Step) -> str:
        token = tokens.encode(self.files, tokens.TOKENS[step.body["Case"]])
        with closing(Connection(node.port_of(self.listener(step)))) as connection:
            connection.call("SaslHandshake", 1, {"Mechanism": "OAUTHBEARER"})
            request = {"AuthBytes": f"n,,\x01auth=Bearer {token}\x01\x01"}
            response = connection.call("SaslAuthenticate", 2, request)
            if response is CLOSED or response["ErrorCode"] or response["AuthBytes"]:
                return REFUSED
            return principal(node, connection)


def principal(node: Node, connection: Connection) -> str:
    topic = secrets.token_hex(8)
    request = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
    return REFUSED if connection.call("Metadata", 12, request) is CLOSED else node.principal(topic)


def record(args: argparse.Namespace) -> None:
    steps = list(all_steps())
    with Suite(args) as suite:
        recording.write(RECORDING, steps, suite.run(suite.kafka, steps))


def results(args: argparse.Namespace) -> list[tuple[Step, Message, Message]]:
    """Each step with Kafka's result, live or recorded, and Kuorum's."""
    steps = [step for step in all_steps() if args.only in f"{step.api} {step.body['Case']}"]
    recorded, answers = recording.read(RECORDING)
    if not args.kafka:
        if recorded != list(all_steps()):
            raise SystemExit("the cases have changed: make parity SUITE=credentials ARGS=--record")
        steps = [
            step
            for step in steps
            if step.api != "ClientKeyStore"
            and (args.all or step.api == "Token" or case_and_protocol(step)[0] in SAMPLE)
        ]
        answers = [answers[recorded.index(step)] for step in steps]
    if not steps:
        return []
    with Suite(args) as suite:
        kafka = suite.run(suite.kafka, steps) if args.kafka else answers
        return list(zip(steps, kafka, suite.run(suite.kuorum, steps), strict=True))
