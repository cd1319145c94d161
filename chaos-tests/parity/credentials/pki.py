"""Makes keys, certificates and stores with openssl and keytool, each when it is first needed."""

import itertools
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

PASSWORD = "parity"
Settings = dict[str, str]
CA_CONFIG = """
[ca]
default_ca=own
[own]
database={database}
new_certs_dir={database.parent}
serial={database}.serial
policy=empty
[req]
distinguished_name=empty
[empty]
[acme]
O=Acme
[extensions]
{extensions}
"""


@dataclass(frozen=True)
class Certificate:
    subject: str
    issuer: Certificate | None = None
    # Lines of openssl's configuration, separated by spaces. Without any, it is of version 1.
    extensions: str = ""
    key: str = "P-256"
    # When it begins and ends, in days from now.
    days: tuple[int, int] = (-1, 90)
    signature: str = "-md sha256"
    # If set, `keytool -genkeypair` makes it self-signed, with these options.
    keytool: str = ""
    # Certificates with the same subject and key type share a key, unless this differs.
    generation: int = 0

    @property
    def path(self) -> tuple[Certificate, ...]:
        return (self, *self.issuer.path) if self.issuer else (self,)


@dataclass(frozen=True)
class Store:
    """A trust store, or a key store with the key of the first certificate."""

    certificates: tuple[Certificate, ...]
    type: str = "PEM"
    # For `openssl pkcs8` or `openssl pkcs12`.
    options: str = ""
    key_password: str = PASSWORD


def tool(words: str, *more: str | Path, stdin: bytes = b"") -> bytes:
    done = subprocess.run([*words.split(), *more], input=stdin, capture_output=True, check=False)
    if done.returncode:
        raise SystemExit(f"{done.args} failed: {(done.stderr or done.stdout).decode()}")
    return done.stdout


def keytool(words: str, *more: str | Path) -> None:
    tool(f"keytool -J-XX:TieredStopAtLevel=1 {words} -noprompt -storepass {PASSWORD}", *more)


class Files:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.numbers = itertools.count()
        self.paths: dict[object, Path] = {}

    def path(self, suffix: str, content: object) -> Path:
        """The same path for the same description of its content."""
        new = self.directory / f"{next(self.numbers)}.{suffix}"
        return self.paths.setdefault((suffix, content), new)

    def write(self, suffix: str, text: str) -> Path:
        path = self.path(suffix, object())
        path.write_text(text)
        return path

    def key(self, kind: str, owner: object = None) -> Path:
        # RSA keys are slow to generate, so all of one size are the same.
        path = self.path("key", (kind, None if kind.startswith("RSA") else owner))
        if not path.exists():
            if kind.startswith("RSA"):
                name, bits = kind.rsplit("-", 1)
                kind = f"{name} -pkeyopt rsa_keygen_bits:{bits}"
            elif not kind.startswith("Ed"):
                kind = f"EC -pkeyopt ec_paramgen_curve:{kind}"
            tool(f"openssl genpkey -algorithm {kind} -out", path)
        return path

    def key_of(self, certificate: Certificate) -> Path:
        if certificate.keytool:
            return self._exported(certificate, "-nocerts")
        return self.key(certificate.key, (certificate.subject, certificate.generation))

    def _generated(self, certificate: Certificate) -> Path:
        path = self.path("p12", certificate)
        if not path.exists():
            options = f"{certificate.keytool} -alias key -storetype PKCS12"
            keytool(f"-genkeypair {options}", "-dname", certificate.subject[1:], "-keystore", path)
        return path

    def _exported(self, certificate: Certificate, part: str) -> Path:
        path = self.path("pem", (certificate, part))
        if not path.exists():
            store = self._generated(certificate)
            tool(f"openssl pkcs12 {part} -nodes -passin pass:{PASSWORD} -in", store, "-out", path)
        return path

    def certificate(self, certificate: Certificate) -> Path:
        if certificate.keytool:
            return self._exported(certificate, "-nokeys")
        path = self.path("crt", certificate)
        if not path.exists():
            path.write_bytes(self._issue(certificate))
        return path

    def _issue(self, certificate: Certificate) -> bytes:
        issuer, key = certificate.issuer, self.key_of(certificate)
        lines = certificate.extensions.replace(" ", "\n")
        database = self.write("db", "")
        config = self.write("cnf", CA_CONFIG.format(database=database, extensions=lines))
        request: list[str | Path] = ["-config", config, "-key", key, "-subj", certificate.subject]
        if not certificate.extensions:
            if issuer:
                request += ["-CA", self.certificate(issuer), "-CAkey", self.key_of(issuer)]
            # From OpenSSL 3.2 on, version 1 must be asked for.
            is_default = tool("openssl version").split()[1].startswith((b"3.0.", b"3.1."))
            return tool(f"openssl req -new -days 90 -x509{'' if is_default else 'v1'}", *request)
        start, end = (
            time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + days * 86400))
            for days in certificate.days
        )
        signer = ["-cert", str(self.certificate(issuer))] if issuer else ["-selfsign"]
        return tool(
            "openssl ca -batch -notext -preserveDN -rand_serial -extensions extensions "
            f"-startdate {start} -enddate {end} {certificate.signature} -in",
            self.write("csr", tool("openssl req -new -utf8", *request).decode()),
            *("-config", config, "-keyfile", self.key_of(issuer or certificate)),
            *signer,
        )

    def bundle(self, certificates: tuple[Certificate, ...]) -> Path:
        return self.write("pem", "".join(self.certificate(it).read_text() for it in certificates))

    def trust_store(self, store: Store) -> Settings:
        path = self.path("trust", store)
        if not path.exists():
            if store.type == "PEM":
                self.bundle(store.certificates).rename(path)
            else:
                for alias, certificate in enumerate(store.certificates):
                    options = f"-importcert -alias {alias} -storetype {store.type}"
                    keytool(options, "-file", self.certificate(certificate), "-keystore", path)
        return _settings("ssl.truststore", store, path)

    def key_store(self, store: Store) -> Settings:
        settings = _settings("ssl.keystore", store, self._key_store(store))
        is_encrypted = store.type != "PEM" or store.options
        return settings | ({"ssl.key.password": store.key_password} if is_encrypted else {})

    def _key_store(self, store: Store) -> Path:
        path, leaf = self.path("keys", store), store.certificates[0]
        if path.exists():
            return path
        if leaf.keytool and store.type == "PKCS12":
            return self._generated(leaf)
        key, chain = self.key_of(leaf), self.bundle(store.certificates)
        if store.type == "PEM":
            options = f"{store.options or '-nocrypt'} -passout pass:{PASSWORD}"
            path.write_bytes(tool(f"openssl pkcs8 -topk8 {options} -in", key) + chain.read_bytes())
        elif store.type == "PKCS12":
            options = f"{store.options} -name key -passout pass:{PASSWORD}"
            tool(f"openssl pkcs12 -export {options} -in", chain, "-inkey", key, "-out", path)
        else:
            keytool(
                f"-importkeystore -srcalias key -srcstorepass {PASSWORD} "
                f"-deststoretype {store.type} -destkeypass {store.key_password}",
                *("-srckeystore", self._key_store(Store(store.certificates, "PKCS12"))),
                *("-destkeystore", path),
            )
        return path


def _settings(prefix: str, store: Store, path: Path) -> Settings:
    password = {} if store.type == "PEM" else {f"{prefix}.password": PASSWORD}
    return {f"{prefix}.type": store.type, f"{prefix}.location": str(path)} | password
