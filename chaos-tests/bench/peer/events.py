"""Fencings and changes of the active controller, from the admin API."""

import contextlib
import http.client
import json
import time

from program import Failure


class Events:
    """Those that happen from now on."""

    def __init__(self, cluster):
        self.port, self.after, self.seen = cluster.admin_port, 0, []
        self.catch_up()
        self.seen.clear()

    def of(self, kind):
        return [event for event in self.seen if event["type"] == kind]

    def catch_up(self):
        """Returns the new ones."""
        known = len(self.seen)
        while page := self.next_page():
            self.seen += page
            self.after = page[-1]["id"]
        return self.seen[known:]

    def next_page(self):
        path = f"/api/v1/events?type=broker_fenced,controller_changed&after={self.after}"
        deadline = time.monotonic() + 120
        # During an election there is no answer.
        while time.monotonic() < deadline:
            admin = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
            with contextlib.closing(admin), contextlib.suppress(OSError, http.client.HTTPException):
                admin.request("GET", path)
                response = admin.getresponse()
                if response.status == 200:
                    return json.load(response)["items"]
            time.sleep(0.5)
        raise Failure("the admin API has listed no events for two minutes")
