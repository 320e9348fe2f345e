"""The steps of the launcher, which `launcher.py` describes."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _socket
import fcntl
import os
import resource
import select
import stat

from scheduler.containers import launcher_calls as calls
from scheduler.containers import launcher_runc, launcher_view
from scheduler.containers.launcher_calls import LaunchError
from scheduler.containers.launcher_clients import ClientSockets
from scheduler.containers.launcher_keeper import SIGNALS, Keeper
from scheduler.containers.launcher_network import TAP, Slirp, bring_up
from scheduler.containers.launcher_paths import CONTAINER_ETC, GET_NAMESPACES, HELD_CALLS, SOCKET_NAME, WATCH_COMMAND
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_wire import ENV_FD, INFO_FD, SOCKETS_FD, decode, encode

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from scheduler.shares.setgid_folders import HeldCalls

TIOCSCTTY = 0x540E
BACKLOG = 256

FILE_CAPABILITIES = (0, 1, 2, 3, 4, 5, 6, 7, 27, 31)
"""All that a tool needs to copy files with their owners: CHOWN to SETUID, MKNOD and SETFCAP."""

SETTINGS = {
    "user/max_user_namespaces": "0",
    "net/ipv4/ip_unprivileged_port_start": "0",
    "net/ipv4/ping_group_range": "0 65535",
    "net/ipv4/tcp_max_tw_buckets": "2048",  # the ingress connects for each POST, and TIME_WAIT would hold every port
}


def main(plan_or_path: str, command: list[str]) -> None:
    try:
        plan = decode(plan_or_path if plan_or_path.startswith("{") else read_file(plan_or_path).decode())
        if plan["kind"] == "bare":
            _enter_user_namespace(plan["ids"])
            calls.execute(command, dict(os.environ))
        Launcher(plan, command).run()
    except (LaunchError, OSError) as error:
        calls.fail(error)


class Launcher:
    """Starts one container, command or tool, and exits as it does."""

    def __init__(self, plan: dict[str, Any], command: list[str]) -> None:
        self._plan = plan
        self._command = command
        self._listener: _socket.socket | None = None
        self._slirp: Slirp | None = None
        self._held_calls: HeldCalls | None = None
        self._has_view = False
        self._sockets = ClientSockets(plan.get("network", {}).get("address", ""))
        with open(ENV_FD, "rb", closefd=False) as file:
            self._environment: dict[str, str] = decode(file.read().decode())
        for fd in (INFO_FD, ENV_FD, SOCKETS_FD):
            os.set_inheritable(fd, False)

    def run(self) -> None:
        plan = self._plan
        calls.close_from(SOCKETS_FD + 1)
        _die_with_shim()
        for path in plan["cgroups"]:
            calls.write_file(f"{path}/cgroup.procs", "0")
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        _signal.signal(_signal.SIGINT, _signal.SIG_DFL)
        if plan["terminal"]:
            fcntl.ioctl(0, TIOCSCTTY, 0)
        for fd in range(3):
            if stat.S_ISFIFO(os.fstat(fd).st_mode):
                os.fchmod(fd, 0o666)  # any user of the container can then open /dev/stdout
        if plan.get("copies"):
            from mesh.file_copy import serve  # now, while the daemon's files are in view

            self._copy = serve
        if any(folder["writable"] for folder in plan.get("folders", ())):
            from scheduler.shares.setgid_folders import HeldCalls

            self._held_calls = HeldCalls()
        if plan["kind"] == "exec":
            self._join_container()
        else:
            self._create_namespaces()
        _die_with_shim()  # a change of user has cleared it
        self._supervise({"container": self._container, "exec": self._exec, "tool": self._tool}[plan["kind"]])

    def _create_namespaces(self) -> None:
        plan = self._plan
        if "lock" in plan:
            fcntl.flock(os.open(plan["lock"], os.O_RDONLY | os.O_CREAT, 0o600), fcntl.LOCK_SH)
        if plan["kind"] == "container":
            self._listener = _listen(plan["run_folder"])
        else:
            calls.write_file("/proc/self/oom_score_adj", str(plan["oom_score"]))
        os.umask(0o022)
        self._has_view = os.geteuid() == 0 and not plan["ids"].get("is_nested")
        if self._has_view:
            calls.unshare(calls.NEW_MOUNT, "a mount namespace")
            launcher_view.build(plan, plan["ids"]["uid"][0][0])
        _enter_user_namespace(plan["ids"])
        flags = calls.NEW_MOUNT | calls.NEW_CGROUP | calls.NEW_IPC | calls.NEW_UTS | calls.NEW_NET | calls.NEW_PID
        calls.unshare(flags, "the container's namespaces")
        os.chdir("/")  # so that it follows when the keeper changes the root directory

    def _join_container(self) -> None:
        """Enter the namespaces of the container's keeper, which kills the command once our connection closes."""
        self._channel = channel = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
        try:
            os.chdir(self._plan["container"])
            channel.connect(SOCKET_NAME)
            channel.send(GET_NAMESPACES)
            namespaces = calls.receive_descriptors(channel)[1]
        except FileNotFoundError, ConnectionError:
            namespaces = []
        if not namespaces:
            raise LaunchError("the container is not running")
        if os.geteuid() == 0:
            os.setgroups([])
        calls.join(namespaces[0])
        calls.unshare(calls.NEW_CGROUP, "a cgroup namespace")
        mark = os.open("/proc/self/ns/cgroup", os.O_RDONLY)
        calls.send_descriptors(channel, WATCH_COMMAND, [mark])
        if not channel.recv(1):
            raise LaunchError("the container is not running")
        for namespace in namespaces[1:]:
            calls.join(namespace)
        for fd in (mark, *namespaces):
            os.close(fd)
        _become_root()
        os.umask(0o022)

    def _supervise(self, start: Callable[[], int]) -> None:
        """Fork the keeper, tell the shim its pid, and end in the way that the first process did."""
        reader, writer = os.pipe()

        def keep() -> None:
            os.close(reader)
            calls.prctl(calls.PR_SET_PDEATHSIG, _signal.SIGKILL)
            poll = select.poll()
            poll.register(writer, 0)
            if poll.poll(0):
                return  # the launcher died before the signal was set
            _signal.pthread_sigmask(_signal.SIG_BLOCK, SIGNALS)
            first = start()
            for fd in (INFO_FD, ENV_FD, SOCKETS_FD):
                os.close(fd)
            stop_signal = getattr(_signal, self._plan["stop_signal"])
            loop = Keeper(first, stop_signal, self._slirp, self._listener, self._sockets)
            os.write(writer, b"%d" % loop.wait(self._held_calls))

        keeper = calls.fork(keep)
        os.write(INFO_FD, encode({"child-pid": keeper}).encode())
        for fd in (writer, INFO_FD, ENV_FD, SOCKETS_FD):
            os.close(fd)
        own_status = os.waitpid(keeper, 0)[1]
        code = os.waitstatus_to_exitcode(int(os.read(reader, 32) or own_status))
        if code < 0:
            if -code != _signal.SIGKILL:
                _signal.signal(-code, _signal.SIG_DFL)
            os.kill(os.getpid(), -code)
        os._exit(code if code >= 0 else 128 - code)

    # --- in the keeper -------------------------------------------------------------------------------------------

    def _prepare(self) -> None:
        if not self._has_view:  # only a process in the new PID namespace may mount its /proc
            launcher_view.build(self._plan, 0)
        launcher_view.mount_kernel_folders(self._plan["cgroups"])
        for name, value in SETTINGS.items():
            calls.write_file(f"/proc/sys/{name}", value)
        bring_up("lo")
        if "network" in self._plan:
            self._slirp = Slirp(self._plan["network"])

    def _container(self) -> int:
        plan = self._plan
        self._prepare()
        launcher_view.mount_rootfs(len(plan["layers"]), plan["remove"], is_volatile=plan["is_volatile"])
        launcher_runc.write_config(plan, self._command, self._environment)
        if plan["config"]["root"]["readonly"]:
            calls.make_read_only(CONTAINER_ETC)
        assert self._slirp is not None
        self._slirp.configure()
        try:
            self._sockets.enable((TAP, "lo"))
        except OSError as error:
            why = f"the kernel has no policy routing: {error.strerror}"
            os.write(2, f"freecloud: published ports will hide their clients' addresses, because {why}\n".encode())
        if self._held_calls is not None:
            self._held_calls.listen(HELD_CALLS)
        return launcher_runc.start_container(plan)

    def _exec(self) -> int:
        self._channel.close()
        calls.prctl(calls.PR_SET_CHILD_SUBREAPER, 1)
        if self._plan["copies"]:
            return calls.fork(self._become_copy)
        return launcher_runc.start_command(self._plan, self._command, self._environment)

    def _become_copy(self) -> None:
        """Copy files without a program of the image. The container's processes cannot see this one."""
        launcher_runc.enter_files()
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, SIGNALS)
        os._exit(self._copy(self._command[0], self._command[1], is_container=True))

    def _tool(self) -> int:
        plan = self._plan
        self._prepare()
        if "layers" in plan:
            launcher_view.mount_image(len(plan["layers"]), plan["image_folder"])
        if self._slirp is not None:
            self._slirp.configure()
        for name in plan.get("files", ()):
            os.close(os.open(f"/etc/{name}", os.O_RDONLY | os.O_CREAT, 0o644))
            calls.mount(f"{CONTAINER_ETC}/{name}", f"/etc/{name}", flags=calls.MS_BIND)
        return calls.fork(self._become_tool)

    def _become_tool(self) -> None:
        plan = self._plan
        os.chdir(plan["work"])
        for name, (soft, hard) in plan["rlimits"].items():
            resource.setrlimit(getattr(resource, f"RLIMIT_{name.upper()}"), (soft, hard))
        if not plan["may_mount"]:
            calls.keep_capabilities(FILE_CAPABILITIES)
        if "guard" in plan:
            calls.apply_guard(plan["guard"])
        calls.close_from(3)
        calls.execute(self._command, plan["environment"] | self._environment)


def _die_with_shim() -> None:
    calls.prctl(calls.PR_SET_PDEATHSIG, _signal.SIGKILL)
    if os.getppid() != int(os.environ["SHIM_PID"]):
        os._exit(128 + _signal.SIGKILL)


def _listen(folder: str) -> _socket.socket:
    os.chdir(folder)  # the whole path may be too long for a socket's address
    if os.access(SOCKET_NAME, os.F_OK):
        os.unlink(SOCKET_NAME)  # noqa: PTH108
    listener = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    listener.bind(SOCKET_NAME)
    listener.listen(BACKLOG)
    return listener


def _enter_user_namespace(ids: dict[str, Any]) -> None:
    """Become root in a new user namespace. Only a process that has stayed outside can map its ids."""
    me, (reader, writer) = os.getpid(), os.pipe()

    def map_ids() -> None:
        os.close(writer)
        if os.read(reader, 1):
            _map_ids(me, ids)

    helper = calls.fork(map_ids)
    calls.unshare(calls.NEW_USER, "a user namespace")
    os.write(writer, b"1")
    os.close(reader)
    os.close(writer)
    if os.waitpid(helper, 0)[1]:
        raise LaunchError("cannot map the user ids of containers")
    _become_root()


def _map_ids(pid: int, ids: dict[str, Any]) -> None:
    helpers = []
    for kind, program in zip(("uid", "gid"), ids["programs"], strict=True):
        rows, inner = [], 0
        for first, count in ids[kind]:
            rows.append(f"{inner} {first} {count}")
            inner += count
        if os.geteuid() == 0:
            calls.write_file(f"/proc/{pid}/{kind}_map", "\n".join(rows))
        else:
            helpers.append(calls.spawn([program, str(pid), *" ".join(rows).split()]))
    if any([os.waitpid(helper, 0)[1] for helper in helpers]):  # noqa: C419 - it waits for both
        os._exit(1)  # they have said why


def _become_root() -> None:
    os.setgroups([])
    os.setresgid(0, 0, 0)
    os.setresuid(0, 0, 0)
