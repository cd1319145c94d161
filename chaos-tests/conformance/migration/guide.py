"""Runs the code blocks of docs/migrating-from-kafka.md, with only addresses and paths replaced."""

import os
import re
import subprocess
import textwrap
import time
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs/migrating-from-kafka.md"
HEADING_OR_BLOCK = re.compile(r"^#+ (?:\d+\. )?([^\n]+)|^ *```\w*\n(.*?)^ *```", re.M | re.S)
BLOCK_TIMEOUT = 420


class Guide:
    """A block is known by its heading and its number under that heading, from 1."""

    def __init__(
        self, directory: Path, places: dict[str, str], variables: dict[str, str], path: Path = PAGE
    ) -> None:
        self.directory, self.variables = directory, variables
        self.blocks: dict[tuple[str, int], str] = {}
        page = path.read_text()
        for example, actual in places.items():
            assert example in page, f"the guide no longer names {example}"
            page = page.replace(example, actual)
        heading, number = "", 0
        for title, block in HEADING_OR_BLOCK.findall(page):
            heading, number = (title, 0) if title else (heading, number + 1)
            if block:
                self.blocks[heading, number] = textwrap.dedent(block)
        self.unused = set(self.blocks)

    def text(self, heading: str, number: int = 1) -> str:
        self.unused.discard((heading, number))
        return self.blocks[heading, number]

    def run(self, heading: str, number: int = 1) -> str:
        return self.shell(self.text(heading, number))

    def shell(self, script: str, status: int | None = 0) -> str:
        """Returns the output. `status=None` accepts any exit status."""
        done = subprocess.run(
            ["timeout", str(BLOCK_TIMEOUT), "bash", "-euo", "pipefail", "-c", script],
            cwd=self.directory,
            env=os.environ | self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        said = f"$ {script.strip()}\n{done.stdout}[exit {done.returncode}, {time.strftime('%X')}]\n"
        with (self.directory / "transcript.txt").open("a") as transcript:
            print(said, file=transcript)
        assert status in (None, done.returncode), said
        return done.stdout
