"""Tests of openssl_advisories.py, on made-up advisories."""

import io
import json
import subprocess
import sys
import unittest
from contextlib import redirect_stdout
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import openssl_advisories
from openssl_advisories import problems


class Advisories(unittest.TestCase):
    def setUp(self) -> None:
        self.database = Path(self.enterContext(TemporaryDirectory()))
        (self.database / "secjson").mkdir()

    def check(self, span: dict[str, str], end: str = "08 Apr 2030") -> str:
        product = {"defaultStatus": "unaffected", "versions": [{"status": "affected"} | span]}
        record = {"containers": {"cna": {"affected": [product]}}}
        (self.database / "secjson/CVE-1.json").write_text(json.dumps(record))
        (self.database / "data.json").write_text(json.dumps({"3.5": {"eol": end}}))
        return "\n".join(problems(self.database, "3.5.9", datetime(2027, 1, 1)))

    def test_ranges(self) -> None:
        for span, expected in [
            ({"version": "3.5.0", "lessThan": "3.5.10"}, "affected by CVE-1"),
            ({"version": "3.5.0", "lessThanOrEqual": "3.5.9"}, "affected by CVE-1"),
            ({"version": "3.5.9"}, "affected by CVE-1"),
            ({"version": "3.5.9", "status": "unknown"}, "affected by CVE-1"),
            ({"version": "3.5.9", "status": "unaffected"}, "^$"),
            ({"version": "3.5.0", "lessThan": "3.5.9"}, "^$"),
            ({"version": "3.6.0", "lessThan": "3.6.2"}, "^$"),
            ({"version": "1.1.1", "lessThan": "1.1.1zk"}, "^$"),
            ({"version": "3.5.0", "lessThan": "3.5.*"}, "cannot read CVE-1.json"),
            ({}, "cannot read CVE-1.json"),
        ]:
            with self.subTest(span):
                self.assertRegex(self.check(span), expected)

    def test_only_a_listed_advisory_is_ignored_and_its_reason_is_printed(self) -> None:
        output = self.enterContext(redirect_stdout(io.StringIO()))
        with patch.dict(openssl_advisories.UNREACHABLE, {"CVE-2": "DTLS is not used"}):
            self.assertEqual(self.check({"version": "3.5.9"}), "affected by CVE-1")
        with patch.dict(openssl_advisories.UNREACHABLE, {"CVE-1": "DTLS is not used"}):
            self.assertEqual(self.check({"version": "3.5.9"}), "")
        self.assertEqual(output.getvalue(), "OpenSSL 3.5.9: CVE-1 is ignored: DTLS is not used\n")

    def test_a_series_out_of_support_fails(self) -> None:
        self.assertIn("support for 3.5 ended", self.check({"version": "3.0.0"}, end="Nov 2026"))

    def test_an_empty_database_fails(self) -> None:
        self.assertTrue(problems(self.database, "3.5.9", datetime(2027, 1, 1)))

    def test_a_failed_fetch_fails(self) -> None:
        command = [sys.executable, openssl_advisories.__file__, str(self.database / "missing")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, r"OpenSSL \d\.\d+\.\d+ was NOT checked: cannot fetch")
