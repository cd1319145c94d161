"""The clients and servers at the other end of the connections under test."""

import os
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from connection import TIMEOUT_SECONDS
from credentials.pki import Certificate, Files, Settings


def context(files: Files, chain: tuple[Certificate, ...], is_server: bool) -> ssl.SSLContext:
    """Presents the chain as it is, however weak or wrong, and verifies nothing."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    tls.set_ciphers("DEFAULT:@SECLEVEL=0")
    tls.load_cert_chain(files.bundle(chain), files.key_of(chain[0]))
    return tls


@contextmanager
def issuer(tls: ssl.SSLContext, keys: bytes) -> Iterator[str]:
    """Serves a key set, and yields its URL."""

    class Handler(BaseHTTPRequestHandler):
        def setup(self) -> None:
            self.request = tls.wrap_socket(self.request, server_side=True)
            super().setup()

        def do_GET(self) -> None:
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(keys)))
            self.end_headers()
            self.wfile.write(keys)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"https://localhost:{server.server_port}/keys"
        finally:
            server.shutdown()


def properties(files: Files, address: str, stores: Settings) -> Path:
    settings = stores | {"security.protocol": "SSL", "bootstrap.servers": address}
    return files.write("properties", "".join(f"{k}={v}\n" for k, v in settings.items()))


@contextmanager
def kuorum(*words: str | Path) -> Iterator[subprocess.Popen[str]]:
    """Runs the command line, without the cluster or the login that the environment may name."""
    program = Path(os.environ.get("BIN_DIR", "target/release")) / "kuorum"
    pipe = subprocess.PIPE
    with subprocess.Popen([program, *words], env={}, stdout=pipe, stderr=pipe, text=True) as child:
        try:
            yield child
        finally:
            child.kill()


class Java(ExitStack):
    """Kafka's admin client, in Connect.java."""

    def __init__(self, jars: Path) -> None:
        super().__init__()
        path = ":".join(str(jar) for it in ("kafka-clients*", "slf4j*") for jar in jars.glob(it))
        source = str(Path(__file__).with_name("Connect.java"))
        command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path, source]
        pipe = subprocess.PIPE
        self.child = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        self.enter_context(self.child)

    def ask(self, line: str) -> str:
        assert self.child.stdout
        print(line, file=self.child.stdin, flush=True)
        return str(self.child.stdout.readline().strip())

    @contextmanager
    def client(self, settings: Path) -> Iterator[None]:
        if (answer := self.ask(f"open {settings}")) != "ok":
            raise OSError(f"the Java client did not start: {answer}")
        try:
            yield
        finally:
            self.ask("close")


def gets_request(listener: socket.socket, tls: ssl.SSLContext) -> bool:
    """Whether the next client trusts the server enough to send it a request."""
    listener.settimeout(TIMEOUT_SECONDS)
    with listener.accept()[0] as plain, suppress(ssl.SSLError, ConnectionError):
        plain.settimeout(TIMEOUT_SECONDS)
        with tls.wrap_socket(plain, server_side=True) as client:
            return bool(client.recv(1))
    return False
