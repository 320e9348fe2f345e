"""Calls that are given up if they take long: while a short text is understood, all other sessions wait.

What counts is the thread's time on a processor, not the clock: a plan must not depend on how busy the machine is.
"""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Sequence
from types import FrameType
from typing import TypeVar

T = TypeVar("T")

BRIEF_S = 0.008

TRIES = 2
"""The first one may have had to load something, or met a collection of garbage."""


class NotBrief(Exception):
    """The call was ended before it had a result."""


def watch() -> None:
    """Have the signal from now on; for the main thread, where the loop has to be."""
    signal.signal(signal.SIGVTALRM, _end)


def call_briefly(function: Callable[..., T], arguments: Sequence[object]) -> T:
    """The result of a function that can be ended anywhere. In another thread, which can be cancelled, it has no limit.

    Raises:
        NotBrief: It takes long.
    """
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGVTALRM) is not _end:
        return function(*arguments)
    for _ in range(TRIES):
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, BRIEF_S, BRIEF_S / 4)
            return _call(function, arguments, time.thread_time() + BRIEF_S)
        except NotBrief:
            continue
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    raise NotBrief


def _call(function: Callable[..., T], arguments: Sequence[object], _until: float) -> T:
    """`_end` looks for its frame."""
    return function(*arguments)


def _end(_signal: int, frame: FrameType | None) -> None:
    """Never within an import, which might keep Python's lock for all imports."""
    while frame is not None and frame.f_code.co_filename != "<frozen importlib._bootstrap>":
        if frame.f_code is _call.__code__ and time.thread_time() > frame.f_locals["_until"]:
            raise NotBrief
        frame = frame.f_back
