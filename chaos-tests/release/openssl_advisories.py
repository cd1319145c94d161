"""Checks the OpenSSL in Cargo.lock against the OpenSSL project's own advisories.

RustSec, which cargo-deny reads, does not follow them. Whatever cannot be fetched or understood is
a failure.
"""

import argparse
import json
import re
import subprocess
import sys
import tomllib
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

LOCK_FILE = Path(__file__).resolve().parents[2] / "Cargo.lock"
FETCH_SECONDS = 300
# Advisories that no release of openssl-src fixes yet, with the reason why the programs never run
# the affected code. Remove an entry when the crate has the fix.
UNREACHABLE = {
    "CVE-2026-72896": "no CCM cipher is used, and OpenSSL refuses CCM in encrypted keys",
    "CVE-2026-95690": "DTLS is not used, and TLS is rustls",
    "CVE-2026-107495": "no CCM cipher is used, and OpenSSL refuses CCM in encrypted keys",
    "CVE-2026-120664": "certificates are verified without a callback that could accept errors",
    "CVE-2026-121481": "no function that calls EVP_EncodeBlock is used",
    "CVE-2026-133887": "RSA signatures use PKCS #1 or PSS padding, never X9.31",
}


def linked_version(lock: str) -> str:
    """The crate's version ends with the library's, as in 300.5.1+3.5.1."""
    versions = {crate["name"]: crate["version"] for crate in tomllib.loads(lock)["package"]}
    return str(versions["openssl-src"]).partition("+")[2]


def numbers(version: str) -> tuple[int, ...]:
    """Only releases before 3.0 have letters, and their order among each other does not matter."""
    if not re.fullmatch(r"\d+\.\d+\.\d+|(fips-)?[012]\.\d+\.\d+.*", version):
        raise ValueError(f"{version!r} is not a version of OpenSSL")
    return tuple(map(int, re.findall(r"\d+", version)[:3]))


def contains(span: dict[str, str], version: str) -> bool:
    if "changes" in span:
        raise ValueError("a range of versions has `changes`, which this check cannot read")
    first = span["version"]
    if "lessThan" in span:
        return numbers(first) <= numbers(version) < numbers(span["lessThan"])
    return numbers(first) <= numbers(version) <= numbers(span.get("lessThanOrEqual", first))


def affects(record: dict[str, Any], version: str) -> bool:
    """Reads a record in the CVE JSON 5 format. An unknown status counts as affected."""
    for product in record["containers"]["cna"]["affected"]:
        statuses = {span["status"] for span in product["versions"] if contains(span, version)}
        if (statuses or {product.get("defaultStatus")}) != {"unaffected"}:
            return True
    return False


def problems(database: Path, version: str, now: datetime) -> list[str]:
    records = sorted(database.glob("secjson/CVE-*.json"))
    if not records:
        return ["the database has no advisories"]
    found = []
    for path in records:
        try:
            if not affects(json.loads(path.read_bytes()), version):
                continue
            if reason := UNREACHABLE.get(path.stem):
                print(f"OpenSSL {version}: {path.stem} is ignored: {reason}")
            else:
                found.append(f"affected by {path.stem}")
        except (KeyError, TypeError, ValueError) as error:
            found.append(f"cannot read {path.name}: {error!r}")
    # Advisories say nothing about a series that is out of support.
    series = version.rpartition(".")[0]
    end = json.loads((database / "data.json").read_bytes())[series]["eol"]
    if datetime.strptime(end, "%d %b %Y" if end[0].isdigit() else "%b %Y") <= now:
        found.append(f"support for {series} ended ({end})")
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repository", help="OpenSSL's release-metadata, or a mirror of it")
    repository = parser.parse_args().repository
    version = linked_version(LOCK_FILE.read_text())
    with TemporaryDirectory() as clone:
        try:
            fetch = ["git", "clone", "--quiet", "--", repository, clone]
            subprocess.run(fetch, check=True, timeout=FETCH_SECONDS)
            latest = ["git", "-C", clone, "log", "-1", "--format=%cs"]
            date = subprocess.check_output(latest, text=True).strip()
            found = problems(Path(clone), version, datetime.now())
        except subprocess.SubprocessError:
            sys.exit(f"OpenSSL {version} was NOT checked: cannot fetch {repository}")
        except (OSError, KeyError, ValueError) as error:
            sys.exit(f"OpenSSL {version} was NOT checked: cannot read {repository}: {error!r}")
    if found:
        sys.exit("\n".join(f"OpenSSL {version}: {problem}" for problem in found))
    print(f"OpenSSL {version}: no advisory applies; the database last changed on {date}")


if __name__ == "__main__":
    main()
