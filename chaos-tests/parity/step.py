"""A step of a sequence: one request, written so that it can be sent to either server."""

import json
from dataclasses import dataclass

from codec import Message


@dataclass(frozen=True)
class Step:
    """A request whose body is JSON with placeholders, which `State.resolve` describes.

    Steps never refer to each other, so any subsequence is a valid sequence.
    """

    api: str
    version: int
    body: Message
    # The client that sends the request and remembers the ids and epochs in the response.
    actor: str = ""
    # A procedure in `procedures.py` that sends the request, if not the API's usual one.
    procedure: str = ""
    # Who has logged in on the connection that sends it, if not the super user.
    user: str = ""

    def __str__(self) -> str:
        actor = f"{self.actor}: " if self.actor else ""
        procedure = f" ({self.procedure})" if self.procedure else ""
        user = f"as {self.user}: " if self.user else ""
        return f"{user}{actor}{self.api} v{self.version}{procedure} {json.dumps(self.body)}"
