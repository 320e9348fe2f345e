"""The child process that sends this node's telemetry to external destinations.

It gets the destinations, with their secrets, through standard input. See `daemon.monitoring.export.wire` for the
messages.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from daemon.base.child_job import exit_with_error, run_job, send
from daemon.monitoring.export.accounts import Progress
from daemon.monitoring.export.destinations import Destination, from_json
from daemon.monitoring.export.lanes import Lane, deliver, describe_bug, sink_module
from daemon.monitoring.export.logs import LogTailer
from daemon.monitoring.export.sinks.base import Delivery, Sink
from daemon.monitoring.export.wire import FLUSH_S, Message, to_item
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.monitoring.export.logs import LogTailer

NAME = "the export process"

BATCHES_S = 10.0
"""An attempt starts no further request after this long, so that it ends before the daemon gives up on it."""


class Child:
    def __init__(self) -> None:
        self._lanes: dict[tuple[str, str], Lane] = {}
        self._configuration: Message = {}
        self._destinations: dict[str, Destination] = {}  # by key

    def serve(self, configuration: Message) -> None:
        """Follow the daemon's messages until it says stop, and then flush the queues."""
        self._configure(configuration)
        for line in sys.stdin:
            message = json.loads(line)
            if "stop" in message:
                break
            if "configure" in message:
                self._configure(message)
            elif "attempt" in message:
                threading.Thread(target=self._attempt, args=(message,), daemon=True).start()
            else:
                items = [to_item(message["signal"], fields) for fields in message["items"]]
                for key in message["to"]:
                    if (lane := self._lanes.get((key, message["signal"]))) is not None:  # else it was removed
                        lane.put(items, len(line) // len(items))
        deadline = time.monotonic() + FLUSH_S
        for lane in self._lanes.values():
            lane.flush()
        for lane in self._lanes.values():
            lane.join(deadline - time.monotonic())

    def _configure(self, message: Message) -> None:
        self._configuration, before = message, self._destinations
        self._destinations = destinations = {each.key: each for each in map(from_json, message["configure"])}
        for key, signal in [pair for pair in self._lanes if pair[0] not in destinations]:
            self._lanes.pop((key, signal)).remove()
        for path in Path(message["cursors"]).glob("*"):
            if path.name.partition(".")[0] not in destinations:
                with suppress(OSError):  # the next configuration tries again
                    path.unlink()
        for key, destination in destinations.items():
            for signal in destination.signals:
                if (key, signal) not in self._lanes:
                    self._lanes[key, signal] = self._start_lane(destination, signal)
                elif destination.target != before[key].target:
                    self._lanes[key, signal].replace_sink(self._open(destination, signal))

    def _start_lane(self, destination: Destination, signal: str) -> Lane:
        def report(progress: Progress) -> None:
            send(progress=asdict(progress), key=destination.key, signal=signal)

        lane = Lane(self._open(destination, signal), self._tailer(destination) if signal == "logs" else None, report)
        lane.start()
        return lane

    def _open(self, destination: Destination, signal: str) -> Sink[Any]:
        node, mesh = self._configuration["node"], self._configuration["mesh"]
        sink: Sink[Any] = sink_module(destination.kind).open_sink(destination.target, signal, node, mesh)
        return sink

    def _tailer(self, destination: Destination) -> LogTailer:
        logs, cursors = Path(self._configuration["logs"]), Path(self._configuration["cursors"])
        since_ns = destination.added_ms * 1_000_000
        return LogTailer(logs, cursors / f"{destination.key}.json", since_ns, self._configuration["node"])

    def _attempt(self, message: Message) -> None:
        destination, signal = from_json(message["destination"]), message["signal"]
        items, delivery = [to_item(signal, fields) for fields in message["items"]], Delivery()
        try:
            sink_module(destination.kind).check_target(destination.target)
            if items:
                with closing(self._open(destination, signal)) as sink:
                    delivery = deliver(sink, items, time.monotonic() + BATCHES_S)
        except UsageError as error:
            send(attempt=message["attempt"], invalid=[error.what, error.why, error.hint])
            return
        except Exception as error:
            delivery = Delivery(retry=tuple(range(len(items))), error=describe_bug(error))
        if items and delivery == Delivery() and (lane := self._lanes.get((destination.key, signal))):
            lane.retry_now()
        send(attempt=message["attempt"], delivery=asdict(delivery))


def run(configuration: Message) -> Message:
    threading.excepthook = lambda failure: exit_with_error(failure.exc_value or RuntimeError(), NAME)
    Child().serve(configuration)
    return {"result": {}}


if __name__ == "__main__":
    run_job(run, NAME)
