"""The user's terminal while a remote command draws on it: raw mode, its size, and restoring it on every exit."""

from __future__ import annotations

import os
import signal
import sys
import termios
import tty
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType

STDIN, STDOUT, STDERR = 0, 1, 2

RESET = b"\x1b[?1047l\x1b[?1000l\x1b[?1002l\x1b[?1003l\x1b[?1006l\x1b[?2004l\x1b[?1l\x1b[?25h\x1b[0m\r\n"
"""Leaves the alternate screen, turns off mouse reports, bracketed paste and application keys, and shows the cursor."""


def window_size() -> dict[str, int]:
    """Return the rows and columns of the first standard stream that is a terminal; empty without one."""
    for fd in (STDOUT, STDIN, STDERR):
        if os.isatty(fd):
            size = os.get_terminal_size(fd)
            return {"rows": size.lines, "columns": size.columns}
    return {}


def reset_screen() -> None:
    """Undo the modes that a remote program had no chance to turn off."""
    if os.isatty(STDOUT):
        with suppress(OSError):  # the terminal itself may be gone
            os.write(STDOUT, RESET)


@contextmanager
def attached(*, raw: bool, on_resize: Callable[[], None]) -> Iterator[None]:
    """Report size changes and, if `raw`, pass every key on. `on_resize` is called from a signal handler."""
    saved = termios.tcgetattr(STDIN) if raw else None

    def enter_raw_mode() -> None:
        if saved is not None:
            tty.setraw(STDIN, termios.TCSADRAIN)  # not TCSAFLUSH, which would drop what was typed ahead

    def restore() -> None:
        if saved is not None:
            with suppress(termios.error):  # the terminal itself may be gone
                termios.tcsetattr(STDIN, termios.TCSADRAIN, saved)

    def leave(number: int, frame: FrameType | None) -> None:
        sys.exit(128 + number)

    def suspend(number: int, frame: FrameType | None) -> None:
        restore()
        os.kill(os.getpid(), signal.SIGSTOP)

    def resume(number: int, frame: FrameType | None) -> None:
        enter_raw_mode()
        on_resize()

    handlers = dict.fromkeys((signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT), leave)
    handlers |= {signal.SIGTSTP: suspend, signal.SIGCONT: resume, signal.SIGWINCH: lambda number, frame: on_resize()}
    with ExitStack() as undo:
        for number, handler in handlers.items():
            if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
                undo.callback(signal.signal, number, signal.signal(number, handler))
        undo.callback(restore)
        enter_raw_mode()
        on_resize()  # the size may have changed while the command was starting
        yield
