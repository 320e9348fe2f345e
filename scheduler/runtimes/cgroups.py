"""Limits a replica's memory, process count and CPU share with cgroups, if the daemon may create them.

Root usually may, and other users need a subtree delegated by the service manager. Without cgroups, only the rlimits of
`confine.py` (processes, descriptors, file size) and the memory polling of `shim_memory.py` apply.

    version 1   /sys/fs/cgroup/<controller>/<own path>/freecloud-<seed>/<replica>/
                The cpu controller uses freecloud-<seed>.<replica>/, on the daemon's level of the tree, because an
                idle group (`shim_share.py`) is preempted immediately only by its siblings.
    version 2   <delegated group>/freecloud-<seed>/<replica>/; `cgroups_v2.py` finds the delegated group

The node's own group, freecloud-<seed>/, limits the memory of all runs together.

CPU time is a share, not a quota: a replica may use spare CPU, and gets its share under contention.

Source: the kernel's admin-guide, `cgroup-v1/` and `cgroup-v2.rst`.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Iterable, Iterator
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.runtimes.capacity import Quota, app_memory_bytes, node_capacity
from scheduler.runtimes.cgroups_v2 import CONTROLLERS, NotDelegated, Subtree, explain_missing, find_subtree
from scheduler.runtimes.runtime import ResourceLimits

UNIFIED_MOUNT = Path("/sys/fs/cgroup")
ACCOUNTING = "cpuacct"
"""Of version 1, where `cpu` alone does not tell what was used."""

MEMORY_BYTES_MIN = 32 * 1024 * 1024
"""Less would not hold the stages before the app."""

SHARES_OF_A_CORE_V1, WEIGHT_OF_A_CORE_V2 = 1024, 100
"""The kernel's defaults for a group: what a whole core is worth."""


@dataclass(frozen=True, slots=True)
class ControlGroups:
    """Creates and removes the cgroups of this node's replicas.

    Args:
        roots: The parent directory for each controller, or a single entry `v2` for the unified hierarchy.
        subtree: The cgroup v2 subtree that the entry `v2` refers to.
        reason: Why a controller is missing; "" if none is.
        cure: Advice for the node's owner on enabling the missing controller; may be empty.
    """

    roots: tuple[tuple[str, Path], ...]
    subtree: Subtree | None = None
    reason: str = ""
    cure: str = ""

    def controls(self, controller: str) -> bool:
        """Whether this resource is bounded."""
        if self.subtree is not None and controller in self.subtree.controllers:
            return True
        return any(controller == name for name, _ in self.roots)

    def missing(self) -> list[str]:
        """Return the controllers that do not limit apps on this node."""
        return [name for name in CONTROLLERS if not self.controls(name)]

    def prepare(self, group: str, limits: ResourceLimits) -> tuple[str, ...]:
        """Make the groups of one run, with its limits; returns their folders. Empty groups left over are reused."""
        folders = []
        if self.subtree is not None:
            self.subtree.open()
        for name, root in self.roots:
            folder = folder_of(name, root, group)
            folder.mkdir(parents=True, exist_ok=True)
            folder.chmod(0o755)  # a container reads its limits here
            idle = folder / "cpu.idle"
            if idle.exists():
                idle.write_text("0")  # as a shim that was killed may have left it: an idle group takes no weight
            for file, value in _settings(name, limits):
                is_absent = file == "memory.swap.max" and not (folder / file).exists()  # no swap accounting
                if self.controls(file.partition(".")[0]) and not is_absent:
                    (folder / file).write_text(value)
            folders.append(str(folder))
        if (pool := self.pool()).memory_group is not None:
            set_memory_limit([str(pool.memory_group)], pool.memory_bytes or 0)
        return tuple(folders)

    def pool(self) -> Quota:
        """Return the memory limit of all runs together, with their parent group if a cgroup can enforce it."""
        roots = (root for name, root in self.roots if name in ("memory", "v2") and self.controls("memory"))
        return Quota(memory_bytes=app_memory_bytes(node_capacity().memory_bytes), memory_group=next(roots, None))

    def release(self) -> None:
        """Remove every group that is empty, the node's own at last: at the end of a node, and safe at any time."""
        for name, root in self.roots:
            _remove_empty(name, root)


def set_memory_limit(groups: Iterable[str], limit_bytes: int) -> None:
    """Change the limit of the memory cgroup among these, unless it is gone or its use cannot be brought that low."""
    for file in (Path(group, name) for group in groups for name in ("memory.max", "memory.limit_in_bytes")):
        try:
            if file.exists():
                file.write_text(str(limit_bytes))
        except OSError as error:
            if error.errno not in (errno.EBUSY, errno.ENOENT, errno.ENODEV, errno.EINTR):
                raise


def folder_of(controller: str, root: Path, group: str) -> Path:
    """The group of this name for this controller."""
    return root.with_name(f"{root.name}.{group}") if controller == "cpu" else root / group


NO_CONTROL_GROUPS = ControlGroups(())


def find_control_groups(seed: str, proc: Path = Path("/proc/self")) -> ControlGroups:
    """What this daemon may use; tried, by making a group.

    Args:
        seed: Tells this node's groups from another's on the same machine.
        proc: This process's directory in /proc.
    """
    roots: list[tuple[str, Path]] = []
    reason = "no cgroup controller is mounted for it"
    for controllers, mount, own in _hierarchies(proc):
        if controllers == ("v2",):
            return _unified(mount, own, seed)
        root = mount / own.lstrip("/") / f"freecloud-{seed}"
        try:
            for name in controllers:
                _remove_empty(name, root)
            root.mkdir(exist_ok=True)
            if controllers == ("cpu",):
                root.rmdir()  # there the replicas' groups stand beside it, not in it
        except OSError as error:
            reason = f"cannot create a cgroup (version 1): {error.strerror}"
        else:
            roots.extend((name, root) for name in controllers)
    return ControlGroups(tuple(roots), reason=reason if set(CONTROLLERS) - dict(roots).keys() else "")


def _unified(mount: Path, own: str, seed: str) -> ControlGroups:
    try:
        subtree = find_subtree(mount, own, seed)
        reason, cure = explain_missing(mount, subtree)
        _remove_empty("v2", subtree.root)
    except NotDelegated as error:
        return ControlGroups((), reason=str(error), cure=error.cure)
    except OSError as error:
        return ControlGroups((), reason=f"cannot create a cgroup: {error.strerror}")
    return ControlGroups((("v2", subtree.root),), subtree, reason, cure)


def _hierarchies(proc: Path) -> Iterator[tuple[tuple[str, ...], Path, str]]:
    """Each mounted hierarchy: its controllers, its mount point, this process's group in it."""
    own = {}
    for line in (proc / "cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        own[tuple(sorted(controllers.split(",")))] = path
    for line in (proc / "mountinfo").read_text().splitlines():
        before, _, after = line.partition(" - ")
        kind, _, options = after.split(" ", 2)
        place = Path(before.split(" ")[4])
        if kind == "cgroup2" and place == UNIFIED_MOUNT:
            yield ("v2",), place, own.get(("",), "/")
        elif kind == "cgroup":
            names = tuple(sorted(set(options.split(",")) & {*CONTROLLERS, ACCOUNTING}))
            if "cpu" in names and ACCOUNTING in names:
                names = tuple(name for name in names if name != ACCOUNTING)  # the same group counts
            mounted = next((key for key in own if names and set(names) <= set(key)), None)
            if mounted is not None:
                yield names, place, own[mounted]


def _remove_empty(controller: str, root: Path) -> None:
    """Groups with members refuse to go, which is what tells them from those that a killed shim left behind."""
    places = [*root.iterdir(), root] if root.is_dir() else []
    if controller == "cpu":
        places += root.parent.glob(f"{root.name}.*")
    for place in places:
        if place.is_dir():
            with contextlib.suppress(OSError):
                place.rmdir()


def _settings(controller: str, limits: ResourceLimits) -> list[tuple[str, str]]:
    memory = str(max(limits.memory_bytes, MEMORY_BYTES_MIN))
    match controller:
        case "memory":
            return [("memory.limit_in_bytes", memory)]
        case "pids":
            return [("pids.max", str(limits.pids))]
        case "cpuacct":
            return []
        case "cpu":
            return [("cpu.shares", str(max(2, round(limits.cpu * SHARES_OF_A_CORE_V1))))]
        case _:
            weight = min(10_000, max(1, round(limits.cpu * WEIGHT_OF_A_CORE_V2)))
            return [
                ("memory.max", memory),
                ("memory.swap.max", "0"),
                ("pids.max", str(limits.pids)),
                ("cpu.weight", str(weight)),
            ]
