"""The child process that downloads objects from a standalone node's bucket. It never gets the node's key.

The daemon sends lines of JSON: first `{"location": VARIABLE}`, and then `{"names": [HEX, ...]}` for each request. The
child answers each name, in order, with one frame. A frame that reports a failure is the last of its request.
"""

from __future__ import annotations

import json
import os
import resource
import struct
import sys
from collections import deque
from collections.abc import Iterator
from typing import TYPE_CHECKING

from daemon.edge.standalone.location import Location, decode_location
from mesh.errors import FreecloudError

if TYPE_CHECKING:
    from storage.backends.read_only import Reader

HEAD = struct.Struct(">BI")
"""The status, and the length of the body."""

FOUND, MISSING, FAILED = range(3)
"""The body of `FAILED` is the error's text."""

AT_ONCE = 4
REQUEST_S = 30.0


def download(reader: Reader, location: Location, names: list[str]) -> Iterator[bytes | None]:
    """Yield the objects in order, while the next few are being downloaded."""
    from concurrent.futures import Future, ThreadPoolExecutor

    with ThreadPoolExecutor(AT_ONCE) as pool:
        pending: deque[Future[bytes | None]] = deque()
        for name in names:
            pending.append(pool.submit(reader.get, location.key_of(bytes.fromhex(name))))
            if len(pending) == AT_ONCE:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()


def _write(status: int, body: bytes) -> None:
    sys.stdout.buffer.write(HEAD.pack(status, len(body)))
    sys.stdout.buffer.write(body)
    sys.stdout.buffer.flush()


def main() -> None:
    from query.channel.lifeline import die_with

    die_with(int(sys.argv[1]))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    try:
        location = decode_location(json.loads(sys.stdin.readline())["location"])
        reader = location.open(REQUEST_S)
        for line in sys.stdin:
            for content in download(reader, location, json.loads(line)["names"]):
                _write(MISSING if content is None else FOUND, content or b"")
    except FreecloudError as error:
        _write(FAILED, (error.why or error.what).encode())
    os._exit(0)  # a thread watches the daemon


if __name__ == "__main__":
    main()
