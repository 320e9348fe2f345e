"""The child process that sends this node's telemetry to external destinations.

Its argument is the descriptor of a pipe that closes when the daemon ends. It gets the destinations, with their secrets,
through standard input. See `daemon.monitoring.export.wire` for the messages.
"""

from __future__ import annotations

import ctypes
import json
import os
import resource
import sys
import threading
import time
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from daemon.base.child_job import PR_SET_DUMPABLE
from daemon.monitoring.export.accounts import Progress
from daemon.monitoring.export.destinations import Destination, from_json
from daemon.monitoring.export.lanes import Lane, deliver, describe_bug, sink_module
from daemon.monitoring.export.logs import LogTailer
from daemon.monitoring.export.sinks.base import Delivery, Sink
from daemon.monitoring.export.wire import FLUSH_S, Message, to_item, to_line
from mesh.errors import UsageError
from query.channel.lifeline import die_with

if TYPE_CHECKING:
    from daemon.monitoring.export.logs import LogTailer

BATCHES_S = 10.0
"""An attempt starts no further request after this long, so that it ends before the daemon gives up on it."""


class Child:
    def __init__(self) -> None:
        self._lanes: dict[tuple[str, str], Lane] = {}
        self._configuration: Message = {}
        self._destinations: dict[str, Destination] = {}  # by key
        self._writing = threading.Lock()

    def serve(self) -> None:
        """Follow the daemon's messages until it says stop, and then flush the queues."""
        for line in sys.stdin.buffer:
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

    def write(self, message: Message) -> None:
        with self._writing:
            sys.stdout.buffer.write(to_line(message))
            sys.stdout.buffer.flush()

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
            self.write({"progress": asdict(progress), "key": destination.key, "signal": signal})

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
            self.write({"attempt": message["attempt"], "invalid": [error.what, error.why, error.hint]})
            return
        except Exception as error:
            delivery = Delivery(retry=tuple(range(len(items))), error=describe_bug(error))
        if items and delivery == Delivery() and (lane := self._lanes.get((destination.key, signal))):
            lane.retry_now()
        self.write({"attempt": message["attempt"], "delivery": asdict(delivery)})


def prepare_process() -> None:
    """End with the daemon, and keep secrets out of core dumps."""
    die_with(int(sys.argv[1]))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:  # the limit does not apply to piped core dumps
        sys.exit("cannot disable core dumps")


def main() -> None:
    prepare_process()
    child = Child()

    def crash(error: BaseException) -> None:
        child.write({"crash": describe_bug(error)})
        os._exit(1)

    threading.excepthook = lambda failure: crash(failure.exc_value or RuntimeError())
    try:
        child.serve()
    except Exception as error:
        crash(error)
    os._exit(0)  # a thread may be waiting for a destination


if __name__ == "__main__":
    main()
