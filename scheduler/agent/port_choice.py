"""Decides at which of its own ports an app is served, and when one that opens none is a worker. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from enum import Enum

from scheduler.agent.diagnosis import HTTP2_SETTINGS, Cause

BUSY_S_MAX = 20.0
"""An app with another port may still be loading, and open $PORT next. It gets this long unless it is idle."""

WORKER_IDLE_S, WORKER_BUSY_S = 10.0, 45.0
"""An app that does not listen is a worker after this long without CPU use, or in all. A rollout waits 60 s."""

PORTS_NAMED_MAX = 3

_STATUS = re.compile(rb"HTTP/1\.\d (\d{3})")
_NODE_INSPECTOR = b"WebSockets request was expected"


class Answer(Enum):
    """The way in which a port answers a request for `/`."""

    PAGE = "page"  # with any status
    UPGRADE = "upgrade"  # it takes only WebSockets, like the reload channel of a development server
    HTTP2 = "http2"  # it takes only HTTP/2, like a gRPC server
    DEBUGGER = "debugger"
    OTHER = "other"  # not with HTTP, or not in time


def classify(response: bytes) -> Answer:
    """Classify the first bytes of a response."""
    if (status := _STATUS.match(response)) is None:
        return Answer.HTTP2 if response.startswith(HTTP2_SETTINGS, 3) else Answer.OTHER
    if status[1] == b"400" and _NODE_INSPECTOR in response:
        return Answer.DEBUGGER
    return Answer.UPGRADE if status[1] == b"426" else Answer.PAGE


def choose_port(answers: Mapping[int, Answer]) -> int | Cause:
    """Return the only one of an app's own ports that answers HTTP, or why there is none."""
    serving: list[int] = []
    for kind in (Answer.PAGE, Answer.UPGRADE, Answer.HTTP2):
        serving = serving or [port for port, answer in answers.items() if answer is kind]
    if len(serving) == 1:
        return serving[0]
    if serving:
        text = f"the app answers HTTP on {_ports(serving)}; choose with `listen: PORT`, or listen on $PORT"
    else:
        text = f"the app uses {_ports(answers)} instead of $PORT, and serves no HTTP there"
    return Cause(text, certain=True, explained=True)


def explain_other_ports(listening: Collection[int], wanted: int) -> Cause:
    """Explain that an app does not listen on the port that its manifest names."""
    return Cause(f"the app uses {_ports(listening)}, but `listen` is {wanted}", certain=True, explained=True)


def explain_closed_port(listening: Collection[int], found: int) -> Cause:
    """Explain why no other port takes the place of the usual one. It could be for metrics or administration."""
    usual = f"port {found}" if found else "$PORT"
    return Cause(f"the app uses {_ports(listening)} but not {usual} as before; to serve another port, set `listen`")


def _ports(ports: Collection[int]) -> str:
    named = ", ".join(map(str, sorted(ports)[:PORTS_NAMED_MAX]))
    return f"port{'s' * (len(ports) > 1)} {named}{', ...' * (len(ports) > PORTS_NAMED_MAX)}"
