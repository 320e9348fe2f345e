# ruff: noqa: PTH101, PTH102, PTH103, PTH110, PTH114, PTH115, PTH116, PTH120, PTH211
# `pathlib` would double what a launcher weighs.
"""Builds the file system that the launcher, runc and tools see: the system's programs, and the paths of one run.

A root daemon's launcher builds it before it gives up its user, because the containers' ids cannot enter the node's
home. An escape from runc ends in this view, which has no other container's files.
"""

from __future__ import annotations

import os
import stat

from scheduler.containers import launcher_calls as calls
from scheduler.containers.launcher_calls import MS_BIND, MS_NODEV, MS_NOEXEC, MS_NOSUID, MS_RDONLY, MS_REC, LaunchError
from scheduler.containers.launcher_paths import CGROUPS, CONTAINER_ETC, LAYERS, MOUNTS, ROOTFS, STATE, WORK
from scheduler.shares import mounting

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from typing import Any

STAGE = "/dev/shm"  # noqa: S108 - covered, in a private mount namespace, while the view is built
TMP, VAR_TMP = "/tmp", "/var/tmp"  # noqa: S108 - the view's own
DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
TUN = "/dev/net/tun"
LINKS = {"/dev/fd": "/proc/self/fd", "/dev/ptmx": "pts/ptmx", "/var/run": "../run"}
LINKS |= {f"/dev/{name}": f"/proc/self/fd/{fd}" for fd, name in enumerate(("stdin", "stdout", "stderr"))}


class View:
    """The new root directory, while it is built.

    Args:
        owner: The uid and gid of the containers' root, as the current user namespace numbers them.
    """

    def __init__(self, owner: int) -> None:
        self._owner = owner
        self._binds: list[tuple[str, int, bool]] = []
        self._detached: set[int] = set()  # those descriptors of `_binds` that are finished mounts

    def add(self, source: str, target: str = "", *, writable: bool = False, follow: bool = True) -> None:
        try:
            fd = os.open(source, os.O_PATH | os.O_CLOEXEC | (0 if follow else os.O_NOFOLLOW))
        except OSError as error:
            raise LaunchError(f"cannot mount {source}: {error.strerror}") from error
        if stat.S_ISLNK(os.fstat(fd).st_mode):
            raise LaunchError(f"cannot mount {source}: it is a symbolic link")
        self._binds.append((target or source, fd, writable))

    def add_shared(self, folder: dict[str, Any], target: str) -> None:
        self._detached.add(tree := mounting.detached_mount(folder))
        self._binds.append((target, tree, folder["writable"]))

    def tmpfs(self, path: str, mode: int, size: str) -> None:
        os.makedirs(STAGE + path, exist_ok=True)
        options = f"mode={mode:o},size={size},uid={self._owner},gid={self._owner}"
        calls.mount("tmpfs", STAGE + path, "tmpfs", MS_NOSUID | (MS_NODEV if path else 0), options)

    def write(self, path: str, content: str | bytes, mode: int) -> None:
        calls.write_file(STAGE + path, content)
        os.chmod(STAGE + path, mode)
        os.chown(STAGE + path, self._owner, self._owner)

    def bind_all(self) -> None:
        """Mount what was added, outer paths first."""
        for target, fd, writable in sorted(self._binds, key=lambda bind: bind[0].count("/")):
            path = STAGE + target
            if not os.path.lexists(path):
                self._make_parents(path)
                (os.mkdir if stat.S_ISDIR(os.fstat(fd).st_mode) else os.mknod)(path)
            if fd in self._detached:
                mounting.attach(fd, os.open(path, os.O_PATH | os.O_CLOEXEC))
                continue
            calls.mount(f"/proc/self/fd/{fd}", path, flags=MS_BIND | MS_REC)
            if not writable:
                calls.make_read_only(path)
            os.close(fd)
        self._binds.clear()

    def _make_parents(self, path: str) -> None:
        if not os.path.lexists(parent := os.path.dirname(path)):
            self._make_parents(parent)
            os.mkdir(parent)
            os.chown(parent, self._owner, self._owner)


def build(plan: dict[str, Any], owner: int) -> None:
    """Build the view of a container's launcher or of a tool, and make it the root. Needs a new mount namespace."""
    calls.mount("none", "/", flags=MS_REC | calls.MS_PRIVATE)
    view = View(owner)
    links = LINKS | {path: os.readlink(path) for path in plan["system"] if os.path.islink(path)}
    for path in (*plan["system"], *plan["etc"]):
        if path not in links and os.path.exists(path):
            view.add(path)
    for name in DEVICES:
        view.add(f"/dev/{name}", writable=True)
    view.add(plan["resolver"], "/etc/resolv.conf")
    view.add(plan["settings"], "/etc/containers")
    for number, path in enumerate(plan["cgroups"]):
        view.add(path, f"{CGROUPS}/{number}")
    for number, path in enumerate(plan.get("layers", ())):
        view.add(path, f"{LAYERS}/{number}", follow=False)
    # Root may open the machine's device whatever its mode, but slirp4netns does not run as root.
    own_tun = os.stat(TUN).st_rdev if "network" in plan and owner and not os.stat(TUN).st_mode & stat.S_IWOTH else 0
    if "network" in plan and not own_tun:
        view.add(TUN, writable=True)
    if plan["kind"] == "container":
        _add_container(view, plan, owner)
    else:
        _add_tool(view, plan)
    view.tmpfs("", 0o755, "1m")
    for folder in ("/dev/pts", "/dev/net", VAR_TMP, f"{LAYERS}/empty", f"{LAYERS}/none", "/etc"):
        os.makedirs(STAGE + folder)
    for path, mode in ((TMP, 0o1777), ("/dev/shm", 0o1777), ("/run", 0o755), (STATE, 0o700)):  # noqa: S108
        view.tmpfs(path, mode, "64m")
    for path, target in links.items():
        os.symlink(target, STAGE + path)
    if own_tun:
        os.mknod(STAGE + TUN, stat.S_IFCHR | 0o600, own_tun)
        os.chown(STAGE + TUN, owner, owner)
    view.tmpfs(CONTAINER_ETC, 0o755, "1m")
    for name, content in plan.get("files", {}).items():
        view.write(f"{CONTAINER_ETC}/{name}", content, 0o644)
    _add_kernel_folders(view)
    view.bind_all()
    calls.pivot_root(STAGE)


def _add_kernel_folders(view: View) -> None:
    """Mount a plain /proc and /sys, which `mount_kernel_folders` will cover.

    In a user namespace, the kernel mounts these only where a complete one with the same atime flags is present. WSL's
    have `noatime`, and LXC covers files in its own. Both keep plain ones elsewhere, until the old root is dropped.
    """
    for kind, path in (("proc", "/proc"), ("sysfs", "/sys")):
        os.makedirs(STAGE + path, exist_ok=True)
        try:
            calls.mount(kind, STAGE + path, kind, MS_NOSUID | MS_NODEV | MS_NOEXEC)
        except LaunchError:  # such as for a root that does not own its network namespace; the machine's may still do
            view.add(path, writable=True)
    view.add("/sys/fs/cgroup", writable=True)


def _add_container(view: View, plan: dict[str, Any], owner: int) -> None:
    os.chown(plan["work"], owner, owner, follow_symlinks=False)
    view.add(plan["work"], WORK, writable=True, follow=False)
    for number, (source, _, writable) in enumerate(plan["mounts"]):
        if number < len(plan["folders"]):
            view.add_shared(plan["folders"][number], f"{MOUNTS}/{number}")
        else:
            view.add(source, f"{MOUNTS}/{number}", writable=writable, follow=False)


def _add_tool(view: View, plan: dict[str, Any]) -> None:
    paths = dict.fromkeys(plan["readable"], False) | dict.fromkeys(plan["writable"], True)
    for path, writable in paths.items():
        if writable or not f"{path}/".startswith("/usr/"):
            view.add(path, writable=writable)
    if not any(f"{path}/".startswith(f"{VAR_TMP}/") for path in paths):
        view.add(plan["work"], VAR_TMP, writable=True)


def mount_kernel_folders(cgroups: list[str]) -> None:
    """Mount /proc, /sys and /dev/pts for the new namespaces. Of the cgroups, only the run's own appear, read-only."""
    root, closed = "/sys/fs/cgroup", MS_NOSUID | MS_NODEV | MS_NOEXEC
    is_unified = os.path.exists(f"{root}/cgroup.controllers")
    hierarchies = {entry.name: entry.is_symlink() and os.readlink(entry) for entry in os.scandir(root)}
    calls.mount("proc", "/proc", "proc", closed)
    calls.mount("tmpfs", "/sys", "tmpfs", closed | MS_RDONLY)  # a network's sysfs cannot be mounted directly on itself
    calls.mount("sysfs", "/sys", "sysfs", closed | MS_RDONLY)
    calls.mount("devpts", "/dev/pts", "devpts", MS_NOSUID | MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620")
    if is_unified:
        calls.mount("cgroup2", root, "cgroup2", closed)  # its root is the group of the cgroup namespace
        calls.make_read_only(root)
        return
    calls.mount("tmpfs", root, "tmpfs", closed, "mode=755,size=64k")
    for name, link in hierarchies.items():  # runc tolerates a read-only hierarchy, but not a missing one
        os.symlink(link, f"{root}/{name}") if link else os.mkdir(f"{root}/{name}")
    for number, path in enumerate(cgroups):
        if (controllers := path.removeprefix(f"{root}/").partition("/")[0]) in hierarchies:
            calls.mount(f"{CGROUPS}/{number}", f"{root}/{controllers}", flags=MS_BIND)
    calls.make_read_only(root)


def mount_image(layers: int, target: str) -> None:
    """Mount an image's layers, read-only."""
    os.mkdir(target)
    calls.mount("overlay", target, "overlay", MS_RDONLY, f"userxattr,lowerdir={_lower(layers)}:{LAYERS}/none")


def mount_rootfs(layers: int, remove: str, *, is_volatile: bool) -> None:
    """Mount an image's layers under the writable layer, which is that of the previous run if there was one."""
    upper, scratch = f"{WORK}/upper", f"{WORK}/overlay"
    # The kernel refuses a scratch folder that a volatile mount has used.
    if os.path.lexists(scratch) and os.waitpid(calls.spawn([remove, "-rf", scratch]), 0)[1]:
        raise LaunchError("cannot delete the overlay's scratch folder of the previous run")
    for path in (upper, scratch, ROOTFS):
        if not os.path.lexists(path):
            os.mkdir(path)
    options = f"userxattr,lowerdir={_lower(layers)},upperdir={upper},workdir={scratch}"
    if is_volatile:  # otherwise unmounting syncs the node's whole file system
        options += ",volatile"
    calls.mount("overlay", ROOTFS, "overlay", 0, options)


def _lower(layers: int) -> str:
    return ":".join(f"{LAYERS}/{name}" for name in (*range(layers), "empty"))
