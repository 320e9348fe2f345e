"""The SQL process's copy of the connection URLs of external PostgreSQL servers, which the daemon decrypts and sends."""

from __future__ import annotations

import threading
from collections.abc import Callable

from query.catalog.definitions import Instance
from query.errors import SqlUnavailable

ARRIVAL_S = 5.0
"""An instance can be in the catalog a moment before its URL arrives."""


class InstanceUrls:
    """The decrypted connection URLs of external PostgreSQL servers, keyed by secret name. Any thread may read."""

    def __init__(self) -> None:
        self._urls: dict[str, str] = {}
        self._changed = threading.Condition()
        self.postgres_socket = ""
        """The daemon's socket for connections to the managed server, whose URLs have no address."""
        self.on_removed: Callable[[str], None] = lambda secret: None

    def put(self, secret: str, url: str) -> None:
        """Store a URL, or remove it if `url` is empty."""
        with self._changed:
            if url:
                self._urls[secret] = url
            else:
                self._urls.pop(secret, None)
            self._changed.notify_all()
        if not url:
            self.on_removed(secret)

    def has(self, instance: Instance) -> bool:
        return instance.secret in self._urls

    def get(self, instance: Instance, timeout_s: float = ARRIVAL_S) -> str:
        """Return an instance's URL, and block until it has arrived. Raises 57P03 after the timeout."""
        with self._changed:
            if not self._changed.wait_for(lambda: self.has(instance), timeout_s):
                what = f'this node does not have the URL of attached instance "{instance.name}"'
                raise SqlUnavailable("57P03", what, hint="It may have been detached; see `freecloud db instances`.")
            return self._urls[instance.secret]
