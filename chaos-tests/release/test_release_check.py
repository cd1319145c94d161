"""Tests of release_check.py, with shell commands in place of the suites."""

import io
import os
import shutil
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import state
from parts import MAKE, PARTS, Part
from release_check import PROGRAMS, ROOT, Check, git, require_shipped, select

ON_SHIPPED = Part("first", "shipped", "true")
ON_CHAOS = Part("second", "chaos", "true")
BOTH = [ON_SHIPPED, ON_CHAOS]


class ReleaseCheck(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(TemporaryDirectory()))
        self.output = self.enterContext(redirect_stdout(io.StringIO()))
        builds = {build: self.home / build for build in ("shipped", "chaos", "arm64")}
        for directory in builds.values():
            directory.mkdir()
            for name in (*PROGRAMS, "sim", "sim-shells"):
                (directory / name).write_text(name)
        self.check = Check(builds, self.home / "state", self.home / "work", 28500)

    def standing(self, part: Part) -> tuple[str, int]:
        record, runs = self.check.standing(part)
        return record.result, runs

    def test_it_fails_until_every_part_has_run_and_repeats_none(self) -> None:
        self.check.run([ON_SHIPPED])
        self.assertFalse(self.check.report(BOTH))
        self.assertRegex(self.output.getvalue(), r"\| second +\| chaos .* NOT RUN")
        self.check.run(BOTH)
        self.assertTrue(self.check.report(BOTH))
        self.assertEqual(self.standing(ON_SHIPPED), ("passed", 1))

    def test_a_changed_program_voids_the_results_of_its_build(self) -> None:
        self.check.run(BOTH)
        (self.home / "shipped/kuorum-server").write_text("rebuilt")
        self.assertEqual(list(map(self.standing, BOTH)), [("NOT RUN", 0), ("passed", 1)])

    def test_a_changed_source_voids_the_result(self) -> None:
        part = Part("chart", "shipped", "true", ("chart",))
        with patch("release_check.ROOT", self.home), patch("release_check.git", lambda *_: "chart"):
            (self.home / "chart").write_text("one")
            self.check.run([part])
            self.assertEqual(self.standing(part), ("passed", 1))
            (self.home / "chart").write_text("two")
            self.assertEqual(self.standing(part), ("NOT RUN", 0))

    def test_failures(self) -> None:
        for part, expected in [
            (Part("fails", "shipped", "exit 3"), "exit status 3"),
            (Part("lacks-a-tool", "shipped", "/no/such/tool"), "exit status 127"),
            (Part("skips", "shipped", "true", must_print="all ran"), "did not print"),
            (Part("hangs", "shipped", "sleep 600", timeout_seconds=0.01), "timed out"),
            (Part("rebuilds", "shipped", 'echo >>"$SHIPPED/kuorum"'), "changed meanwhile"),
        ]:
            with self.subTest(part.name), patch("release_check.CLEANUP_SECONDS", 2):
                self.check.run([part])
                self.assertIn(expected, state.load(self.check.state_file)[-1].result)
                self.assertFalse(self.check.report([part]))

    def test_a_missing_build_fails_only_its_own_parts(self) -> None:
        shutil.rmtree(self.home / "shipped")
        self.check.run(BOTH)
        self.assertRegex(self.standing(ON_SHIPPED)[0], "NOT RUN: .* is missing")
        self.assertEqual(self.standing(ON_CHAOS), ("passed", 1))

    def test_interrupted_and_failed_runs_are_repeated_and_counted(self) -> None:
        with patch("release_check.execute", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.check.run, [ON_SHIPPED])
        self.assertEqual(self.standing(ON_SHIPPED), ("UNFINISHED", 1))
        self.check.run([Part("first", "shipped", "false"), ON_SHIPPED])
        self.assertEqual(self.standing(ON_SHIPPED), ("passed", 3))

    def test_two_checks_side_by_side_share_only_their_results(self) -> None:
        # Neither end of the pipe opens before the other, so both parts run at once.
        os.mkfifo(self.home / "chaos/pipe")
        writer = 'echo "$PORT_BASE $CONFORMANCE_DIR" >"$CHAOS/pipe"'
        reader = """read -r port directory <"$CHAOS/pipe"
            [[ $port != "$PORT_BASE" && $directory != "$CONFORMANCE_DIR" ]]"""
        parts = [
            Part("writer", "chaos", writer, timeout_seconds=300),
            Part("reader", "chaos", reader, timeout_seconds=300),
        ]
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(self.check.run, [[part, ON_SHIPPED] for part in parts]))
        self.assertEqual(list(map(self.standing, [*parts, ON_SHIPPED])), [("passed", 1)] * 3)

    def test_the_callers_variables_do_not_narrow_a_suite(self) -> None:
        narrowing = dict.fromkeys(["PARTS", "MAKEFLAGS", "SAMPLE", "KUORUM_BOOTSTRAP"], "set")
        with patch.dict(os.environ, narrowing):
            self.assertFalse(narrowing.keys() & self.check.environment(0, self.home).keys())

    def test_bad_input_is_refused(self) -> None:
        self.assertRaisesRegex(ValueError, "no part is called third", select, BOTH, ["third"])
        self.check.state_file.write_text("notes\n")
        self.assertRaisesRegex(ValueError, "line 1 of", self.check.run, BOTH)
        self.assertEqual(self.check.state_file.read_text(), "notes\n")
        shutil.copy("/bin/bash", self.home / "shipped/kuorum")
        self.assertRaisesRegex(ValueError, "not static", require_shipped, self.home / "shipped")

    def test_the_makefile_gives_each_part_the_build_that_its_row_names(self) -> None:
        environment = self.check.environment(0, self.home)
        for part in (part for part in PARTS if part.command.startswith(MAKE)):
            with self.subTest(part.name):
                command = ["bash", "-c", f"{part.command} --dry-run"]
                recipe = subprocess.check_output(command, cwd=ROOT, env=environment, text=True)
                self.assertNotRegex(recipe, "cargo build|Nothing to be done|is up to date")
                self.assertEqual(
                    environment["SHIPPED"] in recipe, part.build in ("shipped", "arm64")
                )
                for source in part.sources:
                    self.assertTrue(git("ls-files", source), source)
