"""The OAuth tokens that are tried, and the keys and listeners that go with them."""

import hmac
import json
import re
import time
from base64 import urlsafe_b64encode
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from credentials.pki import Files, tool

ISSUER, AUDIENCE = {"expected.issuer": "issuer"}, {"expected.audience": "kafka,payments"}
# The settings after `sasl.oauthbearer.`.
LISTENERS = {
    "usual": ISSUER | AUDIENCE,
    "https": ISSUER | AUDIENCE,
    "any audience": ISSUER | {"allow.unverified.audience": "true"},
    "both audience settings": ISSUER | AUDIENCE | {"allow.unverified.audience": "true"},
    "any issuer": AUDIENCE | {"allow.unverified.issuer": "true"},
    "name in azp": ISSUER | AUDIENCE | {"sub.claim.name": "azp"},
    "wide skew": ISSUER | AUDIENCE | {"clock.skew.seconds": "900"},
}
# The bytes in a coordinate of each curve. A key's id is its type.
CURVES = {"P-256": 32, "P-384": 48, "P-521": 66}
PAST, FUTURE = timedelta(minutes=-10), timedelta(minutes=10)
CLAIMS = {"iss": "issuer", "aud": "kafka", "sub": "app", "iat": 2 * PAST, "exp": 2 * FUTURE}


@dataclass(frozen=True)
class Token:
    """How it differs from a valid one. `...` removes a member, and a timedelta counts from now."""

    claims: dict[str, Any] = field(default_factory=dict)
    header: dict[str, Any] = field(default_factory=dict)
    key: str = "RSA-2048"
    listener: str = "usual"
    layout: str = "{header}.{claims}.{signature}"


MALFORMED = {"missing": ..., "null": None, "empty": "", "text": "1", "true": True, "list": [1]}
TIMES = {"past": PAST, "future": FUTURE, "zero": 0, "negative": -5, "fraction": 4e9 + 0.5}
ALGORITHMS = {f"{name}{bits}": "RSA-2048" for name in ("RS", "PS") for bits in (256, 384, 512)}
ALGORITHMS |= {"ES256": "P-256", "ES384": "P-384", "ES512": "P-521", "EdDSA": "Ed25519"}
ALGORITHMS |= {"HS256": "RSA-2048", "none": "RSA-2048"}
TOKENS = {
    "ordinary": Token(),
    "trust store in the JAAS line": Token(listener="https"),
    **{
        f"{claim} {name}": Token({claim: value})
        for claim in (*CLAIMS, "nbf", "jti", "scope")
        for name, value in MALFORMED.items()
    },
    **{
        f"{claim} {name}": Token({claim: value})
        for claim in ("iat", "nbf", "exp")
        for name, value in TIMES.items()
    },
    "issued after its end": Token({"iat": 3 * FUTURE}),
    "early within the skew": Token({"nbf": FUTURE}, listener="wide skew"),
    "late within the skew": Token({"exp": PAST}, listener="wide skew"),
    "one of several audiences": Token({"aud": ["other", "payments"]}),
    "no audiences": Token({"aud": []}),
    "audience in capitals": Token({"aud": "KAFKA"}),
    "issuer with a slash": Token({"iss": "issuer/"}),
    "sub with spaces": Token({"sub": " an app "}),
    "sub beyond ASCII": Token({"sub": "Müller:支付"}),
    "scope repeated": Token({"scope": ["a", "a"]}),
    **{
        f"{listener}, {claim} {name}": Token({claim: MALFORMED[name]}, listener=listener)
        for listener, claim in (
            ("any audience", "aud"),
            ("both audience settings", "aud"),
            ("any issuer", "iss"),
            ("name in azp", "azp"),
        )
        for name in ("missing", "text", "list")
    },
    **{f"alg {name}": Token(header={"alg": name}, key=key) for name, key in ALGORITHMS.items()},
    **{f"kid {name}": Token(header={"kid": value}) for name, value in MALFORMED.items()},
    "kid of another key": Token(header={"kid": "P-256"}),
    "signed by another key": Token(header={"kid": "RSA-2048"}, key="RSA-1024"),
    "key RSA-1024": Token(key="RSA-1024"),
    "typ at+jwt": Token(header={"typ": "at+jwt"}),
    "unknown critical header": Token(header={"crit": ["x"], "x": 1}),
    "no signature": Token(layout="{header}.{claims}."),
    "two parts": Token(layout="{header}.{claims}"),
    "four parts": Token(layout="{header}.{claims}.{signature}.{signature}"),
}


def _base64(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def _part(members: dict[str, Any]) -> str:
    present = {name: value for name, value in members.items() if value is not ...}
    text = json.dumps(present, default=lambda delta: int(time.time() + delta.total_seconds()))
    return _base64(text.encode())


def _public_key(files: Files, kind: str) -> dict[str, str]:
    if kind.startswith("RSA"):
        modulus = tool("openssl rsa -noout -modulus -in", files.key(kind)).decode().split("=")[1]
        return {"kty": "RSA", "n": _base64(bytes.fromhex(modulus)), "e": "AQAB"}
    der = tool("openssl pkey -pubout -outform DER -in", files.key(kind))
    if size := CURVES.get(kind):
        x, y = der[-2 * size : -size], der[-size:]
        return {"kty": "EC", "crv": kind, "x": _base64(x), "y": _base64(y)}
    return {"kty": "OKP", "crv": kind, "x": _base64(der[-32:])}


def key_set(files: Files) -> str:
    kinds = ("RSA-2048", "RSA-1024", *CURVES, "Ed25519")
    return json.dumps({"keys": [_public_key(files, kind) | {"kid": kind} for kind in kinds]})


def _sign(files: Files, algorithm: str, kind: str, text: str) -> bytes:
    key = files.key(kind)
    if algorithm == "none":
        return b""
    if algorithm == "HS256":
        return hmac.digest(tool("openssl pkey -pubout -in", key), text.encode(), "sha256")
    if algorithm == "EdDSA":
        return tool("openssl pkeyutl -sign -rawin -inkey", key, "-in", files.write("txt", text))
    options = f"-sha{algorithm[2:]}"
    if algorithm.startswith("PS"):
        options += " -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"
    signature = tool(f"openssl dgst {options} -sign", key, stdin=text.encode())
    if kind not in CURVES:
        return signature
    parsed = tool("openssl asn1parse -inform DER", stdin=signature)
    numbers = re.findall(rb"INTEGER +:(\w+)", parsed)
    return b"".join(int(number, 16).to_bytes(CURVES[kind]) for number in numbers)


def encode(files: Files, token: Token) -> str:
    members = {"alg": "RS256", "kid": token.key} | token.header
    header, claims = _part(members), _part(CLAIMS | token.claims)
    signature = _base64(_sign(files, members["alg"], token.key, f"{header}.{claims}"))
    return token.layout.format(header=header, claims=claims, signature=signature)
