"""Starts and stops the child processes in which the daemon runs heavy or optional work.

`daemon.base.child_job` is the child's side, and describes the messages.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

import trio

from daemon.base.child_env import child_env
from mesh.errors import FailedError, Kind, rebuild

LINE_BYTES_MAX = 256 * 1024
EXIT_S = 2.0
READ_PAUSE_S = 0.02
"""The pause after each read, so that a child that floods its output cannot occupy the daemon."""

PASSED_ON = re.compile(
    r"FREECLOUD_[A-Z_]+_(API|GRAPHQL|OAUTH|CLIENT_ID)|(?i:(https?|all|no)_proxy)|SSL_CERT_(FILE|DIR)"
    r"|(REQUESTS|CURL)_CA_BUNDLE|ARROW_[A-Z_]+|TZDIR|PATH|HOME|TMPDIR|LANG|LC_ALL|LD_LIBRARY_PATH"
    r"|PYTHON(PATH|HOME|USERBASE|NOUSERSITE|DONTWRITEBYTECODE|PYCACHEPREFIX|TZPATH)"
)

Message = dict[str, Any]


def environment_of(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the allowed environment variables for a child process. The others may hold passphrases and tokens."""
    return child_env({name: value for name, value in environment.items() if PASSED_ON.fullmatch(name)})


def _describe_exit(status: int) -> str:
    return f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"


class Child:
    """A running child process. It exchanges JSON lines with the daemon, or uses a protocol of its own on `pipes`."""

    def __init__(self, process: trio.Process, failure: Callable[[str], FailedError]) -> None:
        assert process.stdio is not None
        self.process = process
        self.pipes = process.stdio
        self._failure = failure
        self._unread = bytearray()

    async def send(self, message: object) -> None:
        with suppress(trio.BrokenResourceError):  # the next read reports that the child has ended
            await self.pipes.send_all(json.dumps(message).encode() + b"\n")

    async def terminate(self) -> None:
        """Send SIGTERM, and give the child a moment to clean up."""
        self.process.terminate()
        with trio.move_on_after(EXIT_S, shield=True):
            await self.process.wait()

    async def wait_ready(self) -> None:
        """Wait until the child reports that it is ready for binary requests on `pipes`. Raises as `follow` does."""
        await self.follow(lambda message: None)

    async def follow(self, on_message: Callable[[Message], None]) -> Message:
        """Pass on the child's messages until it sends its result or a question, and return that message.

        Raises:
            FreecloudError: The child sent an error, or ended without a last message.
        """
        while not (message := await self.receive()).keys() & {"result", "question", "ready"}:
            on_message(message)
            if b"\n" not in self._unread:
                await trio.sleep(READ_PAUSE_S)
        return message

    async def receive(self) -> Message:
        """Return the child's next message. A cancellation loses nothing. Raises as `follow` does."""
        while (end := self._unread.find(b"\n")) < 0:
            if len(self._unread) > LINE_BYTES_MAX:
                raise self._failure("its output is too long")
            await self._read()
        return self._parse(self._take(end + 1))

    async def receive_bytes(self, length: int) -> bytes:
        """Return the bytes that the last message has announced. Raises as `follow` does."""
        while len(self._unread) < length:
            await self._read()
        return self._take(length)

    async def _read(self) -> None:
        if received := await self.pipes.receive_some():
            self._unread += received
            return
        with trio.move_on_after(EXIT_S):
            await self.process.wait()
        status = self.process.returncode
        raise self._failure("it closed its output" if status is None else f"it {_describe_exit(status)}")

    def _take(self, length: int) -> bytes:
        taken = bytes(memoryview(self._unread)[:length])
        del self._unread[:length]
        return taken

    def _parse(self, line: bytes) -> Message:
        try:
            message = json.loads(line)
        except ValueError:
            message = None
        if not isinstance(message, dict):
            raise self._failure("its output is not valid")
        if error := message.get("error"):
            raise rebuild(error["code"], Kind(error["kind"]), error["what"], error["why"], error["hint"])
        return message


@asynccontextmanager
async def spawn(
    program: Sequence[str], name: str, *, code: str = FailedError.code, stderr: int | None = subprocess.DEVNULL
) -> AsyncIterator[Child]:
    """Start a child process, and kill it at the end of the block.

    Args:
        name: The subject of error messages, such as "the export process".
        code: The code of those errors.
        stderr: Discarded by default, because a traceback may quote a token. None sends it to the node's log.

    Raises:
        FailedError: The process cannot be started.
    """

    def failure(why: str) -> FailedError:
        return FailedError(f"{name} failed", why=why, code=code)

    try:
        process, lifeline = await _start(program, stderr)
    except OSError as error:
        raise failure(f"it cannot be started: {error.strerror}") from error
    child = Child(process, failure)
    try:
        yield child
    finally:
        process.kill()
        os.close(lifeline)
        with trio.CancelScope(shield=True):
            await child.pipes.aclose()
            await process.wait()


async def _start(program: Sequence[str], stderr: int | None) -> tuple[trio.Process, int]:
    """Start the process. Return it and the write end of the pipe by which it detects the daemon's exit."""
    lifeline, held = os.pipe()
    try:
        process = await trio.lowlevel.open_process(
            (*program, str(lifeline)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            cwd="/",
            env=environment_of(os.environ),
            pass_fds=(lifeline,),
            start_new_session=True,
        )
    except BaseException:
        os.close(held)
        raise
    finally:
        os.close(lifeline)
    return process, held
