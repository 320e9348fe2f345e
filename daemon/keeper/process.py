"""The daemon's side of a child process. See `child` for the messages."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

import trio

from daemon.child_env import child_env
from daemon.services import Services
from mesh.errors import FailedError, FreecloudError, Kind, RefusedError, rebuild

PROGRAM = (sys.executable, "-P", "-m", "daemon.keeper.child")
LINE_BYTES_MAX = 256 * 1024
EXIT_S = 2.0
READ_PAUSE_S = 0.02
"""After each read, so that a child that floods its output cannot occupy the daemon."""

PASSED_ON = re.compile(
    r"FREECLOUD_[A-Z_]+_(API|GRAPHQL|OAUTH|CLIENT_ID)|(?i:(https?|all|no)_proxy)|SSL_CERT_(FILE|DIR)"
    r"|PATH|HOME|TMPDIR|LANG|LC_ALL|LD_LIBRARY_PATH|PYTHON(PATH|HOME|USERBASE|NOUSERSITE|DONTWRITEBYTECODE|PYCACHEPREFIX)"
)

Message = dict[str, Any]


def environment_of(environment: Mapping[str, str]) -> dict[str, str]:
    """Select the child's variables. The daemon's may include passphrases and tokens."""
    return child_env({name: value for name, value in environment.items() if PASSED_ON.fullmatch(name)})


class Child:
    def __init__(self, process: trio.Process) -> None:
        assert process.stdio is not None
        self._process = process
        self.pipes = process.stdio

    async def send(self, message: Message) -> None:
        with suppress(trio.BrokenResourceError):  # `follow` reports that the child has ended
            await self.pipes.send_all(json.dumps(message).encode() + b"\n")

    async def terminate(self) -> None:
        """Send SIGTERM, and give the child a moment to clean up."""
        self._process.terminate()
        with trio.move_on_after(EXIT_S, shield=True):
            await self._process.wait()

    async def wait_ready(self) -> None:
        """Wait until a child that then takes binary requests on `pipes` is ready. Raises as `follow`."""
        await self.follow(lambda message: None)

    async def follow(self, on_message: Callable[[Message], None]) -> Message:
        """Pass on the child's messages until it sends its result or a question, and return that message.

        Raises:
            FreecloudError: The child's error, or "keeper.crashed" if it ended without a last message.
        """
        rest = b""
        while len(rest) <= LINE_BYTES_MAX and (received := await self.pipes.receive_some()):
            *lines, rest = (rest + received).split(b"\n")
            for line in lines:
                message = _parsed(line)
                if message.keys() & {"result", "question", "ready"}:
                    return message
                on_message(message)
            await trio.sleep(READ_PAUSE_S)
        with trio.move_on_after(EXIT_S):
            await self._process.wait()
        status = self._process.returncode
        if status is None:
            raise _crashed("its output is too long")
        raise _crashed(f"it was killed by signal {-status}" if status < 0 else f"it exited with status {status}")


@asynccontextmanager
async def start_child(services: Services, job: Message, *, as_keeper: bool) -> AsyncIterator[Child]:
    """Start a child for a job, and kill it at the end. It gets this node's own key, or else the vault key."""
    async with spawn(PROGRAM) as child:
        await child.send({**job, **_key(services, as_keeper), "socket": str(services.home.socket.absolute())})
        yield child


@asynccontextmanager
async def spawn(program: tuple[str, ...]) -> AsyncIterator[Child]:
    """Start a program that uses `child.main`, and kill it at the end."""
    lifeline, held = os.pipe()
    try:
        try:
            process = await trio.lowlevel.open_process(
                (*program, str(lifeline)),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,  # a traceback may quote a token
                cwd="/",
                env=environment_of(os.environ),
                pass_fds=(lifeline,),
                start_new_session=True,
            )
        except OSError as error:
            raise _crashed(f"it cannot be started: {error.strerror}") from error
        finally:
            os.close(lifeline)
        try:
            yield Child(process)
        finally:
            process.kill()
            with trio.CancelScope(shield=True):
                assert process.stdio is not None
                await process.stdio.aclose()
                await process.wait()
    finally:
        os.close(held)


def locked() -> FreecloudError:
    hint = "unlock it in the dashboard, or with `freecloud vault unlock`"
    return RefusedError("the vault is locked on this node", hint=hint, code="vault.locked")


def _key(services: Services, as_keeper: bool) -> Message:
    if as_keeper:
        return {"node_key": services.identity.seed.hex()}
    if (key := services.vault_key.get()) is None:
        raise locked()
    return {"vault_key": key.hex()}


def _parsed(line: bytes) -> Message:
    try:
        message = json.loads(line)
    except ValueError:
        message = None
    if not isinstance(message, dict):
        raise _crashed("its output is not valid")
    if error := message.get("error"):
        raise rebuild(error["code"], Kind(error["kind"]), error["what"], error["why"], error["hint"])
    return message


def _crashed(why: str) -> FreecloudError:
    return FailedError("the process that calls the provider failed", why=why, code="keeper.crashed")
