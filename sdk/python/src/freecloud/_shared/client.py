# Generated from daemon/client.py by `make docs`. Do not edit.
"""The API client. It connects to the local daemon's unix socket, or to a remote node over TLS.

It uses plain `http.client` and imports nothing of the daemon, so that a command starts quickly.
A remote node is authenticated by the pin that its API token carries, never by a name or an authority.
"""

from __future__ import annotations

ANSWER_BYTES_MAX = 64 * 1024 * 1024
LINE_BYTES_MAX = 128 * 1024 * 1024  # the largest row of a table, if JSON takes six bytes for each of its own
DEFAULT_PORT = 6780
LOOPBACK = ("127.0.0.1", "localhost", "::1")
