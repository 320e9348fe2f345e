"""Checks whether this machine can run containers. It starts no process, because idle daemons repeat the check."""

from __future__ import annotations

import os
import pwd
from collections.abc import Sequence
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.manifest.container_spec import ARCHITECTURES
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.sandbox import Sandbox
from scheduler.runtimes.user_ids import TABLE_IDS_MAX, mapped_ids

ID_COUNT = 65_536
"""The number of user ids, and of group ids, that containers can use."""

ROOT_IDS = range(700_055_552, 999_948_288, ID_COUNT)
"""The first ids of the ranges that root daemons choose from: above useradd's subordinate ids, below process apps'."""

ID_TABLES = ("/etc/subuid", "/etc/subgid")
PROGRAMS = ("buildah", "skopeo", "runc", "slirp4netns")
ID_PROGRAMS = ("newuidmap", "newgidmap")
FOLDERS = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
OTHER_FOLDERS = ("/usr/libexec/podman", "/usr/libexec/catatonit")
SECCOMP_PROFILE = "/usr/share/containers/seccomp.json"
TUN = "/dev/net/tun"

KERNEL_MIN = (5, 11)
"""The first that mounts an overlay in a user namespace."""

CAP_SYS_ADMIN = 21


@dataclass(frozen=True, slots=True)
class Problem:
    """One reason why containers cannot run. It has neither `program` nor `fix` if no command can remove it."""

    part: str  # a stable name: the program's, or "architecture", "kernel", "subordinate-ids", "apparmor" and so on
    text: str
    program: str = ""  # to be installed
    fix: str = ""  # a shell command


def find_program(name: str) -> str:
    """Return the path of an installed program, or "". Only the system's folders count, since tools see no others."""
    paths = (f"{folder}/{name}" for folder in (*FOLDERS, *OTHER_FOLDERS))
    return next((path for path in paths if os.access(path, os.X_OK)), "")


def problems() -> list[Problem]:
    """Return what keeps this user from running containers on this machine. Only `init: true` also needs catatonit."""
    is_root = os.geteuid() == 0
    names = [name for name in (*PROGRAMS, *(() if is_root else ID_PROGRAMS)) if not find_program(name)]
    found = [Problem(name, f"{name} is not installed", program=name) for name in names]
    if "buildah" not in names and not Path(SECCOMP_PROFILE).exists():
        text = f"{SECCOMP_PROFILE}, which comes with the system's buildah package, is missing"
        found.append(Problem("seccomp", text, program="buildah"))
    found += _kernel_problems(is_root=is_root)
    return found + (_root_problems() if is_root else _user_problems())


def why_no_containers(sandbox: Sandbox | None) -> str:
    """Summarize for the gossip record why a node with this sandbox cannot run containers; return "" if it can."""
    if why := "it has no sandbox" if sandbox is None else sandbox.why_no_containers:
        return why
    found = problems()
    programs = ", ".join(problem.part for problem in found if problem.part == problem.program)
    return f"it lacks {programs}" if programs else found[0].text if found else ""


def subordinate_ids(path: str) -> list[tuple[int, int]]:
    """Return this user's ranges in /etc/subuid or /etc/subgid, as first id and count, up to what containers need."""
    owners, wanted = (_user_name().encode(), b"%d" % os.geteuid()), ID_COUNT - 1
    ranges: list[tuple[int, int]] = []
    for owner, *numbers in (line.strip().split(b":") for line in read_file(path).splitlines()):
        if owner in owners and len(numbers) == 2 and all(number.isdigit() for number in numbers):
            first, count = int(numbers[0]), min(int(numbers[1]), wanted)
            if count and not any(first < start + size and start < first + count for start, size in ranges):
                ranges.append((first, count))
                wanted -= count
    return ranges


def own_id_maps() -> dict[str, list[tuple[int, int]]]:
    """Return the ranges of user and group ids that an ordinary user's containers get, that user's own id first."""
    return {
        "uid": [(os.geteuid(), 1), *subordinate_ids("/etc/subuid")],
        "gid": [(os.getegid(), 1), *subordinate_ids("/etc/subgid")],
    }


def root_ranges() -> Sequence[int]:
    """Return the first ids of the ranges that a root daemon may give to containers.

    An LXC guest has few ids. A range there avoids its accounts, their subordinate ids, and the highest ids, which
    process apps get.
    """
    mapped = mapped_ids()
    if any(ROOT_IDS.start in ids and ROOT_IDS.stop - 1 in ids for ids in mapped):
        return ROOT_IDS
    taken, of_apps = _all_subordinate_ids(), TABLE_IDS_MAX
    free: list[int] = []
    for ids in reversed(mapped):
        free += range(max(ids.start, ID_COUNT), ids.stop - of_apps - ID_COUNT + 1, ID_COUNT)
        of_apps = max(0, of_apps - len(ids))
    return [first for first in free if not any(first < ids.stop and ids.start < first + ID_COUNT for ids in taken)]


def _all_subordinate_ids() -> list[range]:
    rows = (line.strip().split(b":")[1:] for path in ID_TABLES for line in read_file(path).splitlines())
    numbers = ([int(word) for word in row] for row in rows if len(row) == 2 and all(word.isdigit() for word in row))
    return [range(first, first + count) for first, count in numbers]


def kernel_version() -> tuple[int, ...]:
    return tuple(int(part) for part in os.uname().release.replace("-", ".").split(".")[:2] if part.isdigit())


def capability_problems() -> list[Problem]:
    """Return what keeps root from mounting."""
    if not int(_status(b"CapEff:") or b"0", 16) >> CAP_SYS_ADMIN & 1:
        return [Problem("capabilities", "the daemon lacks CAP_SYS_ADMIN, as it does inside a container")]
    return []


def user_namespace_problems() -> list[Problem]:
    """Return what keeps an ordinary user from mounting in a user namespace."""
    return _namespace_problems() + _unprivileged_namespace_problems()


def _namespace_problems() -> list[Problem]:
    if not Path("/proc/self/ns/user").exists():
        return [Problem("user-namespaces", "the kernel has no user namespaces")]
    if _setting("user.max_user_namespaces") == "0":
        fix = _set("user.max_user_namespaces", 15000)
        return [Problem("user-namespaces", "user namespaces are turned off", fix=fix)]
    return []


def _kernel_problems(*, is_root: bool) -> list[Problem]:
    system, found = os.uname(), []
    if system.machine not in ARCHITECTURES:
        found.append(Problem("architecture", f"containers are not supported on {system.machine}"))
    if kernel_version() < KERNEL_MIN:
        found.append(Problem("kernel", f"containers need Linux 5.11 or later, and this is {system.release}"))
    found += _namespace_problems()
    if b"\toverlay\n" not in read_file("/proc/filesystems") and not _has_overlay_module(system.release):
        found.append(Problem("overlay", "the overlay file system is not available", fix="sudo modprobe overlay"))
    if not Path(TUN).exists():
        found.append(Problem("tun", f"{TUN} does not exist", fix="sudo modprobe tun"))
    elif not is_root and not os.access(TUN, os.R_OK | os.W_OK):
        found.append(Problem("tun", f"this user cannot open {TUN}", fix=f"sudo chmod 666 {TUN}"))
    return found


def _has_overlay_module(release: str) -> bool:
    """Check for the module, which the kernel loads at the first mount."""
    return any(Path("/lib/modules", release, "kernel/fs/overlayfs").glob("overlay.ko*"))


def _root_problems() -> list[Problem]:
    if found := capability_problems():
        return found
    if not root_ranges():
        return [Problem("user-ids", "the daemon runs in a user namespace that has too few user ids")]
    return []


def _unprivileged_namespace_problems() -> list[Problem]:
    found = []
    if _setting("kernel.unprivileged_userns_clone") == "0":
        fix = _set("kernel.unprivileged_userns_clone", 1)
        found.append(Problem("user-namespaces", "only root may create user namespaces", fix=fix))
    has_profile = b"(unconfined)" in read_file("/proc/self/attr/current")  # a named profile that restricts nothing
    if _setting("kernel.apparmor_restrict_unprivileged_userns") == "1" and not has_profile:
        fix = _set("kernel.apparmor_restrict_unprivileged_userns", 0)
        found.append(Problem("apparmor", "AppArmor keeps ordinary users from using user namespaces", fix=fix))
    return found


def _user_problems() -> list[Problem]:
    found = _unprivileged_namespace_problems()
    if _status(b"NoNewPrivs:") == b"1":
        found.append(Problem("no-new-privileges", "newuidmap cannot work in a process with NoNewPrivileges"))
    if any(sum(count for _, count in subordinate_ids(path)) < ID_COUNT - 1 for path in ID_TABLES):
        first, name = max([100_000, *(ids.stop for ids in _all_subordinate_ids())]), _user_name()
        ids = f"{first}-{first + ID_COUNT - 1}"
        fix = f"sudo usermod --add-subuids {ids} --add-subgids {ids} {name}"
        found.append(Problem("subordinate-ids", f"user {name} has too few subordinate ids", fix=fix))
    return found


def _user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def _status(name: bytes) -> bytes:
    return b"".join(read_file("/proc/self/status").partition(b"\n" + name)[2].split()[:1])


def _setting(name: str) -> str:
    return read_file("/proc/sys/" + name.replace(".", "/")).decode().strip()


def _set(name: str, value: int) -> str:
    return f"echo {name}={value} | sudo tee -a /etc/sysctl.d/90-freecloud.conf && sudo sysctl -w {name}={value}"
