"""Calls that are given up if they take long: while a short text is understood, all other sessions wait.

What counts is the thread's time on a processor, not the clock: a plan must not depend on how busy the machine is.
"""

from __future__ import annotations

import inspect
import signal
import threading
import time
from collections.abc import Callable, Sequence
from types import FrameType
from typing import TypeVar

T = TypeVar("T")

BRIEF_S = 0.008
LOOK_EVERY_S = 0.004

TRIES = 2
"""The first one may have had to load something, or met a collection of garbage."""


class NotBrief(Exception):
    """The call was ended before it had a result."""


class _TimeIsUp(BaseException):
    """With the time that the call had; nobody within may take it for an error."""


def watch() -> None:
    """Have the signal from now on; for the main thread, where the loop has to be."""
    signal.signal(signal.SIGVTALRM, _end)


def call_briefly(function: Callable[..., T], arguments: Sequence[object], seconds: float = BRIEF_S) -> T:
    """The result of a function that can be ended anywhere. In another thread, which can be cancelled, it has no limit.

    Raises:
        NotBrief: It takes long.
    """
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGVTALRM) is not _end:
        return function(*arguments)
    for _ in range(TRIES):
        until = time.thread_time() + seconds
        is_outermost = not signal.getitimer(signal.ITIMER_VIRTUAL)[1]
        try:
            if is_outermost:
                signal.setitimer(signal.ITIMER_VIRTUAL, LOOK_EVERY_S, LOOK_EVERY_S)
            return _call(function, arguments, until)
        except _TimeIsUp as ended:
            if ended.args != (until,):  # that of a call around this one
                raise
        finally:
            if is_outermost:
                signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    raise NotBrief


def give_way() -> None:
    """What follows takes long, and no signal would end it: a brief call, or a turn on the loop, is over at once."""
    if threading.current_thread() is not threading.main_thread():
        return
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_code is _call.__code__:
            raise NotBrief
        frame = frame.f_back
    if signal.getitimer(signal.ITIMER_REAL)[1]:  # see `execution.turns`
        signal.raise_signal(signal.SIGALRM)


def _call(function: Callable[..., T], arguments: Sequence[object], _until: float) -> T:
    """`_end` looks for its frame."""
    return function(*arguments)


def _end(_signal: int, frame: FrameType | None) -> None:
    """Never within an import, which might keep Python's lock for all imports."""
    while frame is not None and frame.f_code.co_filename != "<frozen importlib._bootstrap>":
        if frame.f_code is _call.__code__ and time.thread_time() > frame.f_locals["_until"]:
            raise _TimeIsUp(frame.f_locals["_until"])
        frame = frame.f_back
