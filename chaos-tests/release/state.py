"""The results of `make release-check`: a file with a line of JSON for each start and each end.

Lines are only appended, so a later success does not hide a failure, and a part that was killed
stays unfinished.
"""

import fcntl
import json
from dataclasses import asdict, dataclass
from pathlib import Path

PASSED = "passed"
UNFINISHED = "UNFINISHED"
NOT_RUN = "NOT RUN"


@dataclass(frozen=True)
class Record:
    part: str
    checksum: str
    result: str
    commit: str = ""
    seconds: int = 0


def append(path: Path, record: Record) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(json.dumps(asdict(record)) + "\n")


def load(path: Path) -> list[Record]:
    if not path.exists():
        return []
    records = []
    with path.open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        for number, line in enumerate(file, 1):
            try:
                records.append(Record(**json.loads(line)))
            except (TypeError, ValueError):
                raise ValueError(f"line {number} of {path} is not a result") from None
    return records


def latest(records: list[Record], part: str, checksum: str) -> tuple[Record, int]:
    """Returns a part's last result with this checksum, and how often it was started."""
    own = [record for record in records if (record.part, record.checksum) == (part, checksum)]
    starts = sum(record.result == UNFINISHED for record in own)
    return own[-1] if own else Record(part, checksum, NOT_RUN), starts
