"""A bucket in Garage, behind a loopback proxy that can delay or fail requests."""

import os
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory

GARAGE_PORT = int(os.environ["PORT_BASE"]) + 82

# Takes a request's method and path. It may wait, or return an HTTP status and an S3 error code.
Fault = Callable[[str, str], tuple[int, str] | None]


class Bucket(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, settings: dict[str, str]) -> None:
        super().__init__(("127.0.0.1", 0), Proxy)
        self.settings = settings | {"archive.endpoint": f"http://127.0.0.1:{self.server_port}"}
        self.keys = [settings["archive.access.key.id"], settings["archive.secret.access.key"]]
        self.fault: Fault | None = None
        # The path and query of each successful PUT.
        self.uploads: list[str] = []
        # Those of them without a checksum, which a bucket with Object Lock refuses.
        self.unchecked_uploads: list[str] = []

    @contextmanager
    def failing(self, fault: Fault) -> Iterator[None]:
        self.fault = fault
        try:
            yield
        finally:
            self.fault = None

    def chunks(self, topic_id: str) -> list[str]:
        """The paths of a topic's chunks, oldest first."""
        paths = {upload.split("?")[0] for upload in self.uploads}
        return sorted(path for path in paths if topic_id in path and path.endswith(".chunk"))

    def call(self, method: str, path: str, body: bytes = b"") -> bytes:
        """Sends a request directly to Garage."""
        command = [
            "curl", "-sSf", "--noproxy", "*", "-X", method, "--data-binary", "@-",
            "--aws-sigv4", "aws:amz:garage:s3", "--user", ":".join(self.keys),
            "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: text/plain",
            f"http://127.0.0.1:{GARAGE_PORT}{path}",
        ]  # fmt: skip
        return subprocess.check_output(command, input=body, timeout=60)


class Proxy(BaseHTTPRequestHandler):
    server: Bucket

    def forward(self) -> None:
        size = int(self.headers.get("content-length", 0))
        body = self.rfile.read(size)
        if len(body) < size:
            return
        fault = self.server.fault
        if fault and (error := fault(self.command, self.path)):
            # S3's errors repeat the key's id, too.
            text = f"<Error><Code>{error[1]}</Code><Key>{self.server.keys[0]}</Key></Error>"
            self.answer(error[0], [], text.encode())
            return
        with closing(HTTPConnection("127.0.0.1", GARAGE_PORT, timeout=60)) as garage:
            garage.request(self.command, self.path, body, dict(self.headers))
            response = garage.getresponse()
            if self.command == "PUT" and response.status == 200:
                self.server.uploads.append(self.path)
                if "x-amz-checksum-sha256" not in self.headers:
                    self.server.unchecked_uploads.append(self.path)
            self.answer(response.status, response.getheaders(), response.read())

    def answer(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() != "transfer-encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        # Brokers are killed during their requests.
        with suppress(ConnectionError):
            super().handle()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


@contextmanager
def open_bucket() -> Iterator[Bucket]:
    with TemporaryDirectory(dir=os.environ["WORK"]) as directory:
        command = [str(Path(__file__).with_name("garage.sh")), directory, str(GARAGE_PORT)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as garage:
            try:
                assert garage.stdout
                settings = dict(word.split("=", 1) for word in garage.stdout.readline().split())
                assert settings, f"Garage did not start: {Path(directory, 'log').read_text()}"
                with Bucket(settings) as bucket:
                    threading.Thread(target=bucket.serve_forever, daemon=True).start()
                    yield bucket
                    bucket.shutdown()
            finally:
                garage.terminate()
