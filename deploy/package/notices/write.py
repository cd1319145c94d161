"""Writes the licence texts and the CycloneDX bill of materials of a package or an image."""

import argparse
import json
import sys
import time
from pathlib import Path
from typing import Any

import crates
import system
from component import Component, new_entry, read

INTRODUCTION = """\
Kuorum includes the software below. texts.txt has its licences and copyright notices, and
rust-std.html, if present, has those of the parts of Rust's standard library.

The programs link glibc statically. To use another glibc, run `make static` in Kuorum's source.

"""
RULE = "=" * 100


def index(components: list[Component]) -> str:
    lines = []
    for component in components:
        licences = ", ".join(
            choice.get("expression") or choice["license"].get("id") or choice["license"]["name"]
            for choice in component.entry.get("licenses", [])
        )
        lines.append(
            f"{component.title}\n    Licence: {licences}\n    Source: {component.source}\n"
        )
    return INTRODUCTION + "".join(lines)


def texts(components: list[Component]) -> str:
    """Returns each distinct text once, below the components that it applies to."""
    users: dict[str, set[str]] = {}
    for component in components:
        for text in component.texts:
            users.setdefault(text.replace("\r\n", "\n").strip("\n"), set()).add(component.title)
    return "\n".join(
        "\n".join([RULE, *sorted(titles), RULE, text, ""]) for text, titles in users.items()
    )


def bill_of_materials(components: list[Component], arguments: argparse.Namespace) -> dict[str, Any]:
    report = json.loads(read(arguments.reports / "kuorum-server.cdx.json"))
    product = new_entry(arguments.name, arguments.version, "Apache-2.0") | {"type": "application"}
    graph = {component.reference: component.dependencies for component in components}
    graph[product["bom-ref"]] = set(graph).difference(*graph.values())
    timestamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(arguments.date))
    return {
        "bomFormat": "CycloneDX",
        "specVersion": report["specVersion"],
        "version": 1,
        "metadata": report["metadata"] | {"timestamp": timestamp, "component": product},
        "components": [component.entry for component in components],
        "dependencies": [{"ref": key, "dependsOn": sorted(used)} for key, used in graph.items()],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--reports", type=Path, required=True, help="what reports.sh printed")
    parser.add_argument("--output", type=Path, required=True)
    parser.add_argument("--name", required=True)
    parser.add_argument("--version", required=True)
    parser.add_argument("--date", type=int, required=True, help="in seconds since 1970")
    parser.add_argument("files", nargs="*", metavar="NAME=FILE", help="files of Debian packages")
    arguments = parser.parse_args()

    licences = arguments.output / "licenses"
    licences.mkdir(parents=True, exist_ok=True)
    files = [argument.split("=", 1) for argument in arguments.files]
    components = [
        *(system.packaged(name, Path(file)) for name, file in files),
        system.rust_library(licences),
        *crates.components(arguments.reports),
    ]
    others = [component for component in components if not crates.is_ours(component.entry)]
    (licences / "README.txt").write_text(index(others), encoding="utf-8")
    (licences / "texts.txt").write_text(texts(others), encoding="utf-8")
    document = json.dumps(bill_of_materials(components, arguments), indent=1)
    (arguments.output / "sbom.cdx.json").write_text(document + "\n")


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(f"notices: {error}")
