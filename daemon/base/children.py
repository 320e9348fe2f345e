"""Starts and stops the child processes in which the daemon runs heavy or optional work.

A child's last argument is the descriptor of a pipe that closes when the daemon ends. A child that may not notice the
end of its standard input passes it to `query.channel.lifeline.die_with`.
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


def describe_exit(status: int) -> str:
    return f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"


class Child:
    """A running child process. It exchanges JSON lines with the daemon, or uses a protocol of its own on `pipes`."""

    def __init__(self, process: trio.Process, failure: Callable[[str], FailedError]) -> None:
        assert process.stdio is not None
        self.process = process
        self.pipes = process.stdio
        self._failure = failure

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
        rest = b""
        while len(rest) <= LINE_BYTES_MAX and (received := await self.pipes.receive_some()):
            *lines, rest = (rest + received).split(b"\n")
            for line in lines:
                message = self._parse(line)
                if message.keys() & {"result", "question", "ready"}:
                    return message
                on_message(message)
            await trio.sleep(READ_PAUSE_S)
        with trio.move_on_after(EXIT_S):
            await self.process.wait()
        status = self.process.returncode
        raise self._failure("its output is too long" if status is None else f"it {describe_exit(status)}")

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
    try:
        yield Child(process, failure)
    finally:
        process.kill()
        os.close(lifeline)
        with trio.CancelScope(shield=True):
            for pipe in filter(None, (process.stdio, process.stderr)):
                await pipe.aclose()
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
