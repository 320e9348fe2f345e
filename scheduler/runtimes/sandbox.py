"""The sandbox levels that isolate an app from this machine, in fallback order.

    bubblewrap   private file system, process, IPC and host name namespaces; also its own uid if the daemon is root
    uid          its own uid; needs root, and is used where namespaces are unavailable (most containers)
    landlock     the daemon's uid, with only listed paths, no signals to outside processes and no others' unix sockets
    none         no isolation; only if the node was started with --unsandboxed

Where the kernel allows a mount namespace, the uid and landlock levels use one to give the app the view that bubblewrap
does: the system's programs, its own /tmp, /dev/shm, passwd, group and hosts, and its folder at a fixed path. Without
one, the uid level hides the machine's files with Landlock. Without either, it needs the owner's consent.

This module only turns a `Launch` into a command line. `bwrap` and `confine.py` apply the restrictions after the shim
has spawned them. `sandbox_probe.py` tests each level before it is used.

The network rules are the same at every level. An app accepts the node's connections on its own port. It can reach
remote hosts, but not this machine or cloud metadata addresses (see `scheduler.runtimes.socket_rules` for the
exceptions). Abstract unix sockets are blocked by an empty network namespace, by Landlock scoping, or by denying all
unix sockets. If the kernel cannot enforce the rules (before Linux 5.9), the level's name includes "open network".
"""

from __future__ import annotations

import json
import os
import stat
from dataclasses import field
from enum import Enum
from pathlib import Path
from typing import Any

from mesh.dataclass import dataclass
from scheduler import ports
from scheduler.runtimes import confine, etc_files
from scheduler.runtimes.fixed_paths import FixedPaths
from scheduler.runtimes.procfs import threads_of_user
from scheduler.runtimes.runtime import Bind, Launch
from scheduler.runtimes.shim_wire import ENV_FD, INFO_FD, SOCKETS_FD
from scheduler.runtimes.user_ids import UserTable, derived_id

OPEN_NETWORK = "open network"
"""Said of a rung on which apps reach what listens on this machine."""

OOM_SCORE = 1000
"""The highest adjustment, so that the kernel kills any app before the daemon, its children or PostgreSQL."""
"""Of 1000: when memory runs out the kernel takes an app before the daemon (0)."""

CONFINE_INSIDE = "/run/freecloud/confine.py"

SYSTEM_FOLDERS = ("/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32")

LANDLOCK_READABLE = (
    "/usr", *SYSTEM_FOLDERS, "/proc", "/dev/urandom", "/dev/random", "/dev/zero", "/sys/devices/system/cpu",
)  # fmt: skip
LANDLOCK_WRITABLE = ("/dev/null", "/dev/full", "/dev/tty")

LANDLOCK_ENVIRONMENT = {"GIT_CONFIG_NOSYSTEM": "1"}
"""git fails if /etc/gitconfig exists but cannot be read, and that file can hold credentials."""

TMP, SHM = "/tmp", "/dev/shm"  # noqa: S108 - the sandbox's own
PRIVATE_TMP_BYTES = 64 * 1024 * 1024
"""The size of a private /tmp, and of a private /dev/shm. Both are memory."""


class SandboxLevel(Enum):
    BUBBLEWRAP = "bubblewrap"
    UID = "uid"
    LANDLOCK = "landlock"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class Interpreter:
    """A Python interpreter that is usable inside the sandbox."""

    path: Path
    prefix: Path  # what must be readable for it


@dataclass(frozen=True, slots=True)
class Sandbox:
    """A sandbox level as configured for this machine. It builds the command line that confines an app.

    Args:
        rung: The sandbox level.
        seed: Separates this node's app uids from those of another node on the same machine.
        interpreter: The Python that runs apps and `confine.py` inside the sandbox.
        shim_python: The daemon's interpreter, which runs `confine.py` outside the sandbox.
        bwrap: The path of bubblewrap, at the bubblewrap level.
        sized_tmp: Whether this bubblewrap can limit the size of a tmpfs.
        brokered: Whether the shim creates the app's internet sockets.
        scoped: Whether this kernel's Landlock can block abstract unix sockets.
        supervised: Whether the shim also performs the app's `connect` calls, because it cannot filter TCP sockets.
        own_network: Whether bubblewrap creates an empty network namespace, which also blocks abstract unix sockets.
        own_mounts: Whether the uid or landlock level can create a mount namespace.
        landlocks_files: Whether the uid level hides the machine's files with Landlock, for lack of that namespace.
        shares_tmp: Whether apps may then use the machine's /tmp, because that has no files of the owner's.
        users: Assigns the apps' uids where the derived ones are not mapped.
        shared_user: Whether apps under bubblewrap keep the uid of a root daemon, because no other uid is available.
        copies_sockets: Whether the shim may copy an app's descriptors (pidfd_getfd).
        paths: The paths that apps see, if there is a mount namespace.
    """

    rung: SandboxLevel
    seed: str
    interpreter: Interpreter
    shim_python: str
    bwrap: str = ""
    sized_tmp: bool = False
    brokered: bool = False
    scoped: bool = False
    own_network: bool = False
    supervised: bool = False
    own_mounts: bool = False
    landlocks_files: bool = False
    shares_tmp: bool = False
    users: UserTable | None = None
    shared_user: bool = False
    copies_sockets: bool = False
    paths: FixedPaths = field(default_factory=FixedPaths)

    @property
    def name(self) -> str:
        """What a person is told."""
        if self.brokered or self.rung is SandboxLevel.NONE:
            return self.rung.value
        return f"{self.rung.value}, {OPEN_NETWORK}"

    @property
    def has_own_hosts(self) -> bool:
        """Whether each app gets an /etc/hosts of its own."""
        return self.rung is SandboxLevel.BUBBLEWRAP or self.own_mounts

    @property
    def hides_files(self) -> bool:
        """Whether apps cannot read the machine's files, even those that every user may read."""
        return self.has_own_hosts or self.landlocks_files or self.rung is SandboxLevel.LANDLOCK

    @property
    def fixed_paths(self) -> FixedPaths | None:
        """The paths that apps see; None if they see the machine's, for lack of a mount namespace."""
        return self.paths if self.has_own_hosts else None

    @property
    def work_at(self) -> Path | None:
        """The value of `Launch.work_at` for an app or its build."""
        return None if self.fixed_paths is None else self.fixed_paths.work

    @property
    def why_no_services(self) -> str:
        """Why an app with `uses` cannot run here; empty if it can."""
        if not self.brokered:
            return "it has no sandbox that filters the network"
        if not self.has_own_hosts:
            return "it cannot create a mount namespace for the app's /etc/hosts"
        return "" if self.supervised or self.copies_sockets else "it may not use pidfd_getfd on apps (CAP_SYS_PTRACE)"

    @property
    def allows_own_ports(self) -> bool:
        """Whether the shim can replace the fixed ports that an app binds."""
        return self.brokered and (self.supervised or self.copies_sockets)

    @property
    def has_port_keys(self) -> bool:
        """Whether an app's ports require a key. That takes a filter, and a shim that can add it to the app's calls."""
        return self.brokered and not self.supervised and self.copies_sockets

    @property
    def why_no_containers(self) -> str:
        """Why containers cannot run here even with their tools installed; empty if they can."""
        return "" if self.brokered or self.copies_sockets else "it has no sandbox that filters the network"

    @property
    def supervises_containers(self) -> bool:
        """Whether the shim performs the `connect` calls of containers.

        That needs no Landlock, as it does for apps, because only slirp4netns and tools get the machine's sockets.
        """
        return self.supervised or not self.brokered

    def sockets(self, launch: Launch) -> dict[str, Any] | None:
        """What the shim needs to know to make this app's sockets; None: the app makes them itself."""
        if not self.brokered and launch.container is None:
            return None
        numbers = confine.MACHINES[os.uname().machine][1]
        port = 0 if launch.container else int(launch.environment.get("PORT", "0"))  # a container has its own network
        networks = None
        if launch.container is not None:
            from scheduler.containers.networks import shim_settings

            networks = shim_settings(launch)
        keys = {each: ports.key_of(each) for each in launch.local_ports}  # a front end's server has one
        if port and launch.app and self.has_port_keys:
            keys[port] = ports.assign_key(port)
        return {
            "port_keys": [(each, key.hex()) for each, key in keys.items() if key and port],
            "owner": self.user_of(launch),
            "port": port,
            "database": launch.database,
            "local_ports": list(launch.local_ports),
            "supervised": self.supervises_containers if launch.container else self.supervised,
            "unix_sockets": self.rung is SandboxLevel.BUBBLEWRAP or self.own_mounts or launch.container is not None,
            "connect": numbers["connect"],
            "uses": launch.uses,
            "services_socket": str(launch.services_socket or ""),
            "app": launch.app,
            "networks": networks,
            "own_ports": launch.has_own_ports and self.allows_own_ports,
            "held_modes": [number for number, _ in self._held_modes(launch)],
            "private_folders": [] if launch.folders else self._private_folders(launch),
        }

    def _held_modes(self, launch: Launch) -> list[tuple[int, int]]:
        """Return the `chmod` calls that the shim decides if they set the setuid or setgid bit, for `confine.py`.

        Landlock does not cover `chmod`, so at that level an app without folders could reach a share too.
        """
        if launch.container is not None or not (launch.folders or self.rung is SandboxLevel.LANDLOCK):
            return []
        from scheduler.shares.setuid_filter import mode_changes

        return [(number, argument) for _, number, argument in mode_changes(os.uname().machine)]

    def _private_folders(self, launch: Launch) -> list[str]:
        """Return the folders in which the files of an app without shared folders may get those bits."""
        if self.rung is not SandboxLevel.LANDLOCK:
            return []
        mounted = [str(bind.target) for bind in _binds(launch) if bind.writable]
        return [*map(os.path.realpath, _writable(launch)), *mounted, *([TMP, SHM] if self.own_mounts else [])]

    def user_of(self, launch: Launch) -> int | None:
        """Return the uid that owns a launch's sockets and pipes, or None if that is the daemon's."""
        if launch.container is not None:
            return launch.container.host.root_id if os.geteuid() == 0 else None
        return self.owner_of(launch.user_name)

    def owner_of(self, replica_id: str) -> int | None:
        """The uid (and gid) that this replica's files must belong to; None: the daemon's own."""
        if not self.has_own_users:
            return None
        return self.users.id_of(replica_id) if self.users and replica_id else derived_id(self.seed, replica_id)

    @property
    def has_own_users(self) -> bool:
        """Whether each replica runs as a user of its own."""
        return self.rung is SandboxLevel.UID or (
            self.rung is SandboxLevel.BUBBLEWRAP and os.getuid() == 0 and not self.shared_user
        )

    def private_tmp(self) -> bool:
        """Whether /tmp is the app's own; elsewhere the replica needs a folder for it."""
        return self.rung is SandboxLevel.BUBBLEWRAP

    def wrap(self, launch: Launch, groups: tuple[str, ...] = ()) -> list[str]:
        """The command line that ends in the launch's command, confined. Writes files to the launch's run directory.

        Args:
            launch: What to run.
            groups: Folders of control groups to enter before anything else.
        """
        command = self._command(launch, groups)
        return command if launch.joins is None else launch.joins.joined(command)

    def _command(self, launch: Launch, groups: tuple[str, ...]) -> list[str]:
        if launch.container is not None:
            from scheduler.containers.wrapping import wrap

            return wrap(launch, self, groups)
        if launch.folders:
            from scheduler.shares.launches import mounter_command

            return [*mounter_command(launch, self), *self._confined(launch, groups)]
        return self._confined(launch, groups)

    def _confined(self, launch: Launch, groups: tuple[str, ...]) -> list[str]:
        inner = self._inner_options(launch)
        expendable = {} if launch.is_essential else {"oom_score": OOM_SCORE}
        closed = (self.scoped or self.own_network) and not self.supervised
        match self.rung:
            case SandboxLevel.BUBBLEWRAP:
                outer: dict[str, Any] = {"death_signal": 9, "umask": 0o022, **expendable}
                outer |= {"close_from": SOCKETS_FD + 1, "cgroups": groups}
                python = str(self.interpreter.path)
                inner |= {"scoped": self.scoped, "sticky": [TMP, SHM], "no_openat2": bool(launch.folders)}
                inner["seccomp"] = "base" if self.scoped or self.own_network or not self.brokered else "no-unix"
                return [
                    *_confine(self.shim_python, confine.__file__, outer),
                    *self._bubblewrap(launch),
                    *_confine(python, CONFINE_INSIDE, inner),
                    *launch.command,
                ]
            case SandboxLevel.LANDLOCK:
                inner["scoped"] = True
                inner["seccomp"] = "base" if self.own_mounts else "no-unix"
                inner["no_sysv_shm"] = not (self.own_mounts or launch.needs_sysv_shm)
            case SandboxLevel.UID:
                inner["scoped"] = self.scoped
                inner["seccomp"] = "base" if closed or (self.scoped and self.own_mounts) else "no-unix"
            case SandboxLevel.NONE:
                del inner["seccomp"], inner["drop_capabilities"]
        if self.rung is SandboxLevel.LANDLOCK or self.landlocks_files:
            inner |= {"landlock": self._landlock_rules(launch), "env_defaults": LANDLOCK_ENVIRONMENT}
        if self.own_mounts:
            inner["mounts"] = self._mounts(launch)
        inner |= {"death_signal": 9, "cgroups": groups, **expendable}
        return [*_confine(self.shim_python, confine.__file__, inner), *launch.command]

    def _inner_options(self, launch: Launch) -> dict[str, Any]:
        options: dict[str, Any] = {
            "cwd": str(launch.directory),
            "umask": 0o022,
            "rlimits": {
                "nproc": self._processes_max(launch),
                "nofile": launch.limits.descriptors,
                "core": 0,
                "fsize": launch.file_bytes_max or launch.limits.disk_bytes,
            },
            "drop_capabilities": True,
            "seccomp": "base",
            "env_fd": ENV_FD,
        }
        if launch.reads_own_files:
            options["reads_own_files"] = True
        if launch.stdio is not None:
            options["attached"] = "terminal" if launch.stdio.terminal else "pipes"
        if self.brokered:
            options |= {"sockets_fd": SOCKETS_FD, "datagrams": True, "held_modes": self._held_modes(launch)}
        if launch.has_own_ports and self.allows_own_ports:
            options["own_ports"] = True
        if self.supervised:
            options["listen_at"] = int(launch.environment.get("PORT", "0"))
        owner = self.owner_of(launch.user_name)
        if owner is not None:
            options |= {"uid": owner, "gid": owner}
        return options

    def _readable(self, launch: Launch) -> list[str]:
        secrets = [launch.secrets_folder] if launch.secrets_folder is not None else []
        return [str(path) for path in (self.interpreter.prefix, *launch.readable, *secrets)]

    def _landlock_rules(self, launch: Launch) -> dict[str, list[str]]:
        """Return the `landlock` option of `confine.py`."""
        read = [*LANDLOCK_READABLE, *etc_files.shared_paths(), *self._readable(launch)]
        write = [*LANDLOCK_WRITABLE, *_writable(launch)]
        if self.own_mounts:
            write += [TMP, SHM]
        elif self.has_own_users:  # otherwise /dev/shm holds the memory and secrets of other apps with the same uid
            read.append("/sys")
            write += ["/dev", TMP] if self.shares_tmp else ["/dev"]
        return {"read": read, "write": write}

    def _etc(self, launch: Launch) -> dict[str, str]:
        """Write the app's own files for /etc. Return the source of each path that it has there."""
        owner = self.owner_of(launch.user_name)
        own = etc_files.write_own_files(launch, owner or os.getuid(), owner or os.getgid())
        shared = {path: path for path in etc_files.shared_paths()}
        return shared | own | {"/etc/resolv.conf": etc_files.copy_resolver(launch)}

    def _mounts(self, launch: Launch) -> dict[str, Any]:
        """Return the `mounts` option of `confine.py`, for the same files as `_bubblewrap` shows."""
        mounts = system_mounts()
        mounts["shown"] += [(source, path, False) for path, source in self._etc(launch).items()]
        mounts["shown"] += [(path, path, False) for path in self._readable(launch) if not _in_usr(path)]
        mounts["shown"] += [(path, path, True) for path in _writable(launch)]
        binds = [(str(bind.source), str(bind.target), bind.writable) for bind in _binds(launch)]
        return mounts | {"own": [str(path) for path in _own_folders(launch)], "binds": binds}

    def _processes_max(self, launch: Launch) -> int:
        """RLIMIT_NPROC counts a uid's processes within a user namespace: alone there, the app's limit is the limit;
        sharing the daemon's uid, what that has already comes on top."""
        own_namespace = self.rung is SandboxLevel.BUBBLEWRAP or (self.own_mounts and os.getuid() != 0)
        if self.owner_of(launch.user_name) is not None or own_namespace:
            return launch.limits.pids
        return launch.limits.pids + threads_of_user(os.getuid())

    def _bubblewrap(self, launch: Launch) -> list[str]:
        argv = [self.bwrap, "--unshare-ipc", "--unshare-pid", "--unshare-uts", "--unshare-cgroup-try"]
        if self.has_own_users:
            # A real uid of its own protects more than a user namespace in which root is still root outside; taking
            # it needs these two, which the change of user itself gives up again.
            argv += ["--cap-drop", "ALL", "--cap-add", "CAP_SETUID", "--cap-add", "CAP_SETGID"]
        else:
            argv += ["--unshare-user", *(("--cap-drop", "ALL") if self.shared_user else ())]
        if self.own_network:
            argv += ["--unshare-net"]  # what the shim makes is of the machine's network; nothing else needs one
        argv += ["--new-session", "--die-with-parent", "--hostname", etc_files.host_name(launch.replica_id)]
        argv += ["--info-fd", str(INFO_FD), "--ro-bind", "/usr", "/usr"]
        for folder in SYSTEM_FOLDERS:
            if Path(folder).is_symlink():
                argv += ["--symlink", str(Path(folder).readlink()), folder]
            else:
                argv += ["--ro-bind-try", folder, folder]
        etc = self._etc(launch)
        for folder in ("/etc", "/run", "/run/freecloud", "/var", *_ancestors(list(etc))):
            argv += _folder(folder)
        for path, source in etc.items():
            argv += ["--ro-bind-try", source, path]
        size = ["--size", str(PRIVATE_TMP_BYTES)] if self.sized_tmp else []
        argv += ["--proc", "/proc", "--dev", "/dev", *size, "--tmpfs", TMP, *size, "--tmpfs", SHM]
        argv += ["--symlink", TMP, "/var/tmp"]  # noqa: S108
        argv += ["--ro-bind", confine.__file__, CONFINE_INSIDE]
        readable = [path for path in self._readable(launch) if not _in_usr(path)]
        writable = _writable(launch)
        for folder in _ancestors([*readable, *writable]):
            argv += _folder(folder)
        for path in readable:
            argv += ["--ro-bind", path, path]
        for path in writable:
            argv += ["--bind", path, path]
        for folder in _ancestors([str(path) for path in _own_folders(launch)]):
            argv += _folder(folder)
        for bind in (*_binds(launch), *_pins(launch)):
            argv += ["--bind" if bind.writable else "--ro-bind", str(bind.source), str(bind.target)]
        return [*argv, "--remount-ro", "/dev", "--remount-ro", "/", "--chdir", "/", "--"]


def sandbox_without_rung(seed: str, interpreter: Interpreter, shim_python: str) -> Sandbox:
    """What `--unsandboxed` asks for: limits, a group of its own, and no protection."""
    return Sandbox(SandboxLevel.NONE, seed, interpreter, shim_python)


def system_mounts() -> dict[str, Any]:
    """Return the part of the `mounts` option of `confine.py` that all apps have."""
    links = {folder: str(Path(folder).readlink()) for folder in SYSTEM_FOLDERS if Path(folder).is_symlink()}
    return {
        "links": links | {"/var/tmp": TMP},  # noqa: S108
        "tmpfs": dict.fromkeys((TMP, SHM), f"mode=1777,size={PRIVATE_TMP_BYTES}"),
        "shown": [(folder, folder, False) for folder in ("/usr", *SYSTEM_FOLDERS) if folder not in links],
    }


def _confine(python: str, script: str, options: dict[str, Any]) -> list[str]:
    return [python, "-I", "-S", script, json.dumps(options, separators=(",", ":"))]


def closed_ancestor(path: Path) -> Path | None:
    """Return the topmost directory above the path that other users cannot enter, if there is one."""
    for folder in (*reversed(path.parents), *reversed(path.resolve().parents)):
        if folder.exists() and not folder.stat().st_mode & stat.S_IXOTH:
            return folder.resolve()
    return None


def _writable(launch: Launch) -> list[str]:
    return [str(path) for path in (launch.work, *launch.writable)]


def _binds(launch: Launch) -> list[Bind]:
    """Return the mounts that put a launch's folders at their fixed paths, the app's own folder first."""
    if launch.work_at is None:
        return []
    return [Bind(launch.work, launch.work_at, writable=True), *launch.binds]


def _own_folders(launch: Launch) -> list[Path]:
    """Return the mount points that the sandbox creates. Those in the app's folder exist already."""
    return [bind.target for bind in _binds(launch) if launch.directory not in bind.target.parents]


def _pins(launch: Launch) -> list[Bind]:
    """Return mounts that keep the app from renaming the folders above a mount point in its own folder.

    bubblewrap follows links to a mount point. A running app could put one there while `apps exec` starts, and so have
    its volume mounted over the programs that confine it. Linux refuses to rename a folder that is a mount point
    anywhere in the caller's namespace. These mounts are at the folder's path on the machine, so the app's fixed path
    gets no further boundary for `rename`.
    """
    parents: set[Path] = set()
    for bind in launch.binds:
        if launch.directory in bind.target.parents:
            parents.update(bind.target.relative_to(launch.directory).parents[:-1])
    return [Bind(launch.work / parent, launch.work / parent, writable=True) for parent in sorted(parents)]


def _folder(path: str) -> list[str]:
    """A folder that the app's user can pass through: bubblewrap makes them for its own user alone."""
    return ["--dir", path]


def _in_usr(path: str) -> bool:
    return Path(path).is_relative_to("/usr")


def _ancestors(paths: list[str]) -> list[str]:
    """Every folder above these paths, upper ones first, without those that the sandbox has anyway."""
    present = {"/", "/usr", "/etc", "/tmp", "/run", "/dev", "/proc", "/var"}  # noqa: S108
    found = {str(parent) for path in paths for parent in Path(path).parents}
    return sorted(found - present)
