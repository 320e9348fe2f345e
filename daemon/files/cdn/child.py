"""The child process that sends cache purge requests to CDNs.

Its argument is the descriptor of a pipe that closes when the daemon ends. It exchanges JSON lines with the daemon:

    daemon   {"attempt": NUMBER, "url": URL, "cloudflare": CLOUDFLARE or null, "paths": [PATH]}
             {"stop": true}
    process  {"attempt": NUMBER, "delivery": DELIVERY}
"""

from __future__ import annotations

import json
import os
import sys
import threading
from dataclasses import asdict

from daemon.files.cdn import senders
from daemon.monitoring.export.child import prepare_process
from daemon.monitoring.export.lanes import describe_bug
from daemon.monitoring.export.sinks.base import Delivery
from daemon.monitoring.export.wire import Message, to_line

_WRITING = threading.Lock()


def _attempt(message: Message) -> None:
    paths = message["paths"]
    try:
        if cloudflare := message["cloudflare"]:
            delivery = senders.purge_at_cloudflare(message["url"], paths, **cloudflare)
        else:
            delivery = senders.purge_by_method(message["url"], paths)
    except Exception as error:
        delivery = Delivery(rejected=len(paths), error=describe_bug(error))
    with _WRITING:
        sys.stdout.buffer.write(to_line({"attempt": message["attempt"], "delivery": asdict(delivery)}))
        sys.stdout.buffer.flush()


def main() -> None:
    prepare_process()
    for line in sys.stdin.buffer:
        message = json.loads(line)
        if "stop" in message:
            break
        if "attempt" in message:
            threading.Thread(target=_attempt, args=(message,), daemon=True).start()
    os._exit(0)  # a thread may be waiting for a CDN


if __name__ == "__main__":
    main()
