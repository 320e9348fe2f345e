"""Polls sleeping nodes' logs at their hosting providers, in a child process, and wakes those that log a request.

The first poll only notes the time of the newest line. Later ones look for `WAKE_LINE` after that time. A container
repeats the line while it waits, so none is missed, and no time of ours is ever compared with one of the provider's.
"""

from __future__ import annotations

import json
import queue
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, NoReturn

from daemon.client import Client, segment
from daemon.edge.sleep import WAKE_LINE
from daemon.providers.login_refresh import TokenSource, read_login
from daemon.providers.vault import PATH, open_as_keeper
from mesh.backoff import delay_s
from mesh.errors import FreecloudError, UnavailableError
from scheduler.providers.adapter import LogLine, NodeHost, Service
from scheduler.providers.catalog import open_adapter

POLL_S = 10.0
SPACING_S = 2.5
"""Between polls for different nodes. Render allows 30 log requests a minute."""

BACKOFF_S_MAX, OFFLINE_S_MAX = 600.0, 60.0
LOOK_BACK_MS = 24 * 3600 * 1000
"""For the first poll. It only has to exceed the difference between the clocks."""

Node = dict[str, Any]
"""Has `id`, `name`, `provider`, `workspace`, `service_id`, `service_name`, `url` and the vault entry's `revision`."""


class Watch:
    """Polls one sleeping node's log at its hosting provider for a wake-up request, and backs off after errors."""

    def __init__(self, node: Node, now_ms: int) -> None:
        self.node = node
        self.since_ms = now_ms - LOOK_BACK_MS
        self.due_s = 0.0
        self.trouble: str | None = None  # "" after a poll that worked
        self._has_polled = False
        self._backoff_s = POLL_S

    def poll(self, logs: Callable[[Node, int], Sequence[LogLine]], wake: Callable[[Node], object]) -> float:
        """Poll once, and return the pause before the next poll."""
        try:
            lines = [line for line in logs(self.node, self.since_ms) if line.at_ms > self.since_ms]
            if self._has_polled and any(WAKE_LINE in line.text for line in lines):
                wake(self.node)
        except FreecloudError as error:
            self.trouble = str(error)
            limit_s = OFFLINE_S_MAX if isinstance(error, UnavailableError) else BACKOFF_S_MAX
            self._backoff_s = delay_s(self._backoff_s, 1, limit_s)
        else:
            self.since_ms = max([self.since_ms, *(line.at_ms for line in lines)])
            self._has_polled, self.trouble, self._backoff_s = True, "", POLL_S
        return self._backoff_s


class _LocalClient(Client):
    """An API client that reads the credential vault from the local node's possibly stale copy.

    A consistent read needs a quorum, which may depend on the very node that is to be woken.
    """

    def get(self, path: str, **query: object) -> Any:
        return super().get(path, **({**query, "stale": 1} if path == PATH else query))


def watch(socket: Path, node_key: bytes, lists: Iterable[str], send: Callable[..., None]) -> NoReturn:
    """Poll for the nodes of the latest list until this process is killed."""
    client, watches = _LocalClient(socket), list[Watch]()
    updates: queue.Queue[str] = queue.Queue(maxsize=16)

    def read_lists() -> None:
        for line in lists:
            updates.put(line)

    def logs(node: Node, since_ms: int) -> Sequence[LogLine]:
        vault = open_as_keeper(client, node_key)
        token = TokenSource(vault, read_login(vault, node["provider"]).credential)
        host = open_adapter(node["provider"], token, node["workspace"])
        assert isinstance(host, NodeHost), "only such a provider has services"
        return host.logs(Service(node["service_id"], node["service_name"], node["url"]), since_ms)

    threading.Thread(target=read_lists, daemon=True).start()
    while True:
        first = min(watches, key=lambda each: each.due_s, default=None)
        try:
            update = updates.get(timeout=max(0.0, first.due_s - time.monotonic()) if first else None)
        except queue.Empty:
            assert first is not None
            before = first.trouble
            pause_s = first.poll(logs, lambda node: client.post(f"/v1/nodes/{segment(node['id'])}/wake"))
            first.due_s = time.monotonic() + max(pause_s, SPACING_S * len(watches))
            if first.trouble != before:
                send(node=first.node["name"], trouble=first.trouble)
        else:
            watches = [
                next((each for each in watches if each.node == node), None) or Watch(node, int(time.time() * 1000))
                for node in json.loads(update)["nodes"]
            ]
