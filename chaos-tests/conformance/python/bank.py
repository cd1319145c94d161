"""The handler for the worker of docs/ordering.md in the scenario `failing-workers`.

The harness plays the database on port BANK_PORT. It gets `key offset amount`, and may take long to
reply. See chaos-tests/src/chaos/bank.rs.
"""

import os
import socket
from typing import Any


def book(record: Any) -> None:
    line = f"{record.key().decode()} {record.offset()} {int(record.value())}\n"
    with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"]))) as connection:
        connection.sendall(line.encode())
        reply = connection.makefile().readline().strip()
    if reply == "crash":
        raise RuntimeError("a bug in the handler")
    if reply != "booked":
        raise ConnectionError("the database is away")
