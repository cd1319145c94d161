"""Finds the differences between two servers' results, and those that `intended.md` lists."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import codec
from codec import Message
from step import Step

ABSENT = "absent"
# The fields that say whether a request took effect.
OUTCOMES = ("Failure", "Connection", "ErrorCode", "StateAfterwards")
# The sequence can go on after the outcomes of these have differed: both servers are in one state.
READ_ONLY = re.compile(
    "Describe.*|List.*|.*Describe|(Offset)?Fetch|Find.*|OffsetFor.*|Metadata|Sasl.*|.*Summary"
)
DRY_RUN = (("validateOnly", True), ("ValidateOnly", True), ("VerifyOnly", True))


@dataclass(frozen=True)
class Difference:
    index: int
    api: str
    path: str
    kafka: str
    kuorum: str

    @property
    def kind(self) -> str:
        """Equal for differences that probably have one cause."""
        values = f": {self.kafka} / {self.kuorum}" if self.is_outcome else ""
        return self.api + " " + re.sub(r"\[.*?]", "[]", self.path) + values

    @property
    def is_outcome(self) -> bool:
        return self.path.endswith(OUTCOMES)

    def __str__(self) -> str:
        return f"{self.api} {self.path}: Kafka {self.kafka:.300}, Kuorum {self.kuorum:.300}"


@dataclass(frozen=True)
class Intended:
    """A row of the table. Each cell holds alternatives in backticks, in which `*` is any text."""

    api: str
    request: str
    path: str
    kafka: str
    kuorum: str
    reason: str

    def covers(self, step: Step, difference: Difference) -> bool:
        request = step.body | {"version": step.version}
        fields = (f"{name}={_show(value)}" for name, value in codec.leaves(request))
        return (
            _matches(self.api, step.api)
            and _matches(self.path, difference.path)
            and _matches(self.kafka, difference.kafka)
            and _matches(self.kuorum, difference.kuorum)
            and (not self.request or any(_matches(self.request, field) for field in fields))
        )


def _matches(cell: str, text: str) -> bool:
    return _pattern(cell).fullmatch(text) is not None


@cache
def _pattern(cell: str) -> re.Pattern[str]:
    alternatives = re.findall("`(.*?)`", cell)
    return re.compile("|".join(re.escape(text).replace(r"\*", ".*") for text in alternatives))


@cache
def intended() -> list[Intended]:
    lines = Path(__file__).with_name("intended.md").read_text().splitlines()
    return [Intended(*(cell.strip() for cell in line.split("|")[1:-1])) for line in lines[2:]]


def _show(value: Any) -> str:
    return ABSENT if value is ... else json.dumps(value)


def _differing(path: str, kafka: Any, kuorum: Any) -> Iterator[tuple[str, str, str]]:
    if kafka == kuorum:
        return
    if not (isinstance(kafka, dict) and isinstance(kuorum, dict)):
        yield path, _show(kafka), _show(kuorum)
        return
    names = [n for n in kafka | kuorum if kafka.get(n, ...) != kuorum.get(n, ...)]
    outcome = [n for n in OUTCOMES if n in names]
    for name in outcome[:1] or names:
        member = path + name if name.startswith("[") or not path else f"{path}.{name}"
        yield from _differing(member, kafka.get(name, ...), kuorum.get(name, ...))


@dataclass
class Comparison:
    unlisted: list[Difference]
    used: set[Intended]
    # How many steps were compared before the servers' states diverged.
    steps: int = 0


def compare(steps: list[Step], kafka: list[Message], kuorum: list[Message]) -> Comparison:
    comparison = Comparison([], set())
    for index, (step, expected, actual) in enumerate(zip(steps, kafka, kuorum, strict=False)):
        comparison.steps += 1
        differences = [Difference(index, step.api, *d) for d in _differing("", expected, actual)]
        if "Failure" in expected and not differences:
            differences = [Difference(index, step.api, "Failure", *[expected["Failure"]] * 2)]
        # When the outcomes differ, so does everything beside them.
        for difference in [d for d in differences if d.is_outcome] or differences:
            row = next((row for row in intended() if row.covers(step, difference)), None)
            if row:
                comparison.used.add(row)
            else:
                comparison.unlisted.append(difference)
        if any(_diverges(step, difference) for difference in differences):
            break
    return comparison


def _diverges(step: Step, difference: Difference) -> bool:
    """Whether one server may have carried out a change that the other has refused."""
    if READ_ONLY.fullmatch(step.api) or any(leaf in DRY_RUN for leaf in codec.leaves(step.body)):
        return False
    if "AcquiredRecords" in difference.path:
        return True
    both_refused = difference.path.endswith("ErrorCode") and "0" not in (
        difference.kafka,
        difference.kuorum,
    )
    # Kafka closes the connection instead of refusing an ACL of an unknown kind.
    is_unparsed = step.api.endswith("Acls") and difference.path == "Connection"
    return difference.is_outcome and not both_refused and not is_unparsed
