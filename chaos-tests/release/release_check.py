"""Runs the parts that have not yet passed on these programs, and prints one table of all parts.

Succeeds only if every part has passed or has a kept pass, whichever were selected. See
docs/releasing.md.
"""

import argparse
import fcntl
import hashlib
import os
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import keeping
import state
from keeping import History
from parts import PARTS, Part
from state import KEPT, PASSED, UNFINISHED, Record

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = ("kuorum", "kuorum-server", "kuorum-broker", "kuorum-controller")
SLOTS = 4
PORTS_PER_SLOT = 1000
CLEANUP_SECONDS = 90
# These would make a suite do less, or test other programs or another cluster.
CLEARED = """
    ALLOW_DYNAMIC ARCH ARCHIVE ARGS BIN_DIR CASE CHART_IMAGE CHECK_IMAGE CLIENTS DEV EXAMPLES FROM
    HARNESS_BIN_DIR HOSTS MAKEFLAGS MAKELEVEL MAKEOVERRIDES MATRIX MB MFLAGS MINUTES PAGE_DIR PARTS
    PAYMENTS RF RTT_MS SAMPLE SCALE SCENARIO SECURE SEED SEEDS SET SINGLE_NODE SITES SUITE
""".split()


def git(*words: str) -> str:
    return subprocess.check_output(["git", "-C", ROOT, *words], text=True).strip()


def read_history(previous: str) -> History:
    """`previous` is the commit of the last release."""
    # Read once, just after the build. The programs stay those of this commit if HEAD moves on.
    head = git("describe", "--always", "--dirty", "--exclude=*")

    def version(commit: str) -> str:
        manifest = tomllib.loads(git("show", f"{commit}:Cargo.toml"))
        return str(manifest["workspace"]["package"]["version"])

    def is_in_release(commit: str) -> bool:
        names = git("rev-list", f"{previous}..{head}").split()
        found = [name for name in names if name.startswith(commit)] if commit else []
        return len(found) == 1 and version(found[0]) == version(head)

    def changed(commit: str, paths: tuple[str, ...]) -> list[str]:
        return git("diff", "--name-only", "--no-renames", commit, head, "--", *paths).splitlines()

    return History(head, cache(is_in_release), changed)


def file_digest(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def select(parts: Sequence[Part], names: list[str]) -> list[Part]:
    if names == ["none"]:
        return []
    known = {part.name: part for part in parts}
    if unknown := [name for name in names if name not in known]:
        raise ValueError(f"no part is called {', '.join(unknown)}; there are: {' '.join(known)}")
    return [known[name] for name in names or known]


def require_shipped(directory: Path) -> None:
    """Keeps the table from calling another build's programs `shipped`."""
    for name in PROGRAMS:
        if not (directory / name).is_file():
            raise ValueError(f"{directory / name} is missing: run `make static`")
        if b"INTERP" in subprocess.check_output(["readelf", "--program-headers", directory / name]):
            raise ValueError(f"{directory / name} is not static: FROM takes `make static`'s output")


def execute(part: Part, environment: dict[str, str], log: Path) -> str:
    with log.open("w") as output:
        child = subprocess.Popen(
            ["bash", "-xc", part.command],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        if status := child.wait(part.timeout_seconds):
            return f"FAILED: exit status {status}"
    except subprocess.TimeoutExpired:
        return "FAILED: timed out"
    finally:
        if child.poll() is None:
            interrupt(child, environment)
    printed = log.read_bytes()
    for text in part.must_print:
        if text.encode() not in printed:
            return f"FAILED: did not print '{text.strip()}'"
    return PASSED


def interrupt(child: subprocess.Popen[bytes], environment: dict[str, str]) -> None:
    """Most suites remove their servers on Ctrl-C. `harness faults` leaves its cluster running."""
    for number in (signal.SIGINT, signal.SIGKILL):
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(child.pid, number)
            child.wait(CLEANUP_SECONDS)
    subprocess.run([ROOT / "deploy/cluster.sh", "down"], env=environment, check=False)


@dataclass
class Check:
    builds: dict[str, Path]
    state_file: Path
    work: Path
    port_base: int
    history: History
    # The make target, which the summary names.
    target: str = "release-check"

    def checksum(self, part: Part, digest_of: Callable[[Path], bytes] = file_digest) -> str:
        # `cargo install` builds its own programs, from the same source as the shipped ones.
        build = "shipped" if part.build == "release" else part.build
        names = (*PROGRAMS, "sim", "sim-shells") if build == "chaos" else PROGRAMS
        files = [self.builds[build] / name for name in names]
        if build == "arm64":
            # The two exchange their data.
            files += [self.builds["shipped"] / name for name in PROGRAMS]
        if part.sources:
            listed = git("ls-files", "--cached", "--others", "--exclude-standard", *part.sources)
            files += [ROOT / name for name in sorted(listed.splitlines())]
        digest = hashlib.sha256()
        for path in files:
            digest.update(digest_of(path.resolve()))
        return digest.hexdigest()[:16]

    def standing(
        self, part: Part, digest_of: Callable[[Path], bytes] = file_digest
    ) -> tuple[Record, int]:
        try:
            checksum = self.checksum(part, digest_of)
        except FileNotFoundError as error:
            return Record(part.name, "", f"{state.NOT_RUN}: {error.filename} is missing"), 0
        return state.latest(state.load(self.state_file), part.name, checksum)

    def decide(self, part: Part, checksum: str) -> Record | str:
        return keeping.decide(part, checksum, state.load(self.state_file), self.history)

    def keep(self, parts: Sequence[Part]) -> None:
        """Lets the parts' older passes stand for these programs. One refusal keeps none."""
        kept, refusals = [], []
        digest_of = cache(file_digest)
        for part in parts:
            record, _ = self.standing(part, digest_of)
            if record.is_success:
                continue
            decision = self.decide(part, record.checksum)
            if isinstance(decision, str):
                refusals.append(f"\n  {part.name}: {decision}")
            else:
                kept.append(decision)
        if refusals:
            raise ValueError(f"nothing was kept, because KEEP cannot name:{''.join(refusals)}")
        for record in kept:
            state.append(self.state_file, record)

    @contextmanager
    def slot(self) -> Iterator[int]:
        """Reserves a number that no other running check has."""
        self.work.mkdir(parents=True, exist_ok=True)
        for number in range(SLOTS):
            with (self.work / f"slot-{number}.lock").open("w") as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    continue
                yield number
                return
        raise ValueError(f"{SLOTS} checks are already running in {self.work}")

    def environment(self, slot: int, out: Path) -> dict[str, str]:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if name not in CLEARED and not name.startswith("KUORUM_")
        }
        # Suites keep their clusters beside the installed clients, so slots cannot share those.
        clients = ROOT / inherited.get("CONFORMANCE_DIR", ".conformance")
        paths = {build.upper(): directory for build, directory in self.builds.items()} | {
            "OUT": out,
            "CLUSTER_DIR": out / "cluster",
            "CHAOS_DIR": out / "chaos",
            "PARITY_DIR": out / "parity",
            "BENCH_DIR": out / "bench",
            "CONFORMANCE_DIR": clients / f"slot-{slot}" if slot else clients,
        }
        ports = dict.fromkeys(
            ("PORT_BASE", "CHAOS_PORT_BASE", "CONFORMANCE_PORT_BASE", "PARITY_PORT"),
            str(self.port_base + slot * PORTS_PER_SLOT),
        )
        return inherited | ports | {name: str(path) for name, path in paths.items()}

    def run(self, parts: Sequence[Part], repeats_kept: bool = False) -> None:
        with self.slot() as slot:
            for part in parts:
                print(f"{time.strftime('%T')} {part.name}, on {part.build}", flush=True)
                with (self.work / f"{part.lock or part.name}.lock").open("w") as lock:
                    # The holder's own timeout bounds this wait.
                    fcntl.flock(lock, fcntl.LOCK_EX)
                    print(f"  {self.run_part(part, slot, repeats_kept)}", flush=True)

    def run_part(self, part: Part, slot: int, repeats_kept: bool) -> str:
        before, _ = self.standing(part)
        if before.result == PASSED:
            return "passed earlier"
        if not before.checksum or (before.result == KEPT and not repeats_kept):
            return before.result
        commit = self.history.head
        state.append(self.state_file, Record(part.name, before.checksum, UNFINISHED, commit))
        out = Path(tempfile.mkdtemp(prefix=f"{part.name}.", dir=self.work))
        print(f"  {out / 'log'}", flush=True)
        start = time.monotonic()
        result = execute(part, self.environment(slot, out), out / "log")
        seconds = round(time.monotonic() - start)
        if self.standing(part)[0].checksum != before.checksum:
            result = "FAILED: what it tests changed meanwhile"
        state.append(self.state_file, Record(part.name, before.checksum, result, commit, seconds))
        return result

    def report(self, parts: Sequence[Part]) -> bool:
        """Prints the table in Markdown, and returns whether every part has passed."""
        rows = [["Part", "Build", "Checksum", "Commit", "Runs", "Minutes", "Result"], ["---"] * 7]
        remaining, older = [], 0
        may_be_kept: dict[str, list[str]] = {}
        # Most rows share their programs, which are too large to read again for each.
        digest_of = cache(file_digest)
        for part in parts:
            record, runs = self.standing(part, digest_of)
            effort = [str(runs), f"{record.seconds / 60:.0f}"]
            tested, result = record.older_checksum or record.checksum, record.result
            if result == KEPT:
                result += f", kept at {record.kept_at}"
                older += 1
            rows += [[part.name, part.build, tested, record.commit, *effort, result]]
            if not record.is_success:
                remaining.append(part.name)
                if isinstance(decision := self.decide(part, record.checksum), Record):
                    may_be_kept.setdefault(decision.commit, []).append(part.name)
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for row in rows:
            print(f"| {' | '.join(map(str.ljust, row, widths, strict=True))} |")
        passed = f"{len(parts) - len(remaining)} of {len(parts)} parts have passed"
        print(f"\n{self.target}: {passed}{f', {older} of them on older programs' if older else ''}")
        if remaining:
            print(f'{self.target}: FAILED; still to pass: PARTS="{" ".join(remaining)}"')
        for commit, names in may_be_kept.items():
            change = f"git diff {commit} {self.history.head}"
            print(f'{self.target}: unless they cover `{change}`: KEEP="{" ".join(names)}"')
        return not remaining


def main() -> None:
    builds = ("shipped", "chaos", "arm64")
    parser = argparse.ArgumentParser(description=__doc__)
    for option in (*builds, "state", "work"):
        parser.add_argument(f"--{option}", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--port-base", type=int, required=True)
    parser.add_argument("--previous", required=True, help="the commit of the last release")
    parser.add_argument("--early", action="store_true", help="only the parts of the precheck")
    parser.add_argument("--keep", default="", help="the parts whose older passes stand")
    parser.add_argument("parts", nargs="*", help="all by default; `none` only prints the table")
    options = parser.parse_args()
    directories = {build: getattr(options, build) for build in builds}
    parts = [part for part in PARTS if part.is_early or not options.early]
    target = "release-precheck" if options.early else "release-check"
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    try:
        history = read_history(options.previous)
        check = Check(directories, options.state, options.work, options.port_base, history, target)
        chosen = select(parts, options.parts)
        if not options.early:
            require_shipped(options.shipped)
        if names := options.keep.split():
            check.keep(select(parts, names))
        with suppress(KeyboardInterrupt):
            check.run(chosen, repeats_kept=bool(options.parts))
        sys.exit(0 if check.report(parts) else 1)
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"{target}: {error}")


if __name__ == "__main__":
    main()
