"""The certificates and stores that are tried."""

from dataclasses import dataclass, replace
from typing import Any

from credentials.pki import Certificate, Store

IS_CA = "basicConstraints=critical,CA:TRUE"
NO_CA = "basicConstraints=CA:FALSE"
NAMES = "subjectAltName=DNS:localhost"
NO_IDS = "subjectKeyIdentifier=none authorityKeyIdentifier=none"
UNKNOWN = "1.2.3.4=critical,ASN1:NULL"
ONLY_ACME = f"{IS_CA} nameConstraints=critical,permitted;dirName:acme"
EXPIRED, EARLY = (-9, -2), (2, 90)
ROOT = Certificate("/CN=root", None, f"{IS_CA} keyUsage=keyCertSign,cRLSign")


@dataclass(frozen=True)
class Chain:
    """What one peer sends, and what the other trusts."""

    sent: tuple[Certificate, ...]
    trust: Store
    host: str = "localhost"


def leaf(issuer: Certificate | None = ROOT, extensions: str = "", **more: Any) -> Certificate:
    return replace(Certificate("/CN=app", issuer, f"{NAMES} {extensions}"), **more)


def root(extensions: str = IS_CA, **more: Any) -> Certificate:
    return Certificate("/CN=other root", None, extensions, **more)


def middle(extensions: str = IS_CA, issuer: Certificate = ROOT, **more: Any) -> Certificate:
    return Certificate(f"/CN=level {len(issuer.path)}", issuer, extensions, **more)


def chain(certificate: Certificate, *trusted: Certificate, store: str = "PEM") -> Chain:
    """Sends all but the root, which is trusted unless `trusted` names others."""
    path = certificate.path
    return Chain(path[:-1] or path, Store(trusted or path[-1:], store))


def sending(*certificates: Certificate) -> Chain:
    return Chain(certificates, Store((ROOT,)))


def named(subject: str, names: str = "", host: str = "localhost") -> Chain:
    extensions = f"subjectAltName={names}" if names else NO_CA
    return replace(chain(Certificate(subject, ROOT, extensions)), host=host)


def by_keytool(options: str) -> Certificate:
    return Certificate("/CN=localhost", keytool=f"-keyalg {options}")


LEAF, MIDDLE, RSA = leaf(), middle(), middle(key="RSA-2048")
LOWER = middle(issuer=MIDDLE)
VERSION_1 = Certificate("/CN=localhost", ROOT)
PARTNER = leaf(None, NO_CA, subject="/CN=partner")
KEYTOOL = by_keytool("EC -groupname secp256r1")
NEXT_ROOT = replace(ROOT, generation=1)
# Python does not present an Ed448 key to Java, so KEY_STORES covers that type.
KEYS = "P-384 P-521 secp256k1 RSA-1024 RSA-2048 RSA-3072 RSA-PSS-2048 Ed25519".split()
EXTENSIONS = (
    "extendedKeyUsage=serverAuth",
    "extendedKeyUsage=clientAuth",
    "extendedKeyUsage=critical,serverAuth,clientAuth",
    "extendedKeyUsage=anyExtendedKeyUsage",
    "extendedKeyUsage=codeSigning",
    "keyUsage=critical,digitalSignature",
    "keyUsage=keyAgreement",
    "nsCertType=server",
    "nsCertType=client",
    "certificatePolicies=critical,1.2.3.4",
    "crlDistributionPoints=critical,URI:file:/absent.crl",
    "1.2.3.4=ASN1:NULL",
    UNKNOWN,
    IS_CA,
)
ISSUERS: dict[str, dict[str, Any]] = {
    "of version 1": {"extensions": ""},
    "with CA:FALSE": {"extensions": NO_CA},
    "without basic constraints": {"extensions": "keyUsage=keyCertSign"},
    "without keyCertSign": {"extensions": f"{IS_CA} keyUsage=digitalSignature"},
    "for code signing": {"extensions": f"{IS_CA} extendedKeyUsage=codeSigning"},
    "with an unknown critical extension": {"extensions": f"{IS_CA} {UNKNOWN}"},
    "for other subjects": {"extensions": ONLY_ACME},
    "for other hosts": {"extensions": f"{IS_CA} nameConstraints=permitted;DNS:example.com"},
    "that requires a policy": {"extensions": f"{IS_CA} policyConstraints=requireExplicitPolicy:0"},
    "that has expired": {"days": EXPIRED},
    "that is not yet valid": {"days": EARLY},
    "signed with sha1": {"signature": "-md sha1"},
}

# Tried as a client's and as a server's.
CHAINS = {
    "ordinary": chain(LEAF),
    "version 1": chain(VERSION_1),
    "expired": chain(leaf(days=EXPIRED)),
    "not yet valid": chain(leaf(days=EARLY)),
    "no key identifiers": chain(leaf(middle(f"{IS_CA} {NO_IDS}"), NO_IDS)),
    "subject of its issuer": chain(leaf(subject=ROOT.subject, generation=2)),
    "subject of its issuer, no key identifiers": chain(
        leaf(ROOT, NO_IDS, subject=ROOT.subject, generation=2)
    ),
    "RSA for encipherment only": chain(leaf(ROOT, "keyUsage=keyEncipherment", key="RSA-2048")),
    **{f"key {key}": chain(leaf(key=key)) for key in KEYS},
    **{f"issuer's key {key}": chain(leaf(middle(key=key))) for key in (*KEYS, "Ed448")},
    **{
        f"signed with {digest}": chain(leaf(RSA, signature=f"-md {digest}"))
        for digest in ("md5", "sha1", "sha224", "sha384", "sha512", "sha3-256")
    },
    "signed with PSS": chain(
        leaf(RSA, signature="-md sha256 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:32")
    ),
    **{extension: chain(leaf(ROOT, extension)) for extension in EXTENSIONS},
    **{f"intermediate {name}": chain(leaf(middle(**how))) for name, how in ISSUERS.items()},
    **{f"root {name}": chain(leaf(root(**how))) for name, how in ISSUERS.items()},
    "within name constraints": chain(leaf(middle(ONLY_ACME), subject="/O=Acme/CN=app")),
    "within the root's name constraints": chain(leaf(root(ONLY_ACME), subject="/O=Acme/CN=app")),
    "too long for an intermediate": chain(leaf(middle(issuer=middle(f"{IS_CA},pathlen:0")))),
    "too long for the root": chain(leaf(middle(issuer=root(f"{IS_CA},pathlen:0")))),
    # The order and completeness of the chain.
    "with the root": sending(leaf(LOWER), LOWER, MIDDLE, ROOT),
    "out of order": sending(leaf(LOWER), MIDDLE, LOWER),
    "with a repetition": sending(leaf(MIDDLE), MIDDLE, MIDDLE),
    "with an unrelated certificate": sending(leaf(MIDDLE), PARTNER, MIDDLE),
    "with an expired and a renewed issuer": sending(leaf(MIDDLE), middle(days=EXPIRED), MIDDLE),
    "without its intermediate": sending(leaf(MIDDLE)),
    "cross-signed": sending(leaf(root()), replace(root(), issuer=ROOT)),
    "unknown root": sending(leaf(root()), root()),
    "unknown root with a trusted name": sending(leaf(NEXT_ROOT), NEXT_ROOT),
    "unknown, followed by the trusted root": sending(PARTNER, ROOT),
    # What the trust store holds.
    "trusted itself, CA:FALSE": chain(PARTNER),
    "trusted itself, CA:TRUE": chain(leaf(None, IS_CA)),
    "trusted itself, by keytool": chain(KEYTOOL),
    "trusted itself, expired": chain(leaf(None, days=EXPIRED)),
    "trusted itself, for code signing": chain(leaf(None, "extendedKeyUsage=codeSigning")),
    "trusted itself, without its issuer": chain(LEAF, LEAF),
    "renewal of a trusted certificate": chain(leaf(days=(-1, 99)), LEAF),
    "sibling of a trusted certificate": chain(leaf(generation=1), LEAF),
    "issued by a partner with CA:FALSE": chain(leaf(PARTNER, subject="/CN=node")),
    "issued by a partner by keytool": chain(leaf(KEYTOOL, subject="/CN=node")),
    "issued by a partner of version 1": chain(leaf(VERSION_1, subject="/CN=node"), VERSION_1),
    "issued by a partner that is sent too": Chain((leaf(PARTNER), PARTNER), Store((PARTNER,))),
    "only the intermediate is trusted": chain(leaf(MIDDLE), MIDDLE),
    "sibling of a trusted intermediate": chain(LEAF, MIDDLE),
    "the store has the intermediate": Chain((leaf(MIDDLE),), Store((ROOT, MIDDLE))),
    "first of two roots of one name": chain(leaf(ROOT, NO_IDS), ROOT, NEXT_ROOT),
    "second of two roots of one name": chain(leaf(NEXT_ROOT, NO_IDS), ROOT, NEXT_ROOT),
    "expired and renewed root": chain(LEAF, replace(ROOT, days=EXPIRED), ROOT),
    "JKS trust store": chain(LEAF, PARTNER, ROOT, store="JKS"),
    "issued by a partner in a JKS trust store": chain(leaf(PARTNER), PARTNER, ROOT, store="JKS"),
    "PKCS12 trust store": chain(LEAF, store="PKCS12"),
}

# Tried as a client's, for the principal.
SUBJECTS = {
    "usual attributes": named("/C=DE/ST=Hessen/L=Bad Homburg/O=Acme/OU=a/OU=b/CN=app"),
    "directory attributes": named("/DC=com/DC=example/street=Main/UID=7/CN=app"),
    "attributes without a keyword": named("/serialNumber=1/title=x/emailAddress=a@example.com"),
    "special characters": named(r'/O=Acme, Inc./OU=#a\+b=c;<d>"e"\\/CN= app '),
    "beyond ASCII": named("/O=Müller/CN=支付"),
    "several values in one name": named("/O=Acme/UID=7+CN=app"),
}

# Tried as a server's.
HOSTS = {
    "common name only": named("/CN=localhost"),
    "another common name": named("/CN=other"),
    "first of two common names": named("/CN=localhost/CN=other"),
    "last of two common names": named("/CN=other/CN=localhost"),
    "common name and another host": named("/CN=localhost", "DNS:other"),
    "common name and an address": named("/CN=localhost", "IP:127.0.0.1"),
    "host in capitals": named("/CN=app", "DNS:other,DNS:LOCALHOST"),
    "wildcard alone": named("/CN=app", "DNS:*"),
    "partial wildcard": named("/CN=app", "DNS:local*"),
    "address": named("/CN=app", "IP:127.0.0.1", "127.0.0.1"),
    "another address": named("/CN=app", "IP:127.0.0.2", "127.0.0.1"),
    "address as common name": named("/CN=127.0.0.1", "", "127.0.0.1"),
    "address as host name": named("/CN=app", "DNS:127.0.0.1", "127.0.0.1"),
}

# Also tried as the certificate of a mirror's source.
SOURCES = (
    "ordinary",
    "version 1",
    "trusted itself, CA:TRUE",
    "common name only",
    "another common name",
    "expired",
    "issued by a partner with CA:FALSE",
    "JKS trust store",
)

# Each is a listener's, so a server that cannot load one does not start.
KEY_STORES = {
    "ordinary": Store((LEAF,)),
    "version 1": Store((VERSION_1,)),
    **{f"PEM, {key}": Store((leaf(key=key),)) for key in ("P-521", "RSA-2048")},
    "PEM, encrypted": Store((LEAF,), "PEM", "-v1 PBE-SHA1-3DES"),
    "PKCS12 with a chain": Store(leaf(LOWER).path, "PKCS12"),
    "PKCS12 with RC2": Store((LEAF,), "PKCS12", "-legacy"),
    "PKCS12 without a MAC": Store((LEAF,), "PKCS12", "-nomac"),
    "JKS with a key password": Store(leaf(MIDDLE).path, "JKS", key_password="another"),
    "keytool, P-256": Store((KEYTOOL,), "PKCS12"),
    "keytool, P-256, as PEM": Store((KEYTOOL,)),
    "keytool, P-384, JKS": Store((by_keytool("EC -groupname secp384r1"),), "JKS"),
    **{
        f"keytool, {key}": Store((by_keytool(key),), "PKCS12")
        for key in ("RSA", "RSASSA-PSS", "Ed25519", "Ed448")
    },
}
