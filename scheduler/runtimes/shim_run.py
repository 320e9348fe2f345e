# ruff: noqa: PTH105, PTH123
# `pathlib` would double what a shim weighs.
"""The main loop of the shim, the process that supervises one app. `shim.py` describes its design and protocol."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _socket
import os
import select
import time

from mesh.loop.linux_calls import memory_file
from scheduler.runtimes.procfs import boot_id, boottime, kill, kill_group, numbers_in, start_time_of
from scheduler.runtimes.shim_control import Client, ControlSocket
from scheduler.runtimes.shim_files import drain, give_streams, move_up, remove_folder
from scheduler.runtimes.shim_limits import LimitWatch
from scheduler.runtimes.shim_log import LogRateLimiter, RotatedLog
from scheduler.runtimes.shim_memory import MemoryWatch, OomKills
from scheduler.runtimes.shim_pause import Pause
from scheduler.runtimes.shim_resolver import ResolverCopy
from scheduler.runtimes.shim_share import FairShare
from scheduler.runtimes.shim_sockets import SocketBroker
from scheduler.runtimes.shim_stop import GracePeriod
from scheduler.runtimes.shim_wire import OUT_OF_MEMORY, PROTOCOL_VERSION, UNATTENDED_GRACE_S, decode, encode, refusal

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from scheduler.runtimes.shim_binds import OwnPorts

INFO_BYTES_MAX = 4096
READ_BYTES = 64 * 1024
REAP_S_MAX = 5.0
"""How long the dead are waited for after SIGKILL: a process in an uninterruptible wait must not keep the shim."""

SIGKILL = 9

DEFAULT_SIGNALS = ("PIPE", "XFSZ", "HUP", "CHLD", "TERM", "INT", "QUIT", "TSTP", "TTIN", "TTOU", "USR1", "USR2")
"""Reset for the app: the shim, or a daemon that was started in the background, may be ignoring them."""


class Shim:
    """Supervises one app process from start to exit: logs its output, enforces its lease and serves the daemon."""

    def __init__(self, folder: str, spec: dict[str, Any]) -> None:
        self.folder = folder
        self.spec = spec
        self.run_id = str(spec["run"])
        self.forsaken = False  # no daemon came back: what it would tidy up is ours to tidy up
        self.exclusive = bool(spec["exclusive"])
        self.limit_s = float(spec["renewal_limit_s"])
        self.entitled = float(spec["entitled"])
        self.secrets_folder = str(spec["secrets_folder"])
        self.cgroups = [str(path) for path in spec["cgroups"]]
        self.log = RotatedLog(
            str(spec["log"]),
            file_bytes_max=int(spec["log_file_bytes_max"]),
            files=int(spec["log_files"]),
            line_bytes_max=int(spec["log_line_bytes_max"]),
        )
        self.flow = LogRateLimiter(int(spec["log_bytes_per_s"]), int(spec["log_burst_bytes"]), refill_bytes=READ_BYTES)
        self.limits = LimitWatch(self.log, self.cgroups, pids=int(spec["pids"]), descriptors=int(spec["descriptors"]))
        self.poll = select.poll()
        self.handlers: dict[int, Callable[[], object]] = {}
        self.output: dict[int, str] = {}
        self.output_paused = False
        self.pid = 0
        self.group = 0
        self.start_time = 0
        self.started_ms = 0
        self.info = b""
        self.is_confined = False  # the sandbox has closed the info pipe; before that, there is no app to wait for
        self.kill_at = 0.0  # monotonic; 0: nobody asked for an end yet
        self.stop_signal, self.grace_s = str(spec.get("stop_signal", "SIGTERM")), float(spec.get("grace_s", 10.0))
        self.has_keeper = bool(spec.get("has_keeper"))
        self.grace: GracePeriod | None = None  # from the stop signal until SIGKILL
        self.end_reason = "exited"
        self.exit: dict[str, Any] | None = None
        self.leftovers = 0
        self.signals = -1
        self.sockets: SocketBroker | None = None
        self.own_ports: OwnPorts | None = None
        self.announced_ports = 0
        self.share = FairShare(self.cgroups, float(spec.get("cores", 1.0)))
        self.memory = MemoryWatch(int(spec["memory_bytes"])) if spec.get("memory_bytes") else None
        self.pause = Pause()
        self.resolver = ResolverCopy(str(spec.get("resolver", "")), folder, self.log)
        self.oom_kills = OomKills(self.cgroups)
        self.oom_message = str(spec.get("oom_message", f"killed: {OUT_OF_MEMORY}"))
        self.shortage_message = str(spec.get("shortage_message", self.oom_message))
        self.launch_facts = {name: spec.get(name) for name in ("memory_reserved_bytes", "is_unlimited", "hides_files")}

    # --- starting ------------------------------------------------------------------------------------------------

    def take_lock(self) -> None:
        """Lock the file that lets one replica at a time write to an app's volumes, until this process exits."""
        if path := self.spec.get("lock"):
            import fcntl

            try:
                fcntl.flock(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise OSError("another replica is still using the volumes") from error

    def listen(self) -> None:
        """Take the control socket, in the run's folder."""
        os.chdir(self.folder)
        self.control = ControlSocket("control.sock", watch=self._watch, unwatch=self._unwatch, serve=self.serve)

    def catch_signals(self) -> None:
        """A child's end and SIGTERM become a readable descriptor; a hang-up is nothing to a shim."""
        reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        _signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        _signal.signal(_signal.SIGCHLD, lambda number, frame: None)
        _signal.signal(_signal.SIGTERM, lambda *_: self.end("its supervisor process received SIGTERM", self.grace_s))
        _signal.signal(_signal.SIGHUP, _signal.SIG_IGN)
        self.signals = reader
        self._watch(reader, lambda: drain(reader))

    def spawn(self) -> None:
        """Start the app. Its environment goes by a descriptor: the stages before the sandbox must not obey it."""
        stdio = self.spec.get("stdio") or [os.open("/dev/null", os.O_RDWR), self._log_pipe("o"), self._log_pipe("e")]
        give_streams(stdio if self.spec.get("stdio") else stdio[1:], self.spec.get("owner"), self.log)
        info_reader, info_writer = os.pipe2(os.O_CLOEXEC)
        sockets_writer = self._open_broker()
        env_fd = memory_file("environment")
        os.write(env_fd, encode(self.spec["env"]).encode())
        os.lseek(env_fd, 0, os.SEEK_SET)
        # Moved far up first: a descriptor that is 3 or 4 already must not be overwritten by its neighbour.
        sources = [move_up(fd) for fd in (*stdio, info_writer, env_fd, sockets_writer)]
        argv = [str(part) for part in self.spec["argv"]]
        environment = {"PATH": str(self.spec["path"]), "SHIM_PID": str(os.getpid()), "LANG": "C.UTF-8"}
        signals = [getattr(_signal, f"SIG{name}") for name in DEFAULT_SIGNALS]
        # Either way the app leads a process group.
        if self.spec.get("terminal"):
            from scheduler.runtimes.shim_session import spawn_in_session

            self.pid = spawn_in_session(argv, environment, sources, signals)
        else:
            actions = [(os.POSIX_SPAWN_DUP2, fd, place) for place, fd in enumerate(sources)]
            self.pid = os.posix_spawn(
                argv[0], argv, environment, file_actions=actions, setsigmask=[], setsigdef=signals, setpgroup=0
            )
        for fd in sources:
            os.close(fd)
        self.spec = {}  # it held the app's secrets
        self.group = self.pid
        self.start_time = start_time_of(self.pid)
        self.started_ms = int(time.time() * 1000)
        os.set_blocking(info_reader, False)
        self._watch(info_reader, lambda: self.read_info(info_reader))
        self.write_status()
        self.log.note(f"started, pid {self.pid}")

    def _log_pipe(self, stream: str) -> int:
        """Return the writing end of a new pipe into the log."""
        reader, writer = os.pipe2(os.O_CLOEXEC)
        os.set_blocking(reader, False)
        self.output[reader] = stream
        self._watch(reader, lambda: self.read_output(reader))
        return writer

    def _open_broker(self) -> int:
        """The app's end of the channel to the maker of its sockets."""
        ours, theirs = _socket.socketpair(_socket.AF_UNIX, _socket.SOCK_STREAM | _socket.SOCK_CLOEXEC)
        wanted = self.spec.get("sockets")
        if wanted and wanted.get("own_ports"):
            from scheduler.runtimes.shim_binds import OwnPorts

            self.own_ports = OwnPorts(int(wanted["port"]))
        if wanted:
            self.sockets = SocketBroker(
                ours,
                owner=wanted["owner"],
                port=int(wanted["port"]),
                database=int(wanted["database"]),
                supervised=bool(wanted["supervised"]),
                connect_number=int(wanted["connect"]),
                watch=self._watch,
                unwatch=self._unwatch,
                unix_sockets=wanted.get("unix_sockets", False),
                local_ports=wanted.get("local_ports", ()),
                note=self.log.note,
                uses=wanted.get("uses", ()),
                services_socket=wanted.get("services_socket", ""),
                app=wanted.get("app", ""),
                networks=wanted.get("networks"),
                own_ports=self.own_ports,
                on_bind=self._announce_ports,
                held_modes=wanted.get("held_modes", ()),
                private_folders=wanted.get("private_folders", ()),
                port_keys={port: bytes.fromhex(key) for port, key in wanted.get("port_keys", ())},
            )
        return int(theirs.detach())

    def _announce_ports(self) -> None:
        if self.own_ports and (count := len(self.own_ports.pairs())) > self.announced_ports:
            self.announced_ports = count
            self.control.announce(self.status())

    # --- the loop ------------------------------------------------------------------------------------------------

    def run(self) -> None:
        """Serve until the app has ended and everything that it left behind is dead."""
        while self.exit is None:
            ready = self.poll.poll(self.next_wake_ms())
            # Before any request: a renewal that comes after the end of the lease must not revive it.
            self.check_lease()
            for fd, _ in ready:
                handler = self.handlers.get(fd)
                if handler is not None:
                    handler()
            self.check_time()
            self.reap()
        self.finish()

    def next_wake_ms(self) -> int:
        """Milliseconds to the next thing that is due.

        `poll` counts by a clock that stands still in suspend, the lease does not: hence never longer than an eighth
        of the limit, which is one second for an exclusive app.
        """
        waits = [self.limit_s / 8]
        if self.kill_at:
            waits.append(self.kill_at - time.monotonic())
        if not self.forsaken:
            waits.append(self.entitled + self.limit_s - boottime())
        if self.memory and (self.grace or not self.kill_at):
            waits.append(self.memory.wait_s())
        if self.share.possible:
            waits.append(self.share.wait_s())
        if self.output_paused:
            waits.append(self.flow.wait_s())
        pauses = [part.wait_s() for part in (self.sockets, self.oom_kills, self.grace, self.pause) if part]
        waits += [pause_s for pause_s in pauses if pause_s is not None]
        return max(0, int(min(waits) * 1000) + 1)

    def check_lease(self) -> None:
        if not self.forsaken and boottime() >= self.entitled + self.limit_s:
            self.forsaken = True
            # An exclusive app may run elsewhere soon: no grace for it.
            grace_s = 0.0 if self.exclusive else min(self.grace_s, UNATTENDED_GRACE_S)
            self.end(f"no contact with the daemon for {self.limit_s:g} s", grace_s)

    def check_time(self) -> None:
        now = time.monotonic()
        self.pause.check()
        self.resolver.check()
        if self.grace:
            self.grace.check()
        if self.kill_at and now >= self.kill_at:
            if self.grace:
                self.log.note(f"killing the processes that did not exit in time after {self.stop_signal}")
            self.grace = None
            self.kill_all()
            self.kill_at = now + 1.0  # again, should something have been forked meanwhile
        if self.output_paused and not self.flow.wait_s():
            self.output_paused = False
            for fd in self.output:
                self.poll.register(fd, select.POLLIN)
        if self.sockets:
            self.sockets.check_time()
        if self.share.possible:
            self.share.check()
        if self.memory and (self.grace or not self.kill_at) and self.memory.is_over():
            self.kill_for_memory()
        if self.oom_kills.check():
            self.blame_machine()
            self.log.note(f"a child process was {self.oom_message}")
            self.control.announce(self.status())
        self.control.drop_silent()

    def kill_for_memory(self) -> None:
        self.oom_kills.count += 1
        self.grace, self.end_reason = None, OUT_OF_MEMORY
        self.end(OUT_OF_MEMORY, 0.0)

    def blame_machine(self) -> None:
        """Do not advise a higher limit after a kill that the limit did not cause."""
        if self.oom_kills.is_machine_short():
            self.oom_message = self.shortage_message

    def end(self, reason: str, grace_s: float) -> None:
        """Ask the app to end; SIGKILL follows after `grace_s`. A second call can only bring the end nearer."""
        kill_at = time.monotonic() + grace_s
        self.pause.interrupt("the app was stopped during the pause")
        if not self.kill_at:
            self.end_reason = reason
            self.log.note(f"stopping: {reason}")
            if grace_s > 0 and self.group:
                if self.is_confined:
                    self.grace = GracePeriod(self.pid, self.group, is_keeper=self.has_keeper)
                    self.grace.begin(self.stop_signal)
                else:
                    kill_group(self.group, _signal.SIGTERM)
        self.kill_at = min(self.kill_at or kill_at, kill_at)

    def reap(self) -> None:
        """Collect dead children: the app itself, and orphans that came to us as their subreaper."""
        while self.exit is None:
            try:
                child = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            except ChildProcessError:
                return
            if child is None:
                return
            if child.si_pid == self.pid:
                if self.grace and self.group == self.pid and self.grace.has_survivors():
                    return
                # Still a zombie, so that its number cannot belong to a stranger while its group is killed.
                self.kill_all()
                status = os.waitpid(self.pid, 0)[1]
                self.explain_exit(failed=status != 0)
                self.reap_leftovers()
                self.exit = {
                    "code": os.WEXITSTATUS(status) if os.WIFEXITED(status) else None,
                    "signal": os.WTERMSIG(status) if os.WIFSIGNALED(status) else None,
                    "at_ms": int(time.time() * 1000),
                    "reason": self.end_reason,
                    # Bubblewrap's own second process is none of the app's.
                    "leftovers": 0 if self.has_keeper else max(0, self.leftovers - (self.group != self.pid)),
                }
            else:
                os.waitpid(child.si_pid, 0)

    def kill_all(self) -> None:
        """SIGKILL to whatever the app is or was: group, control groups, and all that fell to us as orphans."""
        kill_group(self.group, SIGKILL)
        kill_group(self.pid, SIGKILL)
        for path in self.cgroups:
            for pid in numbers_in(f"{path}/cgroup.procs"):
                kill(pid, SIGKILL)
        me = os.getpid()
        for pid in numbers_in(f"/proc/{me}/task/{me}/children"):
            kill(pid, SIGKILL)

    def explain_exit(self, *, failed: bool) -> None:
        """Blame the memory limit if the app failed on its own right after the kernel killed one of its processes."""
        unreported = self.oom_kills.finish()
        self.blame_machine()
        if failed and not self.kill_at and self.oom_kills.is_recent():
            self.end_reason = OUT_OF_MEMORY
        elif unreported:
            self.log.note(f"a child process was {self.oom_message}")

    def reap_leftovers(self) -> None:
        """After the app: kill and collect what it left, each generation falling to us in turn."""
        deadline = time.monotonic() + REAP_S_MAX
        while time.monotonic() < deadline:
            try:
                pid, _ = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid:
                self.leftovers += 1
                continue
            self.kill_all()
            drain(self.signals)
            select.select([self.signals], [], [], 0.01)
        self.log.note("some of the app's processes could not be killed")

    def finish(self) -> None:
        """The last acts, in the order that a daemon may rely on: log, record, secrets, socket, watchers."""
        for fd in list(self.output):
            for _ in range(64):  # what a dead app can have left in a pipe is 64 KiB, unless somebody else holds it
                if not self.read_output(fd):
                    break
        self.limits.look()
        self.log.finish()
        if self.end_reason == OUT_OF_MEMORY:
            self.log.note(self.oom_message)
        self.log.note(f"ended: {_describe(self.exit or {})}")
        self.write_status()
        remove_folder(self.secrets_folder)
        for path in self.cgroups:
            remove_folder(path)
            parent = os.path.dirname(path)  # noqa: PTH120
            if self.forsaken and os.path.basename(parent).startswith("freecloud-"):  # noqa: PTH119
                remove_folder(parent)  # the node's own, when the last of its runs goes
        self.control.close(self.status())

    # --- output and information ----------------------------------------------------------------------------------

    def read_output(self, fd: int) -> bool:
        """Take one chunk; False when there is none (yet, or ever again)."""
        try:
            chunk = os.read(fd, READ_BYTES)
        except BlockingIOError:
            return False
        if not chunk:
            self._unwatch(fd)
            del self.output[fd]
            os.close(fd)
            return False
        self.flow.take(self.log.feed(self.output[fd], chunk))
        if self.exit is None and self.flow.wait_s() and not self.output_paused:
            self.output_paused = True
            for each in self.output:
                self.poll.unregister(each)
        return True

    def read_info(self, fd: int) -> None:
        """What bubblewrap says of the process that it started: signals go to that one's group, not to bubblewrap's."""
        chunk = os.read(fd, INFO_BYTES_MAX)
        self.info += chunk
        if chunk and len(self.info) < INFO_BYTES_MAX:
            return
        self._unwatch(fd)
        os.close(fd)
        self.is_confined = True
        if self.info:
            try:
                self.group = int(decode(self.info.decode())["child-pid"])
            except (ValueError, KeyError) as error:
                self.log.note(f"the sandbox did not report a process id: {error}")
            self.write_status()

    # --- control -------------------------------------------------------------------------------------------------

    def serve(self, client: Client, request: dict[str, Any]) -> dict[str, Any]:
        """Do one request; the answer holds the run's status, or says why not."""
        if request.get("v") != PROTOCOL_VERSION:
            return refusal("version", f"the supervisor process uses protocol version {PROTOCOL_VERSION}")
        if request.get("run") != self.run_id:
            return refusal("run", f"the supervisor process belongs to run {self.run_id}")
        match request:
            case {"op": "status"}:
                pass
            case {"op": "watch"}:
                client.watching, client.wants_changes = True, request.get("changes") is True
            case {"op": "renew" | "adopt" as op, "entitled": float() | int() as entitled}:
                if self.forsaken or self.end_reason not in ("exited", "stopped"):
                    return refusal("ending", self.end_reason)
                self.entitled = max(self.entitled, min(float(entitled), boottime()))
                self.limits.look()
                if op == "adopt":
                    self.log.note("reattached to the restarted daemon")
            case {"op": "stop", "grace": float() | int() as grace}:
                self.end("stopped", max(0.0, float(grace)))
            case {"op": "free-memory"}:
                self.oom_message = self.shortage_message
                self.kill_for_memory()
            case {"op": "pause"}:
                if not self.pause.begin():
                    return refusal("pause", self.pause.problem)
            case {"op": "resume"}:
                self.pause.interrupt("")
                if self.pause.problem:
                    return refusal("pause", self.pause.problem)
            case _:
                return refusal("request", "unknown operation")
        return self.status()

    def status(self) -> dict[str, Any]:
        me = os.getpid()
        return {
            "v": PROTOCOL_VERSION,
            "ok": True,
            "run": self.run_id,
            "shim_pid": me,
            "shim_start": start_time_of(me),
            "pid": self.pid,
            "start_time": self.start_time,
            "group": self.group,
            "started_ms": self.started_ms,
            "boot_id": boot_id(),
            "ending": bool(self.kill_at),
            "grace_s": self.grace_s,
            "cgroups": self.cgroups,
            "secrets_folder": self.secrets_folder,
            "exit": self.exit,
            "reached": self.limits.reached(),
            "oom_kills": self.oom_kills.count,
            "oom_message": self.oom_message,
            "own_ports": self.own_ports.pairs() if self.own_ports else [],
            "port_key": self.sockets.key.hex() if self.sockets else "",
            "keyed_ports": self.sockets.keyed_ports if self.sockets else [],
            **self.launch_facts,
        }

    def write_status(self) -> None:
        """The record that a daemon finds when this process is gone: whole, or the one before."""
        try:
            with open("status.new", "w") as file:
                file.write(encode(self.status()))
            os.replace("status.new", "status.json")
        except OSError as error:
            self.log.note(f"cannot write the status file: {error}")

    def _watch(self, fd: int, handler: Callable[[], object], events: int = select.POLLIN) -> None:
        self.handlers[fd] = handler
        self.poll.register(fd, events)

    def _unwatch(self, fd: int) -> None:
        if self.handlers.pop(fd, None) is not None and not (self.output_paused and fd in self.output):
            self.poll.unregister(fd)


def _describe(facts: dict[str, Any]) -> str:
    how = f"signal {facts['signal']}" if facts.get("signal") is not None else f"exit status {facts.get('code')}"
    left = f", killed {facts['leftovers']} leftover processes" if facts.get("leftovers") else ""
    why = "" if facts.get("reason") == "exited" else f" ({facts.get('reason')})"
    return f"{how}{why}{left}"
