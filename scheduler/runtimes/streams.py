"""The standard streams of a command that a user is attached to: three pipes, or a pseudo-terminal of its own."""

from __future__ import annotations

import fcntl
import os
import struct
import sys
import termios
from contextlib import ExitStack

import trio
from trio.lowlevel import FdStream

from scheduler.runtimes.runtime import Stdio

END_OF_FILE = b"\x04"
REPEAT_END_S = 1.0
CHECK_READ_S_MIN, CHECK_READ_S_MAX = 0.005, 0.25


class CommandStreams:
    """The pipes or pseudo-terminal that connect the daemon to an `apps exec` command's standard streams.

    It owns both ends until `release_child_ends`, and then only the daemon's ends.

    Args:
        terminal: The value of TERM for a pseudo-terminal, or "" for pipes.
    """

    def __init__(self, terminal: str) -> None:
        self.is_terminal = bool(terminal)
        self._ours, self._theirs = ExitStack(), ExitStack()
        try:
            self.stdio = Stdio(self._open_terminal() if terminal else self._open_pipes(), terminal)
        except OSError:
            self.close()
            raise

    def _open_pipes(self) -> tuple[int, int, int]:
        stdin, writer = os.pipe()
        self._input = self._keep(writer, stdin)
        reader, stdout = os.pipe()
        self.outputs = [self._keep(reader, stdout)]
        reader, stderr = os.pipe()
        self.outputs.append(self._keep(reader, stderr))
        return stdin, stdout, stderr

    def _open_terminal(self) -> tuple[int, int, int]:
        master, slave = os.openpty()
        self._input = self._keep(master, slave)
        self.outputs = [self._input]
        modes = termios.tcgetattr(slave)
        modes[0] |= termios.IUTF8  # backspace erases a whole character
        termios.tcsetattr(slave, termios.TCSANOW, modes)
        self._theirs.callback(os.close, stdout := os.dup(slave))
        self._theirs.callback(os.close, stderr := os.dup(slave))
        return slave, stdout, stderr

    def _keep(self, ours: int, theirs: int) -> FdStream:
        self._theirs.callback(os.close, theirs)
        stream = FdStream(ours)
        self._ours.callback(stream.close)
        return stream

    def release_child_ends(self) -> None:
        """Close the copies of the command's ends, so that its exit ends the outputs."""
        self._theirs.close()

    def close(self) -> None:
        """Close everything. A command on a terminal gets SIGHUP."""
        self._theirs.close()
        self._ours.close()

    def resize(self, rows: int, columns: int) -> None:
        """Set the terminal's size; the kernel sends SIGWINCH to its foreground job."""
        if self.is_terminal:
            fcntl.ioctl(self._input.fileno(), termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    async def read(self, output: FdStream, bytes_max: int) -> bytes:
        """Read from one of `outputs`; return b"" at its end, which a terminal reports as an error."""
        try:
            return await output.receive_some(bytes_max)
        except trio.BrokenResourceError:
            return b""

    async def write(self, content: bytes) -> bool:
        """Write to the command's stdin; return False if the command has closed it."""
        try:
            await self._input.send_all(content)
        except trio.BrokenResourceError:
            return False
        return True

    async def wait_read(self) -> None:
        """Wait until the command has read everything in its stdin pipe. The kernel has no event for that."""
        pause_s = CHECK_READ_S_MIN
        while not self.is_terminal and self._unread_bytes():
            await trio.sleep(pause_s)
            pause_s = min(pause_s * 1.2, CHECK_READ_S_MAX)

    def _unread_bytes(self) -> int:
        return int.from_bytes(fcntl.ioctl(self._input.fileno(), termios.FIONREAD, bytes(4)), sys.byteorder)

    async def end_input(self) -> None:
        """Signal the end of input. On a terminal this lasts until cancelled, because each Ctrl-D ends one read only."""
        if not self.is_terminal:
            self._input.close()
            return
        while await self.write(END_OF_FILE):  # noqa: ASYNC110
            await trio.sleep(REPEAT_END_S)
