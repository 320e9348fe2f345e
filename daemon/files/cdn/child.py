"""The child process that sends cache purge requests to CDNs.

It uses the messages of `daemon.base.child_job`:

    daemon   {"configure": []}
             {"attempt": NUMBER, "url": URL, "cloudflare": CLOUDFLARE or null, "paths": [PATH]}
             {"stop": true}
    process  {"attempt": NUMBER, "delivery": DELIVERY}
"""

from __future__ import annotations

import threading
from dataclasses import asdict

from daemon.base.child_job import messages, run_job, send
from daemon.files.cdn import senders
from daemon.monitoring.export.lanes import describe_bug
from daemon.monitoring.export.sinks.base import Delivery
from daemon.monitoring.export.wire import Message


def _attempt(message: Message) -> None:
    paths = message["paths"]
    try:
        if cloudflare := message["cloudflare"]:
            delivery = senders.purge_at_cloudflare(message["url"], paths, **cloudflare)
        else:
            delivery = senders.purge_by_method(message["url"], paths)
    except Exception as error:
        delivery = Delivery(rejected=len(paths), error=describe_bug(error))
    send(attempt=message["attempt"], delivery=asdict(delivery))


def run(job: Message) -> Message:
    for message in messages():
        if "stop" in message:
            break
        if "attempt" in message:
            threading.Thread(target=_attempt, args=(message,), daemon=True).start()
    return {"result": {}}


if __name__ == "__main__":
    run_job(run, "the CDN purge process")
