"""The daemon's handle on a member process.

Each request has a connection of its own, so tasks may call concurrently and may be cancelled. One more connection, the
*owner's*, stays open: a follower ends when it closes, and a process sends on it why it ends.
"""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import subprocess
import sys
from array import array
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Self

import trio

from mesh.errors import FailedError
from mesh.loop.linux_calls import process_descriptor, signal_process
from scheduler.runtimes import procfs
from scheduler.volumes.member import control
from scheduler.volumes.member.control import Duty, Failure, Options, Status

PROGRAM = (sys.executable, "-P", "-m", "scheduler.volumes.member.main")

START_S = 60.0
ANSWER_S = 10.0
"""The longest wait for a request that does not depend on other members."""

GONE = "gone"
"""The cause of a `MemberError` when the process has ended or does not answer."""


class MemberError(FailedError):
    """A member process did not start, refused a request, or has ended. `cause` is `GONE` or one from `control`."""

    def __init__(self, what: str, cause: str, why: str) -> None:
        super().__init__(what, why=why)
        self.cause = cause


class MemberProcess:
    """A running member process. Its methods raise `MemberError`. Call `close` when it is no longer needed."""

    def __init__(self, store: Path, owner: trio.socket.SocketType, first: Status) -> None:
        self.store, self.pid, self.role = store, first.pid, first.role
        self.first_status = first
        """The status at the start or the adoption."""
        self._owner = owner
        self._process = process_descriptor(first.pid)
        self._failure: Failure | None = None
        self._has_exited = False

    @classmethod
    async def start(
        cls, options: Options, duty: Duty, environment: Mapping[str, str], program: Sequence[str] = PROGRAM
    ) -> Self:
        """Start a detached process, and return when it has opened the store. A primary mounts later, after a barrier.

        If this is cancelled, the process ends, or can be found with `adopt`.

        Args:
            program: `PROGRAM`, or a command that runs it in a user namespace.
        """
        what = "cannot start the process of a replicated volume"
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        owner = trio.socket.from_stdlib_socket(ours)
        try:
            async with _translated(what, START_S):
                with theirs:
                    await owner.send(control.pack(options=options, duty=duty))
                    await _spawn([*program, options.store], theirs.fileno(), environment)
                return cls(Path(options.store), owner, await _receive_status(owner))
        except BaseException:
            owner.close()
            raise

    @classmethod
    async def adopt(cls, store: Path) -> Self | None:
        """Take over the process that an earlier daemon started, or return None if no process has the store.

        A follower ends with its daemon, so this waits for that and returns None.
        """
        async with _translated("cannot adopt the process of a replicated volume", START_S):
            while _is_locked(store):
                # The process may be starting or ending.
                with suppress(ConnectionError, FileNotFoundError, ProcessLookupError):
                    return await cls._adopt(store)
                await trio.sleep(0.05)
        return None

    @classmethod
    async def _adopt(cls, store: Path) -> Self:
        owner = await _connect(store)
        try:
            await owner.send(control.pack(op=control.ADOPT))
            return cls(store, owner, await _receive_status(owner))
        except BaseException:
            owner.close()
            raise

    async def set_duty(self, duty: Duty) -> Status:
        """Set the duty. A follower that is cut off answers when its `last` is final."""
        return await self._request("cannot set the duty", ANSWER_S, op=control.DUTY, duty=duty)

    async def renew(self, lease_until: float) -> Status:
        """Set the end of a primary's lease, and keep the rest of its duty."""
        return await self._request("cannot renew the lease", ANSWER_S, op=control.LEASE, until=lease_until)

    async def open_stream(self, peer_id: str, epoch: int) -> trio.SocketStream:
        """Return a byte stream whose other end the process uses to talk to that member.

        It replaces an earlier stream to that member. The process refuses it unless the epoch is that of its duty, and
        closes it when the epoch ends or the peer is silent; the daemons then open another.
        """
        ours, theirs = socket.socketpair()
        with ours, theirs:
            request = {"op": control.STREAM, "peer": peer_id, "epoch": epoch}
            await self._request("cannot open a stream", ANSWER_S, theirs.fileno(), **request)
            return trio.SocketStream(trio.socket.from_stdlib_socket(ours.dup()))

    async def status(self) -> Status:
        return await self._request("cannot read the status", ANSWER_S, op=control.STATUS)

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[Callable[[], Awaitable[Status]]]:
        """Yield a function that waits for the next status.

        The first comes at once, and the others when a flag or an epoch changes, or after a second.
        """
        what = "cannot watch the process of a replicated volume"
        async with _translated(what, ANSWER_S):
            connection = await _connect(self.store)

        async def next_status() -> Status:
            async with _translated(what, ANSWER_S):
                await connection.send(control.pack(op=control.WATCH))
                return await _receive_status(connection)

        with connection:
            yield next_status

    async def barrier(self, timeout_s: float) -> Status:
        """Wait until a primary has committed a new frame, and so all changes that it has received before."""
        return await self._request("cannot pass a barrier", timeout_s, op=control.BARRIER)

    async def stop(self, timeout_s: float) -> Status:
        """Stop the process cleanly, wait for its exit, and return its last status.

        A primary first commits all changes, so `last` is the end of its log. If that takes too long, it goes on
        refusing changes, and the caller should kill it.
        """
        final = await self._request("cannot stop the process", timeout_s, op=control.STOP)
        await self.wait_exit()
        return final

    async def kill(self) -> None:
        """Kill the process, which aborts its mount, and wait until it has released the store."""
        with suppress(ProcessLookupError):
            signal_process(self._process, signal.SIGKILL)
        await self.wait_exit()

    async def wait_exit(self) -> Failure | None:
        """Wait until the process has ended. Return why, or None after a clean stop."""
        if not self._has_exited:
            descriptor = os.dup(self._process)  # trio lets one task wait on each descriptor
            try:
                await trio.lowlevel.wait_readable(descriptor)
            finally:
                os.close(descriptor)
        if not self._has_exited:
            self._has_exited = True
            self._failure = self._read_last_message()
        return self._failure

    def close(self) -> None:
        """Release the handle. A follower ends, and a primary goes on until its lease ends."""
        if self._owner.fileno() >= 0:
            self._owner.close()
            os.close(self._process)

    def _read_last_message(self) -> Failure | None:
        packet = b""
        with suppress(OSError):  # the process sent nothing, or the handle is closed
            packet = os.read(self._owner.fileno(), control.MESSAGE_BYTES_MAX)
        if not packet:
            return Failure(control.CRASHED, "the process was killed")
        message = control.unpack(packet)
        return Failure(message["cause"], message["why"]) if "cause" in message else None

    async def _request(self, what: str, timeout_s: float, *descriptors: int, **request: Any) -> Status:
        passed = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array("i", descriptors))] if descriptors else []
        async with _translated(f"{what} of a replicated volume", timeout_s):
            with await _connect(self.store) as connection:
                await connection.sendmsg([control.pack(**request)], passed)
                return await _receive_status(connection)


@asynccontextmanager
async def _translated(what: str, timeout_s: float) -> AsyncIterator[None]:
    """Limit the block's time, and turn its errors into `MemberError`."""
    try:
        with trio.fail_after(timeout_s):
            yield
    except Failure as failure:
        raise MemberError(what, failure.cause, failure.why) from failure
    except OSError as error:
        raise MemberError(what, GONE, error.strerror or str(error)) from error
    except trio.TooSlowError as error:
        raise MemberError(what, GONE, f"no answer within {timeout_s:g} s") from error


async def _spawn(command: Sequence[str], owner: int, environment: Mapping[str, str]) -> None:
    """Run the program, which forks and returns at once."""
    done = await trio.run_process(
        command,
        stdin=owner,
        stdout=subprocess.DEVNULL,
        capture_stderr=True,
        check=False,
        cwd="/",
        env=dict(environment),
        start_new_session=True,
    )
    if done.returncode:
        last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise Failure(control.CRASHED, f"it exited with status {done.returncode}: {last_line}")


async def _connect(store: Path) -> trio.socket.SocketType:
    folder = os.open(store, os.O_PATH | os.O_CLOEXEC)  # the full path may be too long for a socket's address
    try:
        connection = trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            await connection.connect(f"/proc/self/fd/{folder}/{control.SOCKET_NAME}")
        except BaseException:
            connection.close()
            raise
        return connection
    finally:
        os.close(folder)


async def _receive_status(connection: trio.socket.SocketType) -> Status:
    packet = await connection.recv(control.MESSAGE_BYTES_MAX)
    if not packet:
        raise ConnectionError("the process has ended")
    message = control.unpack(packet)
    if "cause" in message:
        raise Failure(message["cause"], message["why"])
    return control.read_status(message["status"])


async def kill_holder(store: Path) -> None:
    """Kill the process that has the store, even if it does not answer, and wait until the store is free."""
    while _is_locked(store):
        with suppress(FileNotFoundError, ProcessLookupError, ValueError):  # it has ended, or is only starting
            pid, start_time = map(int, (await trio.Path(store, control.LOCK_NAME).read_text()).split())
            if procfs.is_running(pid, start_time):
                procfs.kill(pid, signal.SIGKILL)
        await trio.sleep(0.05)


def _is_locked(store: Path) -> bool:
    try:
        lock = os.open(store / control.LOCK_NAME, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(lock)
    return False
