"""Chooses a free loopback port for an app.

The port is below the kernel's ephemeral range (32768 and up by default), so no outgoing connection can take it before
the app binds it. Each start gets a new port, so half-closed connections of the previous process cannot block the bind.
"""

from __future__ import annotations

import errno
import random
import socket
from collections.abc import Container

from mesh.errors import ExhaustedError

PORT_FIRST, PORT_LAST = 20_000, 32_000
TRIES_MAX = 200


def free_port(rng: random.Random, given: Container[int] = ()) -> int:
    """A port that nobody listened on a moment ago.

    Args:
        given: To others, who may have yet to open theirs: whoever did so first would be taken for both.
    """
    for _ in range(TRIES_MAX):
        port = rng.randint(PORT_FIRST, PORT_LAST)
        if port in given:
            continue
        with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError as error:
                if error.errno in (errno.EADDRINUSE, errno.EACCES):
                    continue
                raise
        return port
    raise ExhaustedError(
        f"no free port found after {TRIES_MAX} attempts", why=f"apps use ports {PORT_FIRST} to {PORT_LAST}"
    )
