"""Finding a cgroup v2 subtree that this daemon may manage.

Under systemd, apps live in a transient unit of their own, and not below the daemon's unit, for two reasons. systemd
stops a unit without `Delegate=` when the kernel kills any process in it for lack of memory. And a cgroup that passes
controllers on can have no processes, so before `DelegateSubgroup=` (systemd 254) systemd cannot start the daemon again
in a unit whose apps are still running.

    system.slice/freecloud.service/                  the daemon and the shims
    system.slice/freecloud-apps-ID.service/idle/     a loop that keeps this unit active while the other has processes
                                          /freecloud-<seed>/<replica>/

Where that unit cannot be started, as in a container, the daemon moves to a leaf of its own cgroup if that is safe.
Source: systemd's CGROUP_DELEGATION.md, and the kernel's cgroup-v2.rst.
"""

from __future__ import annotations

import errno
import os
import shlex
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

from scheduler.runtimes.procfs import numbers_in, read_file

CONTROLLERS = ("memory", "pids", "cpu")
BOOTED = Path("/run/systemd/system")
DAEMON_LEAF = "freecloud-daemon"
SYSTEMD_S = 20.0
MOVE_ATTEMPTS = 100
IDLE_LOOP = "while grep -qs populated.1 {events}\ndo sleep 30\ndone"
"""Has no `$` or `;`, which systemd 252 escapes wrongly in a transient unit and then warns about at each reload."""

AS_SERVICE = "run the node as a service with `freecloud service install`"
DELEGATE = "add Delegate=yes and DelegateSubgroup=daemon (systemd 254) to the unit, or use a user unit"
ENABLE_MEMORY = (
    "add cgroup_enable=memory to the kernel command line (Raspberry Pi OS: /boot/firmware/cmdline.txt), "
    "remove any cgroup_disable=memory there, and reboot"
)
DELEGATE_TO_USER = "add Delegate=cpu memory pids with `sudo systemctl edit user@.service`, and reboot"


class NotDelegated(OSError):
    """This daemon has no cgroup to manage."""

    def __init__(self, reason: str, cure: str = "") -> None:
        super().__init__(reason)
        self.cure = cure


class AppsUnit:
    """The transient systemd unit that holds a node's app processes, separate from the daemon's own unit."""

    def __init__(self, service: Path, seed: str, slice_name: str, *, user: bool) -> None:
        self.service = service
        suffix = "" if service.stem == "freecloud" else f"-{service.stem.replace('@', '-')}"
        self.group = service.with_name(f"freecloud-apps-{seed[:8]}{suffix}.service")
        self._slice = slice_name
        self._user = user

    def start(self) -> None:
        """Start the unit unless it is running, and empty its top cgroup. Raises OSError."""
        if not self.group.is_dir():
            properties = ["Type=exec", "Delegate=yes", "TasksMax=infinity", "OOMPolicy=continue"]
            properties.append(f"Before={self.service.name}")  # so it stops after the daemon
            options = [f"--unit={self.group.name}", f"--slice={self._slice}", "--description=freecloud apps"]
            options += ["--quiet", "--collect", *(f"--property={each}" for each in properties)]
            loop = ["/bin/sh", "-c", IDLE_LOOP.format(events=shlex.quote(str(self.service / "cgroup.events")))]
            run_systemd("systemd-run", *options, *loop, user=self._user)
        for _ in range(MOVE_ATTEMPTS):  # the loop may fork meanwhile
            if not (members := numbers_in(str(self.group / "cgroup.procs"))):
                return
            for pid in members:
                with suppress(ProcessLookupError):
                    move(pid, self.group / "idle")
        raise OSError(errno.EBUSY, f"cannot empty {self.group}")


class Subtree:
    """The cgroup v2 directory under which this node creates a cgroup for each app replica.

    Its parent is a cgroup that has no processes and that this daemon may manage.
    """

    def __init__(self, parent: Path, seed: str, unit: AppsUnit | None = None) -> None:
        self.root = parent / f"freecloud-{seed}"
        self.controllers: tuple[str, ...] = ()
        self._unit = unit
        self._lock = threading.Lock()

    def open(self) -> None:
        """Create the cgroup and enable the available controllers. A shim or systemd may have removed it."""
        with self._lock:
            if self._unit is not None:
                self._unit.start()
            self.controllers = controllers_of(self.root.parent)
            self.root.mkdir(exist_ok=True)
            for group in (self.root.parent, self.root) if self.controllers else ():
                (group / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in self.controllers))
            if self._unit is not None:
                self._copy_limits(self._unit.service)

    def _copy_limits(self, service: Path) -> None:
        """Apply the daemon's CPUQuota= to all apps together. `ControlGroups.pool` covers MemoryMax=."""
        if (limit := read_file(str(service / "cpu.max"))) and (self.root / "cpu.max").exists():
            (self.root / "cpu.max").write_bytes(limit)


def find_subtree(mount: Path, own: str, seed: str) -> Subtree:
    """Return an open subtree for this node's replicas.

    Args:
        own: This process's cgroup, as in /proc/self/cgroup.

    Raises:
        OSError: There is none. A `NotDelegated` may name a cure.
    """
    group = mount / own.lstrip("/")
    group = group.parent if group.name == DAEMON_LEAF else group  # after an earlier call in this process
    units = (each for each in (group, *group.parents) if each.suffix in (".service", ".scope"))
    unit = next(units, None) if BOOTED.is_dir() else None
    subtree = _in_own_group(group, seed) if unit is None else _under_systemd(unit, group, seed)
    subtree.open()
    return subtree


def _under_systemd(unit: Path, group: Path, seed: str) -> Subtree:
    user = any(parent.name.startswith("user@") for parent in unit.parents)
    from_shell = NotDelegated("the node was not started as a systemd service", AS_SERVICE)
    if unit.suffix == ".scope" and _has_others(group):
        raise from_shell
    shown = run_systemd("systemctl", "show", "--property=MainPID,Delegate,KillMode,Slice", "--", unit.name, user=user)
    properties = dict(line.partition("=")[::2] for line in shown.splitlines())
    is_delegated = properties.get("Delegate") == "yes"
    if properties.get("MainPID") not in (str(os.getpid()), str(os.getppid())):
        if not is_delegated or _has_others(group):
            raise from_shell
        return _in_own_group(group, seed)
    if user or os.getuid() == 0:
        apps = AppsUnit(unit, seed, properties.get("Slice", ""), user=user)
        return Subtree(apps.group, seed, apps)
    if not is_delegated:
        raise NotDelegated(f"{unit.name} has User= but not Delegate=yes", DELEGATE)
    if group != unit:  # DelegateSubgroup=
        return Subtree(unit, seed)
    if properties.get("KillMode") in ("process", "none"):
        raise NotDelegated(f"systemd could not restart {unit.name} while it has cgroups with running apps", DELEGATE)
    return _in_own_group(group, seed)


def _in_own_group(group: Path, seed: str) -> Subtree:
    if not (group / "cgroup.type").exists():  # the machine's root cgroup may have both processes and controllers
        return Subtree(group, seed)
    if _has_others(group):
        raise NotDelegated("other processes share the daemon's cgroup")
    move(os.getpid(), group / DAEMON_LEAF)
    return Subtree(group, seed)


def _has_others(group: Path) -> bool:
    return bool(set(numbers_in(str(group / "cgroup.procs"))) - {os.getpid()})


def move(pid: int, leaf: Path) -> None:
    leaf.mkdir(exist_ok=True)
    (leaf / "cgroup.procs").write_text(str(pid))


def controllers_of(group: Path) -> tuple[str, ...]:
    available = (group / "cgroup.controllers").read_text().split()
    return tuple(name for name in CONTROLLERS if name in available)


def explain_missing(mount: Path, subtree: Subtree) -> tuple[str, str]:
    """Return why controllers are missing from a subtree, and the cure; two empty strings if none is missing."""
    missing = [name for name in CONTROLLERS if name not in subtree.controllers]
    if not missing:
        return "", ""
    if off := [name for name in missing if name not in controllers_of(mount)]:
        return f"the kernel has no {' or '.join(off)} controller", ENABLE_MEMORY if "memory" in off else ""
    cure = DELEGATE_TO_USER if "/user@" in str(subtree.root) else ""
    return f"no {' or '.join(missing)} controller is delegated to the daemon", cure


def run_systemd(program: str, *words: str, user: bool) -> str:
    """Run one of systemd's commands and return its output. Raises NotDelegated if it fails."""
    command = [program, "--no-ask-password", *(["--user"] if user else []), *words]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=SYSTEMD_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NotDelegated(f"cannot run {program}: {error}") from error
    if done.returncode:
        raise NotDelegated(f"{program} failed: {' '.join(done.stderr.split())}")
    return done.stdout
