"""The crates in the programs, from the output of reports.sh, and the C libraries inside them."""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

from component import CHECKOUT, Component, new_entry, read

# By crate: the library, its licence, the file with that licence, and its CPE for security scanners.
C_LIBRARIES = {
    "libmimalloc-sys": ("mimalloc", "MIT", "mimalloc/LICENSE", None),
    "lz4-sys": ("lz4", "BSD-2-Clause", "liblz4/lib/LICENSE", "lz4_project:lz4"),
    "openssl-src": ("openssl", "Apache-2.0", "openssl/LICENSE.txt", "openssl:openssl"),
    "zstd-sys": ("zstd", "BSD-3-Clause", "zstd/LICENSE", "facebook:zstandard"),
}
# These belong to the mimalloc project, and have no licence file but the C library's.
MIMALLOC_CRATES = ("mimalloc", "libmimalloc-sys")
NOTICE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)


def components(reports: Path) -> list[Component]:
    crates = shipped(reports)
    libraries = {
        crate.entry["name"]: c_library(crate)
        for crate in crates
        if crate.entry["name"] in C_LIBRARIES
    }
    bundled = {
        f"{crate['package_name']} {crate['package_version']}": crate["licenses"]
        for crate in json.loads(read(reports / "licenses.json"))["third_party_libraries"]
    }
    for crate in crates:
        name = crate.entry["name"]
        if name in libraries:
            crate.dependencies.add(libraries[name].reference)
        if name in MIMALLOC_CRATES:
            crate.texts = libraries["libmimalloc-sys"].texts
        elif not is_ours(crate.entry):
            crate.texts = texts_of(crate, bundled.get(crate.title, []))
    return [*libraries.values(), *crates]


def shipped(reports: Path) -> list[Component]:
    """Merges the programs' bills of materials, without the crates of tests and build scripts."""
    wanted = set(re.findall(r"^(\S+) v(\S+)", read(reports / "shipped.txt"), re.MULTILINE))
    boms = [json.loads(read(path)) for path in sorted(reports.glob("*.cdx.json"))]
    crates = {
        entry["bom-ref"]: from_entry(entry)
        for bom in boms
        for entry in [bom["metadata"]["component"], *bom["components"]]
        # Only a build script uses openssl-src, but what it compiles is linked.
        if (entry["name"], entry["version"]) in wanted or entry["name"] in C_LIBRARIES
    }
    missing = wanted - {(crate.entry["name"], crate.entry["version"]) for crate in crates.values()}
    if missing:
        sys.exit(f"notices: cargo-cyclonedx did not report {sorted(missing)}")
    for bom in boms:
        for node in bom["dependencies"]:
            if node["ref"] in crates:
                used = crates.keys() & node.get("dependsOn", [])
                crates[node["ref"]].dependencies.update(crates[key].reference for key in used)
    return sorted(crates.values(), key=lambda crate: crate.title)


def is_ours(entry: dict[str, Any]) -> bool:
    return str(entry["name"]).startswith("kuorum-")


def from_entry(entry: dict[str, Any]) -> Component:
    if is_ours(entry):
        # The reported entry has paths of the build machine.
        ours = new_entry(entry["name"], entry["version"], "Apache-2.0")
        return Component(ours | {"type": entry["type"]}, "Kuorum", [])
    return Component(entry | {"bom-ref": entry["purl"]}, f"the crate {entry['name']}", [])


def directory_of(crate: Component) -> Path:
    home = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
    found = sorted(home.glob(f"registry/src/*/{crate.entry['name']}-{crate.entry['version']}"))
    if not found:
        sys.exit(f"notices: the source of {crate.title} is not in {home}")
    return found[0]


def c_library(crate: Component) -> Component:
    name, licence, file, cpe = C_LIBRARIES[crate.entry["name"]]
    # The crate's version ends with the library's, as in 1.11.1+lz4-1.10.0.
    version = re.findall(r"\d+\.\d+\.\d+", crate.entry["version"])[-1]
    entry = new_entry(name, version, licence)
    if cpe:
        entry["cpe"] = f"cpe:2.3:a:{cpe}:{version}:*:*:*:*:*:*:*"
    return Component(entry, f"the crate {crate.title}", [read(directory_of(crate) / file)])


def texts_of(crate: Component, bundled: list[dict[str, str]]) -> list[str]:
    texts = [licence["text"] for licence in bundled if licence["text"] != "NOT FOUND"]
    # cargo-bundle-licenses omits NOTICE files, and the licences of code that a crate has copied.
    # Below a C library there are also those of tools and tests, which are not compiled.
    files = directory_of(crate).glob("*" if crate.entry["name"] in C_LIBRARIES else "**/*")
    texts += [
        read(file) for file in sorted(files) if NOTICE_FILE.match(file.name) and file.is_file()
    ]
    if texts:
        return texts
    # This licence names no copyright holder, so its standard text is complete.
    offered = crate.entry.get("licenses", [{}])[0].get("expression", "")
    if "Apache-2.0" in offered.split(" OR "):
        return [read(CHECKOUT / "LICENSE")]
    sys.exit(f"notices: {crate.title} has no licence text: say where it is in {__file__}")
