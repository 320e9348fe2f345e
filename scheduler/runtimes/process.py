"""The `process` runtime: runs a sandboxed command on this machine under a shim, a small supervisor process.

This is the daemon's side of `shim.py`. It starts the shim, uses its control socket, reconnects after a daemon restart,
and cleans up if the shim is killed. A run is identified by its folder and id, and a process by its pid, start time and
boot id.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import trio

from mesh.errors import FailedError, ProtocolError, UnavailableError
from scheduler.manifest.manifest import STOP_GRACE_S
from scheduler.ports import remember_key
from scheduler.runtimes import confine, etc_files, procfs
from scheduler.runtimes.cgroups import MEMORY_BYTES_MIN, NO_CONTROL_GROUPS, ControlGroups
from scheduler.runtimes.logs import LOG_BURST_BYTES, LOG_BYTES_PER_S, LOG_FILES
from scheduler.runtimes.memory_shortage import first_ceiling
from scheduler.runtimes.runtime import SHORTAGE_MESSAGE, Launch, RunExit, RunFacts, oom_message
from scheduler.runtimes.sandbox import Sandbox
from scheduler.runtimes.shim_wire import OUT_OF_MEMORY, PROTOCOL_VERSION

SHIM = str(Path(__file__).with_name("shim.py"))
"""It is run, and not imported: the daemon has no use for its code."""

RECORD_NAME = "status.json"
SOCKET_NAME = "control.sock"
ANSWER_BYTES_MAX = 16 * 1024
ASK_S_MAX = 5.0
"""A shim answers in a millisecond; a stopped or starved one must not hold up the daemon."""

SOCKET_PATH_MAX = 100
"""A unix socket's path holds 107 bytes; longer ones are reached through a descriptor of their folder."""

STOP_SPARE_S = 10.0
"""Beyond the grace: SIGKILL, the reaping of leftovers (5 s at most) and the shim's last acts."""


class ProcessRuntime:
    """Starts each sandboxed command under its own supervisor process (a shim).

    Args:
        sandbox: The sandbox level that the probe at startup selected.
        groups: The cgroups that this daemon may create.
        python: The interpreter for the shims, which is the daemon's own.
        services_socket: Where the daemon carries the connections of builds to other nodes.
    """

    def __init__(
        self,
        sandbox: Sandbox,
        *,
        groups: ControlGroups = NO_CONTROL_GROUPS,
        python: str = sys.executable,
        services_socket: Path | None = None,
    ) -> None:
        self._services_socket = services_socket
        self._sandbox = sandbox
        self._groups = groups
        self._python = os.path.realpath(python)
        self._runs: list[ProcessRun] = []
        self.run_added = trio.Event()
        """Set, and replaced, whenever a run starts or is adopted."""

    @property
    def groups(self) -> ControlGroups:
        return self._groups

    def runs(self) -> list[ProcessRun]:
        """Return the runs that are not known to have ended."""
        return [run for run in self._runs if run.facts.exit is None]

    def _added(self, run: ProcessRun) -> ProcessRun:
        alive = (each for each in self.runs() if procfs.is_running(each.facts.shim_pid, each.facts.shim_start))
        self._runs = [*alive, run]
        remember_key(run.facts.keyed_ports, run.facts.port_key)
        self.run_added.set()
        self.run_added = trio.Event()
        return run

    async def start(self, launch: Launch, *, deadline: float) -> ProcessRun:
        if launch.is_build:
            launch = replace(launch, services_socket=self._services_socket)
        try:
            return await self._start(launch, deadline)
        except BaseException as error:  # cancelled, too: nobody would know of this run
            with trio.CancelScope(shield=True):
                await sweep(launch.run_folder, launch.run_id)
                await trio.to_thread.run_sync(_remove_secrets, str(launch.secrets_folder or ""))
            if isinstance(error, OSError):
                why = error.strerror or str(error)
                raise FailedError(f"{launch.replica_id} could not be started", why=why) from error
            raise

    async def _start(self, launch: Launch, deadline: float) -> ProcessRun:
        spec = await trio.to_thread.run_sync(self._prepare, launch)
        inherited = launch.stdio.descriptors if launch.stdio else ()
        options = {"daemonise": True, "umask": 0o077, "close_from": max(inherited, default=2) + 1}
        stages = [self._python, "-I", "-S", confine.__file__, json.dumps(options)]
        command = [*stages, self._python, "-I", "-S", SHIM, str(launch.run_folder)]
        try:
            with trio.fail_at(deadline):
                done = await trio.run_process(
                    command,
                    stdin=json.dumps(spec).encode(),
                    capture_stdout=True,
                    capture_stderr=True,
                    check=False,
                    start_new_session=True,
                    env={"PATH": os.defpath, "LANG": "C.UTF-8"},
                    cwd="/",
                    pass_fds=inherited,
                )
        except (OSError, trio.TooSlowError) as error:
            raise FailedError(f"the supervisor process of {launch.replica_id} did not start", why=str(error)) from error
        words = done.stdout.decode(errors="replace").split(maxsplit=1)
        if not words or words[0] != "ready":
            why = (done.stdout + done.stderr)[-400:].decode(errors="replace").strip()
            raise FailedError(f"{launch.replica_id} could not be started", why=why)
        try:
            facts = _facts(await _ask(launch.run_folder, launch.run_id, {"op": "status"}))
        except (OSError, FailedError) as error:
            ended = await trio.to_thread.run_sync(read_record, launch.run_folder)
            if ended is None or ended.run_id != launch.run_id or ended.exit is None:
                raise FailedError(
                    f"the supervisor process of {launch.replica_id} exited right after starting", why=str(error)
                ) from error
            facts = ended  # the app was quicker than we, and its shim hung up behind it
        return self._added(ProcessRun(launch.run_folder, facts))

    async def adopt(self, run_folder: Path, run_id: str, *, entitled: float, deadline: float) -> ProcessRun | None:
        with trio.move_on_at(deadline), suppress(OSError, UnavailableError, FailedError):
            answer = await _ask(run_folder, run_id, {"op": "adopt", "entitled": entitled})
            return self._added(ProcessRun(run_folder, _facts(answer)))
        # Whoever is told None will start another: so nothing of this one may be left.
        with trio.CancelScope(shield=True):
            await sweep(run_folder, run_id)
        return None

    async def abandon(self, run_folder: Path) -> None:
        await abandon(run_folder)

    def _prepare(self, launch: Launch) -> dict[str, Any]:
        """Ready the run's folder and its log's, and what the shim has to be told.

        What an earlier run left there was seen to be dead by whoever starts the next.
        """
        launch.log.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in (SOCKET_NAME, RECORD_NAME):
            (launch.run_folder / name).unlink(missing_ok=True)
        limits = replace(launch.limits, memory_bytes=launch.limits.memory_bytes or first_ceiling(self._groups.pool()))
        groups = self._groups.prepare(launch.group, limits)
        return self._spec(launch, groups)

    def _spec(self, launch: Launch, groups: tuple[str, ...]) -> dict[str, Any]:
        memory_bytes = launch.limits.memory_bytes and max(launch.limits.memory_bytes, MEMORY_BYTES_MIN)
        terminal = {"TERM": launch.stdio.terminal} if launch.stdio and launch.stdio.terminal else {}
        return {
            "run": launch.run_id,
            "argv": self._sandbox.wrap(launch, groups),
            "path": os.environ.get("PATH", os.defpath),
            "env": {**launch.environment, **terminal, "FREECLOUD_RUN": launch.run_id},
            "stdio": launch.stdio.descriptors if launch.stdio else None,
            "terminal": bool(terminal),
            "owner": self._sandbox.user_of(launch),
            "exclusive": launch.exclusive,
            "lock": str(launch.lock or ""),
            "stop_signal": launch.stop.signal,
            "has_keeper": launch.container is not None,
            "grace_s": launch.stop.grace_s,
            "renewal_limit_s": launch.renewal_limit_s,
            "entitled": launch.entitled,
            "secrets_folder": str(launch.secrets_folder or ""),
            "cgroups": groups,
            "resolver": etc_files.RESOLVER,
            "pids": launch.limits.pids,
            "descriptors": launch.limits.descriptors,
            "cores": launch.limits.cpu,
            "memory_bytes": 0 if self._groups.controls("memory") else memory_bytes,
            "oom_message": oom_message(memory_bytes, launch.memory_advice) if memory_bytes else SHORTAGE_MESSAGE,
            "shortage_message": SHORTAGE_MESSAGE,
            "memory_reserved_bytes": None if launch.is_essential else launch.memory_reserved_bytes,
            "is_unlimited": not memory_bytes,
            "hides_files": self._sandbox.hides_files or launch.container is not None,
            "sockets": self._sandbox.sockets(launch),
            "log": str(launch.log),
            "log_file_bytes_max": launch.limits.log_file_bytes,
            "log_files": LOG_FILES,
            "log_line_bytes_max": launch.limits.log_line_bytes,
            "log_bytes_per_s": LOG_BYTES_PER_S,
            "log_burst_bytes": LOG_BURST_BYTES,
        }


@dataclass(slots=True)
class ProcessRun:
    """The daemon's handle to an app command that runs under a shim (a supervisor process).

    It holds no connection, so it can be dropped at any time.
    """

    _folder: Path
    _facts: RunFacts
    _changed: trio.Event = field(default_factory=trio.Event)

    @property
    def facts(self) -> RunFacts:
        return self._facts

    async def renew(self, entitled: float) -> bool:
        try:
            self._update(_facts(await _ask(self._folder, self._facts.run_id, {"op": "renew", "entitled": entitled})))
        except OSError, UnavailableError, FailedError:
            return False
        return True

    async def wait_change(self, known: RunFacts) -> RunFacts:
        await trio.lowlevel.checkpoint()
        while self._facts == known:
            await self._changed.wait()
        return self._facts

    def _update(self, facts: RunFacts) -> None:
        """Take a status from the shim, unless a newer one has already arrived on another connection."""
        known = self._facts
        is_older = facts.oom_kills < known.oom_kills or len(facts.own_ports) < len(known.own_ports)
        if known.exit is None and not is_older and facts != known:
            self._facts = facts
            self._changed.set()
            self._changed = trio.Event()

    async def wait_exit(self) -> RunExit:
        """Returns also when the shim was killed: its app dies with it, and what is left is swept."""
        try:
            async with _connected(self._folder) as lines:
                await lines.send({"op": "watch", "run": self._facts.run_id, "changes": True})
                while self._facts.exit is None:
                    self._update(_facts(await lines.receive()))
        except OSError, FailedError:  # no shim any more: its record tells, or its absence
            record = await trio.to_thread.run_sync(read_record, self._folder)
            if record is not None and record.run_id == self._facts.run_id and record.exit is not None:
                self._update(record)
        if self._facts.exit is None:
            return await sweep(self._folder, self._facts.run_id)
        return self._facts.exit

    async def free_memory(self) -> None:
        """Kill the run because the machine is short of memory. Its exit gives that reason."""
        with suppress(OSError, UnavailableError, FailedError):  # it has ended, or the kernel's killer comes next
            await _ask(self._folder, self._facts.run_id, {"op": "free-memory"})

    async def pause(self) -> bool:
        """Stop all of the run's processes, for at most `PAUSE_S_MAX`. Return false if the run has ended.

        Raises:
            FailedError: They could not be stopped.
        """
        try:
            await _ask(self._folder, self._facts.run_id, {"op": "pause"})
        except (OSError, UnavailableError, FailedError) as error:
            if await self._has_ended():
                return False
            raise FailedError("cannot pause the app", why=getattr(error, "why", "") or str(error)) from error
        return True

    async def resume(self) -> str:
        """End a pause. Return why the run was not paused for the whole time, or ""."""
        try:
            await _ask(self._folder, self._facts.run_id, {"op": "resume"})
        except (OSError, UnavailableError, FailedError) as error:
            return getattr(error, "why", "") or str(error)
        return ""

    async def is_ending(self) -> bool:
        """Return whether the run has been asked to stop, or has ended."""
        try:
            status = await _ask(self._folder, self._facts.run_id, {"op": "status"})
        except OSError, UnavailableError, FailedError:
            return await self._has_ended()
        return bool(status["ending"] or status["exit"])

    async def _has_ended(self) -> bool:
        record = await trio.to_thread.run_sync(read_record, self._folder)
        return record is None or record.run_id != self._facts.run_id or record.exit is not None

    async def stop(self, grace_s: float) -> RunExit:
        with suppress(OSError, UnavailableError, FailedError):
            await _ask(self._folder, self._facts.run_id, {"op": "stop", "grace": grace_s})
        with trio.move_on_after(grace_s + STOP_SPARE_S):
            return await self.wait_exit()
        return await sweep(self._folder, self._facts.run_id)


async def abandon(folder: Path) -> None:
    """Make sure that nothing is alive of the last run in this folder."""
    facts = await trio.to_thread.run_sync(read_record, folder)
    if facts is not None:
        await sweep(folder, facts.run_id)


async def sweep(folder: Path, run_id: str) -> RunExit:
    """Make sure that nothing of this run is alive, and say how it ended.

    For a run whose shim doesn't answer: it ended long ago, was killed, hangs, or belongs to an earlier boot.
    """
    facts = await trio.to_thread.run_sync(read_record, folder)
    if facts is None or facts.run_id != run_id:
        facts = None
    if facts is not None and facts.exit is not None:
        return facts.exit
    await trio.to_thread.run_sync(_kill_run, folder, facts, run_id)
    await trio.to_thread.run_sync(_remove_secrets, facts.secrets_folder if facts is not None else "")
    return RunExit(code=None, signal=None, at_ms=0, reason="its supervisor process exited unexpectedly")


def read_record(folder: Path) -> RunFacts | None:
    """What the shim last wrote of its run; None when there is nothing, or nothing that can be read."""
    try:
        return _facts(json.loads((folder / RECORD_NAME).read_bytes()))
    except OSError, ValueError, ProtocolError:
        return None


def _kill_run(folder: Path, facts: RunFacts | None, run_id: str) -> None:
    """SIGKILL to the shim first, so that it reports nothing half done, then to all that carry the run's mark.

    A shim that was still starting has left no record: it is known by the folder on its command line.
    """
    pids = procfs.processes_with_arguments(SHIM, str(folder))
    if facts is not None and facts.boot_id == procfs.boot_id():
        pairs = ((facts.shim_pid, facts.shim_start), (facts.pid, facts.start_time))
        pids += [pid for pid, start in pairs if procfs.is_running(pid, start)]
    pids += procfs.processes_with(f"FREECLOUD_RUN={run_id}")
    for group in facts.cgroups if facts is not None else ():
        pids += procfs.numbers_in(f"{group}/cgroup.procs")  # this run's alone, whatever else they hide
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _remove_secrets(folder: str) -> None:
    """A shim does so when its run ends, unless it was killed or never began."""
    if folder:
        shutil.rmtree(folder, ignore_errors=True)


def _facts(answer: dict[str, Any]) -> RunFacts:
    try:
        ended = answer["exit"]
        message = str(answer.get("oom_message", oom_message(None)))
        is_oom = ended is not None and ended["reason"] == OUT_OF_MEMORY
        return RunFacts(
            run_id=answer["run"],
            shim_pid=int(answer["shim_pid"]),
            shim_start=int(answer["shim_start"]),
            pid=int(answer["pid"]),
            start_time=int(answer["start_time"]),
            group=int(answer["group"]),
            started_ms=int(answer["started_ms"]),
            boot_id=str(answer["boot_id"]),
            cgroups=tuple(map(str, answer.get("cgroups", ()))),
            secrets_folder=str(answer.get("secrets_folder", "")),
            reached=tuple((str(name), int(times)) for name, times in dict(answer.get("reached", {})).items()),
            oom_kills=int(answer.get("oom_kills", is_oom)),
            oom_message=message,
            memory_reserved_bytes=None if (reserved := answer.get("memory_reserved_bytes")) is None else int(reserved),
            is_unlimited=bool(answer.get("is_unlimited")),
            own_ports=tuple((int(own), int(port)) for own, port in answer.get("own_ports", ())),
            keyed_ports=tuple(map(int, answer.get("keyed_ports", ()))),
            port_key=bytes.fromhex(answer.get("port_key", "")),
            hides_files=_hides_files(answer),
            grace_s=float(answer.get("grace_s", STOP_GRACE_S)),
            exit=None
            if ended is None
            else RunExit(
                ended["code"], ended["signal"], int(ended["at_ms"]), str(ended["reason"]), message if is_oom else ""
            ),
        )
    except (KeyError, TypeError, ValueError) as error:
        raise ProtocolError("invalid response from the replica's supervisor process", why=repr(error)) from error


def _hides_files(answer: dict[str, Any]) -> bool:
    """Read that from a status. Older shims omit it, and showed the files only under root without bubblewrap."""
    return bool(answer.get("hides_files", os.getuid() != 0 or answer["group"] != answer["pid"]))


async def _ask(folder: Path, run_id: str, request: dict[str, Any]) -> dict[str, Any]:
    """One question, one answer.

    Raises:
        OSError: There is no shim (any more).
        UnavailableError: It refused; `stable_code` is `shim.` and its word.
        FailedError: It hung up, or didn't answer in time.
    """
    with trio.move_on_after(ASK_S_MAX):
        async with _connected(folder) as lines:
            await lines.send({**request, "run": run_id})
            answer = await lines.receive()
            if answer.get("ok") is not True:
                raise UnavailableError(
                    "the replica's supervisor process rejected the request",
                    why=str(answer.get("why")),
                    code=f"shim.{answer.get('code')}",
                )
            return answer
    raise FailedError("the replica's supervisor process is not responding", why=f"timed out after {ASK_S_MAX:g} s")


class _Lines:
    """Exchanges newline-delimited JSON with an app's supervisor process over that process's control socket."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._received = b""

    async def send(self, request: dict[str, Any]) -> None:
        await self._stream.send_all(json.dumps({"v": PROTOCOL_VERSION, **request}).encode() + b"\n")

    async def receive(self) -> dict[str, Any]:
        while b"\n" not in self._received:
            chunk = await self._stream.receive_some(ANSWER_BYTES_MAX)
            self._received += chunk
            if not chunk or len(self._received) > ANSWER_BYTES_MAX:
                raise FailedError("the replica's supervisor process closed the connection")
        line, _, self._received = self._received.partition(b"\n")
        try:
            answer = json.loads(line)
        except ValueError as error:
            raise ProtocolError("invalid response from the replica's supervisor process", why=str(error)) from error
        if not isinstance(answer, dict):
            raise ProtocolError("invalid response from the replica's supervisor process", why="expected a JSON object")
        return answer


@asynccontextmanager
async def _connected(folder: Path) -> AsyncIterator[_Lines]:
    path, folder_fd = str(folder / SOCKET_NAME), -1
    if len(os.fsencode(path)) > SOCKET_PATH_MAX:
        folder_fd = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        path = f"/proc/self/fd/{folder_fd}/{SOCKET_NAME}"
    sock = trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM)
    try:
        try:
            await sock.connect(path)
        finally:
            if folder_fd >= 0:
                os.close(folder_fd)
        yield _Lines(trio.SocketStream(sock))
    except trio.BrokenResourceError as error:
        raise FailedError("the replica's supervisor process closed the connection", why=str(error)) from error
    finally:
        sock.close()
