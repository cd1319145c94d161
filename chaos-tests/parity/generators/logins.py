"""SASL exchanges, each on a connection of its own: those that succeed, and each way to fail."""

from codec import Message
from generators.script import Script
from generators.security import credential
from sasl import PASSWORD

SHA_256, SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"


def handshake(mechanism: str, version: int = 1) -> Message:
    return {"Api": "SaslHandshake", "Version": version, "Mechanism": mechanism}


def token(text: str, **options: object) -> Message:
    return {"Api": "Token", "Text": text} | options


def scram(mechanism: str = SHA_256, **options: object) -> list[Message]:
    exchange = {"Api": "Scram", "Mechanism": mechanism, "User": "@user"} | options
    return [handshake(mechanism, 0 if options.get("Raw") else 1), exchange]


def logins(s: Script) -> None:
    for user in (credential("@user"), credential("@user", 2), credential("@a,b=c")):
        s.add("AlterUserScramCredentials", Upsertions=[user])
    versions = {"Api": "ApiVersions", "Version": 0}
    plain, admin = handshake("PLAIN"), f"\0admin\0{PASSWORD}"
    exchanges: dict[str, list[Message]] = {
        "no login": [],
        "versions first": [versions, plain, token(admin)],
        "versions twice": [versions, versions, plain, token(admin)],
        "versions after the handshake": [plain, versions],
        "no handshake": [token(admin)],
        "handshake only": [plain],
        "handshake twice": [plain, plain],
        "disabled mechanism": [handshake("OAUTHBEARER")],
        "unknown mechanism": [handshake("plain")],
        "empty mechanism": [handshake("", 0)],
        "plain": [plain, token(admin)],
        "plain with own authzid": [plain, token("admin" + admin)],
        "plain with other authzid": [plain, token("@user" + admin)],
        "plain with wrong password": [plain, token(admin + "!")],
        "plain with unknown user": [plain, token(f"\0@unknown\0{PASSWORD}")],
        "plain without password": [plain, token("\0admin\0")],
        "plain with four fields": [plain, token(admin + "\0more")],
        "plain with empty token": [plain, token("")],
        "token after login": [plain, token(admin), token(admin)],
        "raw plain": [handshake("PLAIN", 0), token(admin, Raw=True)],
        "raw plain with wrong password": [handshake("PLAIN", 0), token(admin + "!", Raw=True)],
        "scram 256": scram(),
        "scram 512": scram(SHA_512),
        "scram with escaped name": scram(User="@a,b=c"),
        "scram with extension": scram(Extensions=",made=up"),
        "scram with own authzid": scram(Header="n,a=@user,"),
        "scram with other authzid": scram(Header="n,a=admin,"),
        "scram with channel binding": scram(Header="p=tls-unique,,"),
        "scram with wrong password": scram(Password="wrong"),
        "scram with wrong nonce": scram(Nonce="made-up"),
        "scram with unknown user": scram(User="@unknown"),
        "scram without that credential": scram(SHA_512, User="@a,b=c"),
        "scram with malformed token": [handshake(SHA_256), token("hello")],
        "raw scram": scram(Raw=True),
        "raw scram with wrong password": scram(Raw=True, Password="wrong"),
        "again": scram() + scram(),
        "again with wrong password": scram() + scram(Password="wrong"),
        "again as another user": scram() + scram(User="@a,b=c"),
        "again with another mechanism": scram() + scram(SHA_512),
    }
    for case, requests in exchanges.items():
        s.add("SaslAuthenticate", procedure="login", Case=case, Requests=requests)
