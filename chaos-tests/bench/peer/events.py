"""Fencings, and changes of leaders and of the active controller, from the admin API."""

import contextlib
import http.client
import json

from program import Failure
from waiting import wait_for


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
        types = "broker_fenced,leader_changed,controller_changed"
        path = f"/api/v1/events?type={types}&after={self.after}"

        def page():
            admin = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
            with contextlib.closing(admin):
                admin.request("GET", path)
                response = admin.getresponse()
                if response.status != 200:
                    raise http.client.HTTPException(f"status {response.status}")
                return json.load(response)["items"]

        # During an election there is no answer.
        return wait_for("the admin API's events", page, until=lambda _: True, timeout=120,
                        interval=0.5, tolerate=(OSError, http.client.HTTPException), failure=Failure)
