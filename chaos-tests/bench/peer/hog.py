"""A bad neighbour, for as long as its parent lives: `hog.py cpu|disk PARENT_PID DIRECTORY`."""

import os
import sys
import tempfile

BULK_MIB = 512


def burn(_directory):
    sum(range(1_000_000))


def write(directory):
    chunk = os.urandom(1 << 20)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(BULK_MIB):
            file.write(chunk)
        os.fsync(file)


if __name__ == "__main__":
    kind, parent, where = sys.argv[1:]
    step = {"cpu": burn, "disk": write}[kind]
    while os.getppid() == int(parent):
        step(where)
