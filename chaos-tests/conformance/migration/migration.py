"""A move from a running Apache Kafka to Kuorum through mirrors. PARTS chooses some of the parts."""

import os
import signal
import subprocess
import sys
from functools import partial

import back
import errors
import oldest
import outage
import records
import streams
import teams
from check import check, end
from kuorum import assert_never_shown
from source import PASSWORD, Kafka

# The outage ends the source, so it comes last.
PARTS = {
    "records": records.run,
    "streams": streams.run,
    "errors": errors.run,
    "back": back.run,
    "outage": outage.run,
}
# These parts follow the guide, each from its own Kafka to its own secured cluster.
RELEASES = ("2.8", "3.9", "4.4")
NAMES = (*PARTS, "2.3", *RELEASES)


def main() -> None:
    chosen = os.environ.get("PARTS", "").split() or NAMES
    if unknown := set(chosen) - set(NAMES):
        sys.exit(f"no part is called {', '.join(sorted(unknown))}: there are {', '.join(NAMES)}")
    # Kafka runs in sessions of its own, so it has to be stopped from here.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("interrupted"))
    if parts := [name for name in PARTS if name in chosen]:
        with Kafka() as kafka:
            for name in parts:
                check(f"part `{name}` ran to its end")(partial(PARTS[name], kafka))
        check("no answer or log has the source's password")(partial(assert_never_shown, PASSWORD))
    if "2.3" in chosen:
        check("records and offsets move from Kafka 2.3")(oldest.run)
    subprocess.run([os.environ["CLUSTER"], "clean"], stdout=subprocess.DEVNULL, check=True)
    for version in (version for version in RELEASES if version in chosen):
        check(f"the guide moves every team from Kafka {version}")(partial(teams.run, version))
    end()


if __name__ == "__main__":
    main()
