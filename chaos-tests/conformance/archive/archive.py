"""The archive against a real S3 server. PARTS="clients objects" runs only those parts."""

import os
import sys

import clients
import cluster
import failures
import mistakes
import restores
from bucket import open_bucket
from check import check, end, equal

PARTS = {
    "clients": clients.run,
    "outages": failures.outages,
    "settings": failures.settings,
    "objects": failures.objects,
    "mistakes": mistakes.run,
    "restores": restores.run,
}


def main() -> None:
    chosen = os.environ.get("PARTS", "").split() or list(PARTS)
    if unknown := set(chosen) - set(PARTS):
        sys.exit(f"no part is called {', '.join(sorted(unknown))}; there are {', '.join(PARTS)}")
    with open_bucket() as bucket:
        for part in chosen:
            bucket.settings["archive.url"] = f"s3://kuorum/{part}"
            cluster.recreate(bucket.settings)
            PARTS[part](bucket)
            check("no answer or log has a key")(lambda: cluster.assert_never_shown(bucket.keys))
        check("every upload has a checksum")(lambda: equal(bucket.unchecked_uploads, [], "uploads"))
    end()


if __name__ == "__main__":
    main()
