"""An OAuth issuer on loopback: `issuer.py DIRECTORY PORT` signs with `issuer.key` of the directory.

It grants a token to the client `app`, by client credentials, and publishes its public key.
"""

import json
import subprocess
import sys
import time
from base64 import b64decode, urlsafe_b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

CLIENT, SECRET, AUDIENCE = "app", "client-secret", "kuorum"
LIFETIME_SECONDS = 600


def _base64(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def _openssl(*arguments: str | Path, data: bytes = b"") -> bytes:
    return subprocess.check_output(["openssl", *arguments], input=data)


class Issuer(BaseHTTPRequestHandler):
    key: Path
    url: str

    def do_GET(self) -> None:
        modulus = _openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().split("=")[1]
        key = {"kty": "RSA", "kid": "1", "use": "sig", "alg": "RS256", "e": "AQAB"}
        self.respond(200, {"keys": [key | {"n": _base64(bytes.fromhex(modulus))}]})

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        credentials = b64decode(self.headers.get("Authorization", "").removeprefix("Basic "))
        if credentials.decode() != f"{CLIENT}:{SECRET}":
            self.respond(401, {"error": "invalid_client"})
            return
        now = int(time.time())
        # As with many issuers, the scope that is asked for decides the audience.
        claims = {"iss": self.url, "sub": CLIENT, "aud": form["scope"][0], "scope": "all"}
        times = {"iat": now, "exp": now + LIFETIME_SECONDS}
        parts = ({"alg": "RS256", "typ": "JWT", "kid": "1"}, claims | times)
        signed = ".".join(_base64(json.dumps(part).encode()) for part in parts)
        signature = _openssl("dgst", "-sha256", "-sign", self.key, data=signed.encode())
        token = f"{signed}.{_base64(signature)}"
        self.respond(
            200, {"access_token": token, "token_type": "Bearer", "expires_in": LIFETIME_SECONDS}
        )

    def respond(self, status: int, body: object) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Only errors are logged."""


if __name__ == "__main__":
    port = int(sys.argv[2])
    Issuer.key, Issuer.url = Path(sys.argv[1], "issuer.key"), f"http://127.0.0.1:{port}"
    ThreadingHTTPServer(("127.0.0.1", port), Issuer).serve_forever()
