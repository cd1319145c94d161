"""One piece of software in a package or an image."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[3]


@dataclass
class Component:
    # Its entry in a CycloneDX document.
    entry: dict[str, Any]
    # Where its source code is.
    source: str
    # Its licence texts and copyright notices.
    texts: list[str]
    # The `bom-ref` of each component that it uses.
    dependencies: set[str] = field(default_factory=set)

    @property
    def reference(self) -> str:
        return str(self.entry["bom-ref"])

    @property
    def title(self) -> str:
        return f"{self.entry['name']} {self.entry['version']}"


def new_entry(name: str, version: str, licence: str, purl: str = "") -> dict[str, Any]:
    purl = purl or f"pkg:generic/{name}@{version}"
    return {
        "type": "library",
        "bom-ref": purl,
        "name": name,
        "version": version,
        "licenses": [{"expression": licence}],
        "purl": purl,
    }


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")
