"""An Azure container in Azurite. The proxy is also a mock of Azure's identity services."""

import hmac
import json
import secrets
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from email.utils import formatdate
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import parse_qsl, quote
from xml.etree import ElementTree

from bucket import PORT_BASE, WORK, Bucket, Request, Response, running

ACCOUNT, TENANT, CLIENT = "bank", "tenant-1", "client-1"
RESOURCE = "https://storage.azure.com"
# The standard headers that a Shared Key signature covers, in its order.
SIGNED_HEADERS = (
    "content-encoding", "content-language", "content-length", "content-md5", "content-type", "date",
    "if-modified-since", "if-match", "if-none-match", "if-unmodified-since", "range",
)  # fmt: skip


def new_key() -> str:
    return b64encode(secrets.token_bytes(64)).decode()


class Azurite(Bucket):
    root = f"az://{ACCOUNT}/kuorum"
    store_port = PORT_BASE + 84
    base_path = f"/{ACCOUNT}"
    throttling = (503, "ServerBusy")
    part_parameter = "blockid="

    def __init__(self, directory: Path) -> None:
        self.key, self.token, self.assertion = new_key(), secrets.token_hex(), secrets.token_hex()
        settings = {"archive.credentials": "static", "archive.account.key": self.key}
        super().__init__(settings, [self.key, self.token, self.assertion])
        self.assertion_file = directory / "federated-token"
        self.assertion_file.write_text(self.assertion)

    def identities(self) -> Mapping[str, Mapping[str, str]]:
        return {
            "web.identity": {
                "AZURE_AUTHORITY_HOST": f"http://{self.address}/",
                "AZURE_TENANT_ID": TENANT,
                "AZURE_CLIENT_ID": CLIENT,
                "AZURE_FEDERATED_TOKEN_FILE": str(self.assertion_file),
            },
            "instance": {
                "IDENTITY_ENDPOINT": f"http://{self.address}/identity/token",
                "AZURE_CLIENT_ID": CLIENT,
            },
        }

    def relay(self, request: Request) -> Response:
        path, _, query = request.target.partition("?")
        if path == f"/{TENANT}/oauth2/v2.0/token":
            expected = {"client_assertion": self.assertion, "scope": f"{RESOURCE}/.default"}
            return self.issue_token(request.body.decode(), expected)
        if path == "/identity/token" and request.headers.get("metadata") == "true":
            return self.issue_token(query, {"resource": RESOURCE})
        # Azurite takes tokens only over HTTPS, so the proxy checks them.
        if request.headers.get("authorization") == f"Bearer {self.token}":
            request = self.signed(request)
        return self.send(request)

    def issue_token(self, form: str, expected: dict[str, str]) -> Response:
        if not (expected | {"client_id": CLIENT}).items() <= dict(parse_qsl(form)).items():
            return Response(400)
        expiry = {"expires_in": 3600, "expires_on": str(int(time.time()) + 3600)}
        return Response(200, body=json.dumps({"access_token": self.token, **expiry}).encode())

    def signed(self, request: Request) -> Request:
        headers = request.headers | {"x-ms-date": formatdate(usegmt=True)}
        headers["x-ms-version"] = "2023-11-03"
        # Azure signs an empty Date if the request also has x-ms-date.
        values = headers | {"content-length": str(len(request.body) or ""), "date": ""}
        path, _, query = request.target.partition("?")
        lines = [
            request.method,
            *(values.get(name, "") for name in SIGNED_HEADERS),
            *(f"{name}:{headers[name]}" for name in sorted(headers) if name.startswith("x-ms-")),
            f"/{ACCOUNT}{path}",
            *(f"{name}:{value}" for name, value in sorted(parse_qsl(query))),
        ]
        digest = hmac.digest(b64decode(self.key), "\n".join(lines).encode(), "sha256")
        headers["authorization"] = f"SharedKey {ACCOUNT}:{b64encode(digest).decode()}"
        return request._replace(headers=headers)

    def call(self, method: str, path: str, body: bytes = b"") -> bytes:
        headers = {"x-ms-blob-type": "BlockBlob"} if body else {}
        response = self.send(self.signed(Request(method, self.base_path + path, headers, body)))
        assert response.status < 300, f"{method} {path}: {response}"
        return response.body

    def objects(self, directory: str) -> list[str]:
        found: list[str] = []
        query, marker = f"restype=container&comp=list&prefix={directory}%2F", ""
        while True:
            listing = ElementTree.fromstring(self.call("GET", f"/kuorum?{query}{marker}"))
            found += [name.text or "" for name in listing.iterfind(".//Blob/Name")]
            if not (following := listing.findtext("NextMarker")):
                return found
            marker = f"&marker={quote(following, safe='')}"

    def wrong_settings(self) -> list[tuple[str, str, str]]:
        return [
            ("archive.account.key", new_key(), "credentials"),
            ("archive.url", f"az://{ACCOUNT}/absent/archive", "the container does not exist"),
        ]


@contextmanager
def open_bucket() -> Iterator[Azurite]:
    with TemporaryDirectory(dir=WORK) as directory:
        bucket = Azurite(Path(directory))
        command = [
            str(WORK / "azurite/node_modules/.bin/azurite-blob"), "--disableTelemetry", "--silent",
            "--blobHost", "127.0.0.1", "--blobPort", str(bucket.store_port),
            "--location", directory,
        ]  # fmt: skip
        variables = {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{bucket.key}"}
        log = Path(directory, "log")
        with running(command, bucket.store_port, log, **variables), bucket.serving():
            bucket.call("PUT", "/kuorum?restype=container")
            yield bucket
