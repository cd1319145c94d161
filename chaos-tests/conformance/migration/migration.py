"""A move from a running Apache Kafka to Kuorum through mirrors. PARTS chooses some of the parts."""

import os
import signal
import sys
from functools import partial

import errors
import outage
import records
import streams
from check import check, end
from kuorum import assert_never_shown
from source import PASSWORD, Kafka

# The outage ends the source, so it comes last.
PARTS = {"records": records.run, "streams": streams.run, "errors": errors.run, "outage": outage.run}


def main() -> None:
    chosen = os.environ.get("PARTS", "").split() or list(PARTS)
    if unknown := set(chosen) - set(PARTS):
        sys.exit(f"no part is called {', '.join(sorted(unknown))}: there are {', '.join(PARTS)}")
    # Kafka runs in sessions of its own, so it has to be stopped from here.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("interrupted"))
    with Kafka() as kafka:
        for name in (name for name in PARTS if name in chosen):
            check(f"part `{name}` ran to its end")(partial(PARTS[name], kafka))
    check("the source's password is in no answer and no log")(partial(assert_never_shown, PASSWORD))
    end()


if __name__ == "__main__":
    main()
