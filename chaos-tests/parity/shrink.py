"""Reduces a sequence to the steps that a difference needs."""

from collections.abc import Callable

from step import Step


def shrink(steps: list[Step], still_differs: Callable[[list[Step]], bool]) -> list[Step]:
    """Removes ever smaller runs of steps until no single step can go. The last step stays."""
    *setup, last = steps
    size = max(1, len(setup))
    while True:
        before = len(setup)
        for end in range(len(setup), 0, -size):
            candidate = setup[: max(0, end - size)] + setup[end:]
            if still_differs([*candidate, last]):
                setup = candidate
        if size == 1 and len(setup) == before:
            return [*setup, last]
        size = max(1, min(size, len(setup)) // 2)
