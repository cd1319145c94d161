"""A client's side of PLAIN and SCRAM, with the mistakes that the login scenario asks for."""

import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode

from codec import Message
from connection import Connection

# The password of every user. That of the super user is in `jaas.conf`.
PASSWORD = "parity"
SALT, ITERATIONS = "a salt", 4096
HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}


def salted(mechanism: str, password: str, salt: bytes, iterations: int = ITERATIONS) -> bytes:
    return hashlib.pbkdf2_hmac(HASHES[mechanism], password.encode(), salt, iterations)


def log_in(connection: Connection, user: str) -> None:
    """Logs in by SCRAM, or by PLAIN as the super user if `user` is empty."""
    mechanism = "SCRAM-SHA-256" if user else "PLAIN"
    connection.call("SaslHandshake", 1, {"Mechanism": mechanism})
    if user:
        response = _scram(connection, {"Mechanism": mechanism, "User": user}, 2)
    else:
        response = _token(connection, {}, f"\0admin\0{PASSWORD}", 2)
    if response.get("ErrorCode") != 0:
        raise ConnectionError(f"{user or 'admin'} cannot log in: {response}")


def send(connection: Connection, request: Message, version: int) -> Message:
    """`Api` is an API's name, `Token` for one token, or `Scram` for a whole exchange."""
    if request["Api"] == "Scram":
        return _scram(connection, request, version)
    if request["Api"] == "Token":
        return _token(connection, request, request["Text"], version)
    return connection.call(request["Api"], request["Version"], request)


def _token(connection: Connection, request: Message, text: str, version: int) -> Message:
    if request.get("Raw"):
        return connection.exchange_token(text.encode())
    return connection.call("SaslAuthenticate", version, {"AuthBytes": text})


def _scram(connection: Connection, request: Message, version: int) -> Message:
    """The response that ends the exchange, and whether it proves that the server has the key."""
    digest = HASHES[request["Mechanism"]]
    header = request.get("Header", "n,,")
    name = request["User"].replace("=", "=3D").replace(",", "=2C")
    first = f"n={name},r={secrets.token_hex(12)}{request.get('Extensions', '')}"
    response = _token(connection, request, header + first, version)
    if response.get("ErrorCode") or not response.get("AuthBytes"):
        return response
    challenge = response["AuthBytes"].decode()
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    password = request.get("Password", PASSWORD)
    key = salted(request["Mechanism"], password, b64decode(fields["s"]), int(fields["i"]))
    final = f"c={b64encode(header.encode()).decode()},r={request.get('Nonce', fields['r'])}"
    signed = f"{first},{challenge},{final}".encode()
    client_key = hmac.digest(key, b"Client Key", digest)
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), signed, digest)
    proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
    response = _token(connection, request, f"{final},p={b64encode(proof).decode()}", version)
    expected = hmac.digest(hmac.digest(key, b"Server Key", digest), signed, digest)
    if response.get("AuthBytes"):
        return response | {"Verified": response["AuthBytes"] == b"v=" + b64encode(expected)}
    return response
