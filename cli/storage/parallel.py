"""Running one operation on many files in parallel, with progress on a terminal. Ctrl-C waits for none of them."""

from __future__ import annotations

import re
import sys
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from threading import Condition, Thread
from time import monotonic

from cli import output
from daemon.base.sizes import format_size
from mesh.errors import FailedError, FreecloudError

AT_ONCE = 4
"""The number of files in flight."""

SHOWN_EVERY_S = 0.1


Reached = Callable[[int], None]
"""A callback for the number of bytes of one file that have arrived. It raises once the command is interrupted."""


def in_parallel[Item, Result](
    items: Sequence[Item],
    act: Callable[[Item, Reached], Result],
    done: str,
    report: Callable[[Result], None],
    sizes: Sequence[int] = (),
    names: Sequence[str] = (),
) -> int:
    """Run `try_each`, then print its errors and raise the last one."""
    errors = try_each(items, act, done, report, sizes, names)
    for failure in errors[:-1]:
        output.fail(failure)
    if errors:
        raise errors[-1]
    return 0


def try_each[Item, Result](
    items: Sequence[Item],
    act: Callable[[Item, Reached], Result],
    done: str,
    report: Callable[[Result], None],
    sizes: Sequence[int] = (),
    names: Sequence[str] = (),
) -> list[FreecloudError]:
    """Act on every item and report the results in order. Returns the errors; one failure does not stop the others.

    Args:
        done: The verb of the progress line, such as "uploaded".
        sizes: The size of each item, if bytes are transferred.
        names: The name of each item, to put before an error that does not name it.
    """
    work = _Work(items, act, sizes or [0] * len(items))
    line = _Line(lambda: work.progress(done))
    errors: list[FreecloudError] = []
    try:
        # Python waits for a pool's threads at exit, and they might be waiting for a daemon that does not respond.
        for _ in range(min(AT_ONCE, len(items))):
            Thread(target=work.run, daemon=True).start()
        for number in range(len(items)):
            line.show()
            while not work.has_ended(number, line.patience_s):
                line.show()
            try:
                result = work.result(number)
            except FreecloudError as error:
                if names and not _is_named(names[number], error.what):
                    error.what = f"{names[number]}: {error.what}"
                errors.append(error)
            else:
                line.clear()
                report(result)
    finally:
        work.is_given_up = True
        line.clear()
    return errors


class _Work[Item, Result]:
    """The work queue, progress and results shared by the threads of a parallel file operation.

    The threads never print, because one that is abandoned after Ctrl-C must not hold an output stream's lock.
    """

    def __init__(self, items: Sequence[Item], act: Callable[[Item, Reached], Result], sizes: Sequence[int]) -> None:
        self.is_given_up = False
        self._act = act
        self._sizes = sizes
        self._all_bytes = sum(sizes)
        self._waiting = deque(enumerate(items))
        self._changed = Condition()
        self._underway: dict[int, int] = {}  # bytes transferred, by item number
        self._results: dict[int, Result] = {}
        self._errors: dict[int, BaseException] = {}
        self._done = self._done_bytes = 0

    def run(self) -> None:
        while True:
            with self._changed:
                if self.is_given_up or not self._waiting:
                    return
                number, item = self._waiting.popleft()
            try:
                result = self._act(item, partial(self._reached, number))
            except BaseException as error:  # raised again by `result`
                with self._changed:
                    self._underway.pop(number, None)
                    self._errors[number] = error
                    self._changed.notify()
            else:
                with self._changed:
                    self._underway.pop(number, None)
                    self._results[number] = result
                    self._done += 1
                    self._done_bytes += self._sizes[number]
                    self._changed.notify()

    def _reached(self, number: int, size_bytes: int) -> None:
        if self.is_given_up:
            raise FailedError("the command was interrupted")
        with self._changed:
            self._underway[number] = min(size_bytes, self._sizes[number])

    def has_ended(self, number: int, timeout_s: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: number in self._results or number in self._errors, timeout_s)

    def result(self, number: int) -> Result:
        if number in self._errors:
            raise self._errors.pop(number)
        return self._results.pop(number)

    def progress(self, done: str) -> str:
        """Return a text such as "2 of 7 uploaded, 12 MiB of 1.5 GiB", or "" if there is nothing to count."""
        with self._changed:
            count, moved = self._done, self._done_bytes + sum(self._underway.values())
        files = f"{count} of {len(self._sizes)} {done}"
        if self._all_bytes:
            return f"{files}, {format_size(moved)} of {format_size(self._all_bytes)}"
        return files if len(self._sizes) > 1 else ""


class _Line:
    """The progress line of a parallel file operation. It is shown only on a terminal, at a limited rate."""

    def __init__(self, text: Callable[[], str]) -> None:
        self.patience_s = SHOWN_EVERY_S if sys.stderr.isatty() else None
        self._text = text
        self._progress = output.Progress()
        self._next_s = monotonic()

    def show(self) -> None:
        if self.patience_s is not None and (now_s := monotonic()) >= self._next_s:
            self._next_s = now_s + SHOWN_EVERY_S
            self._progress.show(self._text())

    def clear(self) -> None:
        self._progress.end()


def _is_named(key: str, what: str) -> bool:
    """Check whether an error already names the object, or the local file of the same name."""
    file = rf"(.*[/\\])?{re.escape(key.rpartition('/')[2])}"
    return repr(key) in what or re.fullmatch(rf"cannot read {file}|{file} changed while .*", what) is not None
