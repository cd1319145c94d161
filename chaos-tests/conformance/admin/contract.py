"""The admin API against its own description: schemathesis asks for all that it describes, and for what it does not.

It is asked of a controller that is not active, so that answers are passed on. Topics are made and deleted and settings
changed: this is for a cluster that nobody needs. The seed makes a failure come again.
"""

import json
import os
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
EXAMPLES = os.environ.get("EXAMPLES", "5")

controllers = os.environ["KUORUM_ADMIN"].split(",")
with urllib.request.urlopen(f"{controllers[0]}/api/v1/quorum", timeout=30) as answer:
    leader = json.load(answer)["leader"]
# They stand in the order of their ids, which begin with 1.
follower = controllers[leader % len(controllers)]

with tempfile.TemporaryDirectory() as folder:
    report = Path(folder) / "report.json"
    command = [
        Path(sys.executable).with_name("schemathesis"),
        *["run", f"{follower}/api/v1/openapi.json", "--phases", "coverage,fuzzing"],
        *["--seed", os.environ.get("SEED", "1"), "--max-examples", EXAMPLES, "--generation-database", "none"],
        # Generated requests would remove the voters, or make a mirror connect to an invented address.
        # This must be one expression: Schemathesis excludes only what matches all of its regex options.
        *["--exclude-name-regex", "/quorum/voters|/mirror-checks|^POST .*/mirrors$|^PATCH .*/mirrors/"],
        # checks.py says what of it can be demanded.
        *["--exclude-checks", "positive_data_acceptance", "--warnings", "off"],
        *["--request-timeout", "35", "--no-color", "--report", "json", "--report-json-path", report],
    ]
    environment = os.environ | {"SCHEMATHESIS_HOOKS": "checks", "PYTHONPATH": str(HERE)}
    ended = subprocess.run(command, cwd=folder, env=environment, check=False)
    found = json.loads(report.read_text())

broken = {operation for failure in found["failures"] for operation in failure["operations"]}
failed = max(len(broken), int(ended.returncode != 0))
print(f"{found['operations']['tested'] - len(broken)} passed, {failed} failed")
sys.exit(ended.returncode)
