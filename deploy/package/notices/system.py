"""What the build machine contributes: Rust's standard library, and files of its packages."""

import json
import re
import shutil
import subprocess
import sys
from email import message_from_string
from email.message import Message
from pathlib import Path
from urllib.parse import quote

from component import Component, new_entry, read

# The main licence of each. Its copyright file has the details.
LICENCES = {
    "bash": "GPL-3.0-or-later",
    "busybox": "GPL-2.0-only",
    "ca-certificates": "MPL-2.0",
    "gcc": "GPL-3.0-or-later WITH GCC-exception-3.1",
    "glibc": "LGPL-2.1-or-later",
}
COMMON_LICENCES = Path("/usr/share/common-licenses")


def output(*command: str | Path) -> str:
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()


def rust_library(destination: Path) -> Component:
    """Also copies Rust's own list of the library's licences into `destination`."""
    version = output("rustc", "--version").split()[1]
    sysroot = Path(output("rustc", "--print", "sysroot"))
    documents = sysroot / "share/doc/rust"
    if (documents / "COPYRIGHT-library.html").exists():
        shutil.copyfile(documents / "COPYRIGHT-library.html", destination / "rust-std.html")
        names = ("Apache-2.0", "MIT", "BSD-2-Clause", "Unicode-3.0", "LLVM-exception")
        texts = [read(documents / f"licenses/{name}.txt") for name in names]
    elif package := package_of(sysroot / "bin/rustc"):
        texts = copyright_of(*package)
    else:
        return unknown("rust-std", "MIT OR Apache-2.0", sysroot)
    return Component(new_entry("rust-std", version, "MIT OR Apache-2.0"), f"Rust {version}", texts)


def packaged(name: str, file: Path) -> Component:
    package = package_of(file)
    if not package:
        return gcc_from_conda(file) or unknown(name, LICENCES[name], file)
    control, root = package
    # The field omits whatever equals the binary package's name and version.
    source, _, version = control.get("Source", control["Package"]).rstrip(")").partition(" (")
    version = version or control["Version"]
    release = dict(re.findall(r'^(\w+)="?([^"\n]*)', read(Path("/etc/os-release")), re.MULTILINE))
    distribution = f"{release['ID']}-{release.get('VERSION_ID', 'unstable')}"
    purl = (
        f"pkg:deb/{release['ID']}/{control['Package']}@{quote(control['Version'])}"
        f"?arch={control['Architecture']}&distro={distribution}&upstream={source}"
    )
    sources = [(source, version), *re.findall(r"(\S+) \(= (\S+)\)", control.get("Built-Using", ""))]
    return Component(
        new_entry(name, control["Version"], LICENCES[name], purl),
        f"on {distribution}, apt-get source " + " ".join(map("=".join, sources)),
        copyright_of(control, root),
    )


def gcc_from_conda(file: Path) -> Component | None:
    """A GCC that is newer than Debian's often comes from conda-forge."""
    file = file.resolve()
    for prefix in file.parents:
        # GCC's packages have the runtime exception, but not the GPL that it amends.
        texts = [prefix / "share/licenses/gcc/RUNTIME.LIBRARY.EXCEPTION", COMMON_LICENCES / "GPL-3"]
        for path in prefix.glob("conda-meta/libgcc*.json"):
            package = json.loads(read(path))
            if str(file.relative_to(prefix)) in package["files"] and all(map(Path.exists, texts)):
                purl = "pkg:conda/{name}@{version}?build={build}&subdir={subdir}".format(**package)
                return Component(
                    new_entry("gcc", package["version"], package["license"], purl),
                    f"the recipe in the conda package {package['fn']}",
                    [read(text) for text in texts],
                )
    return None


def unknown(name: str, licence: str, file: Path) -> Component:
    print(
        f"notices: warning: {file} is from no known package, so the version and the licence text "
        f"of {name} are missing. Add them before you pass this build on",
        file=sys.stderr,
    )
    return Component(new_entry(name, "unknown", licence), "unknown, and its licence is missing", [])


def package_of(file: Path) -> tuple[Message, Path] | None:
    """Returns the control fields of a file's package, and the root that it is unpacked in."""
    file = file.resolve()
    for root in file.parents:
        if (root / "DEBIAN/control").exists():
            return message_from_string(read(root / "DEBIAN/control")), root
    if not shutil.which("dpkg-query"):
        return None
    # dpkg may know /usr/bin/x as /bin/x.
    owners = output("dpkg-query", "--search", file, str(file).removeprefix("/usr"))
    owner = re.search(r"^(\S+): ", owners, re.MULTILINE)
    if not owner:
        return None
    return message_from_string(output("dpkg-query", "--status", owner[1])), Path("/")


def copyright_of(control: Message, root: Path) -> list[str]:
    """Returns a package's copyright file, and the licences that it only refers to."""
    text = read(root / f"usr/share/doc/{control['Package']}/copyright")
    named = set(re.findall(r"common-licenses/([\w.-]*\w)", text))
    return [text, *(read(file) for file in sorted(COMMON_LICENCES.iterdir()) if file.name in named)]
