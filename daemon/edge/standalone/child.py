"""The child process that downloads objects from a standalone node's bucket. It never gets the node's key.

It uses the messages of `daemon.base.child_job`:

    daemon   {"location": VARIABLE, "request_s": SECONDS}
             {"names": [HEX, ...]}                      for each request
    child    {"bytes": LENGTH} | {"missing": true}      for each name, in order
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

from daemon.base.child_job import messages, run_job, send, send_bytes
from daemon.edge.standalone.location import Location, decode_location

if TYPE_CHECKING:
    from storage.backends.read_only import Reader

AT_ONCE = 4


def download(reader: Reader, location: Location, names: list[str]) -> Iterator[bytes | None]:
    """Yield the objects in order, while the next few are being downloaded."""
    with ThreadPoolExecutor(AT_ONCE) as pool:
        pending: deque[Future[bytes | None]] = deque()
        for name in names:
            pending.append(pool.submit(reader.get, location.key_of(bytes.fromhex(name))))
            if len(pending) == AT_ONCE:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()


def run(job: dict[str, Any]) -> dict[str, Any]:
    location = decode_location(job["location"])
    reader = location.open(job["request_s"])
    for request in messages():
        for content in download(reader, location, request["names"]):
            if content is None:
                send(missing=True)
            else:
                send_bytes(content)
    return {"result": {}}


if __name__ == "__main__":
    run_job(run, "the bucket's reader")
