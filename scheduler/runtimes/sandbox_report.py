"""Explain why a sandbox level or the network filter is unavailable on this machine, and how to fix it."""

from __future__ import annotations

import os
import re
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.runtimes import confine
from scheduler.runtimes.cgroups import NO_CONTROL_GROUPS, ControlGroups
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.sandbox import Sandbox, SandboxLevel, closed_ancestor
from scheduler.runtimes.sandbox_probe import (
    NEEDS_CAPABILITIES,
    NEEDS_CGROUPS,
    NEEDS_CHOWN,
    NEEDS_HIDING,
    NEEDS_IDS,
    NEEDS_LANDLOCK,
    NEEDS_NETWORK_FILTER,
    NEEDS_ROOT,
    NO_BUBBLEWRAP,
    SandboxProbeResult,
    can_filter_tcp,
    may_copy_descriptors,
)

NETWORK = "network"
CGROUPS = "cgroups"
SERVICES = "services"
FILES = "files"
RESTART = "then restart the node"
UNSANDBOXED = "or restart the node with --unsandboxed (FREECLOUD_UNSANDBOXED=true) if you trust every app in the mesh"

APPARMOR_CURE = (
    "allow it with `echo 'abi <abi/4.0>, profile bwrap /usr/bin/bwrap flags=(unconfined) { userns, }' | sudo tee "
    "/etc/apparmor.d/bwrap && sudo apparmor_parser -r /etc/apparmor.d/bwrap`"
)
BWRAP_PROFILE_CURE = (
    "run the node as a user other than root, or lift the restriction for every program that uses bwrap: `ln -s "
    "/etc/apparmor.d/bwrap-userns-restrict /etc/apparmor.d/disable/ && echo 'abi <abi/4.0>, profile bwrap "
    "/usr/bin/bwrap flags=(unconfined) { userns, }' >/etc/apparmor.d/bwrap && apparmor_parser -r /etc/apparmor.d/bwrap`"
)
HIDING_CURE = "allow mount namespaces (CAP_SYS_ADMIN), or use a kernel with Landlock"
CONSENT = "accept that with FREECLOUD_SANDBOX="
WSL_CURE = "set networkingMode=nat under [wsl2] in %UserProfile%\\.wslconfig and run `wsl --shutdown` in Windows"
CONTAINER_CURE = "run the node outside it, or allow namespaces (Docker needs --privileged, which removes its isolation)"
RUNTIME_FOLDERS = ("proc", "sys", "dev", "etc", "run", "tmp", "usr", "sbin")
"""Container runtimes mount their own files under these."""

USER_NAMESPACE_SWITCHES = (
    ("kernel.unprivileged_userns_clone", "1"),
    ("user.max_user_namespaces", "15000"),
)
"""Settings that turn user namespaces off when they are 0, each with a value that turns them on."""


@dataclass(frozen=True, slots=True)
class Machine:
    """The host's kernel features and privileges, used to explain why an app sandbox does not work on it."""

    kernel: str
    is_root: bool
    in_container: bool
    apparmor_restricts: bool  # unprivileged user namespaces, as on Ubuntu 24.04
    switches_off: tuple[str, ...]  # the names from USER_NAMESPACE_SWITCHES that are 0
    landlock_abi: int
    can_filter_tcp: bool
    can_copy_descriptors: bool  # of an app, by pidfd_getfd
    closed_folder: str  # a directory above the state directory that other users cannot enter, or ""
    has_bwrap_profile: bool = False  # AppArmor's bwrap-userns-restrict, as from Ubuntu 25.04 on; only root can tell

    def is_before(self, major: int, minor: int) -> bool:
        return tuple(map(int, re.findall(r"\d+", self.kernel)[:2])) < (major, minor)


@dataclass(frozen=True, slots=True)
class Problem:
    """Why one sandbox level, or the network filter, is unavailable."""

    part: str  # a sandbox level, NETWORK, CGROUPS, SERVICES or FILES
    reason: str
    cure: str  # "" if none is known

    def __str__(self) -> str:
        if self.part == NETWORK:
            subject = "apps on this node can connect to services on this machine"
        else:
            subject = f"the {self.part} sandbox is unavailable"
        return f"{subject}: {self.reason}" + (f"; {self.cure}" if self.cure else "")


@dataclass(frozen=True, slots=True)
class SandboxReport:
    """The sandbox diagnosis shown to the node's owner."""

    takes_apps: bool = True
    is_sandboxed: bool = True
    problems: tuple[Problem, ...] = ()

    def warnings(self) -> list[str]:
        """Return the lines that need attention. A level that is unavailable matters only if no other level works."""
        if self.is_sandboxed:
            return [str(problem) for problem in self.problems if problem.part == NETWORK]
        if self.takes_apps:
            summary = "no sandbox is in use, so apps have full access to this machine (--unsandboxed)"
        else:
            summary = f"no sandbox is available, so this node runs no apps; fix one of the causes below, {UNSANDBOXED}"
        return [summary, *self._lines()]

    def log_lines(self) -> list[str]:
        """Return the lines for the events and daemon.log, which also say why a weaker level is in use."""
        return self._lines() if self.is_sandboxed else self.warnings()

    def _lines(self) -> list[str]:
        """Leave out the problems that only `doctor` reports."""
        return [str(problem) for problem in self.problems if problem.part not in (CGROUPS, SERVICES, FILES)]


def explain(
    probed: SandboxProbeResult,
    machine: Machine,
    *,
    only: SandboxLevel | None = None,
    groups: ControlGroups = NO_CONTROL_GROUPS,
) -> SandboxReport:
    """Turn the result of a probe into reasons and cures.

    Args:
        only: The level that the `sandbox` setting names; None for `auto`.
    """
    sandbox = probed.sandbox
    is_sandboxed = sandbox is not None and sandbox.rung is not SandboxLevel.NONE
    # Running as root is not worth suggesting to someone who has a working sandbox.
    failed = [(rung, error) for rung, error in probed.reasons if error != NEEDS_ROOT or not is_sandboxed]
    if machine.in_container and sandbox is not None and sandbox.rung is SandboxLevel.UID:
        failed = []  # the usual level in a container, and not worth giving up the container's isolation
    found = [(rung.value, *_level(rung, error, machine)) for rung, error in failed]
    if only is not None and not is_sandboxed:
        reason = f"the `sandbox` setting is {only.value}, so no other level was tried"
        found.append(("automatic", reason, "set it to auto"))
    if sandbox is not None and is_sandboxed and not sandbox.hides_files:
        found.append((FILES, "apps can read this machine's world-readable files", HIDING_CURE))
    if sandbox is not None and is_sandboxed and not sandbox.brokered:
        found.append((NETWORK, *_network(probed.network_error, machine)))
    if sandbox is not None and sandbox.brokered and sandbox.why_no_services:
        found.append((SERVICES, sandbox.why_no_services, _services_cure(sandbox, machine)))
    problems = tuple(Problem(part, reason, cure and f"{cure}, {RESTART}") for part, reason, cure in found)
    if sandbox is not None and groups.reason:
        problems += (
            Problem(CGROUPS, f"no cgroup limits on {', '.join(groups.missing())}: {groups.reason}", groups.cure),
        )
    return SandboxReport(takes_apps=sandbox is not None, is_sandboxed=is_sandboxed, problems=problems)


def _level(rung: SandboxLevel, error: str, machine: Machine) -> tuple[str, str]:
    """Return the reason and the cure for a level that is not used."""
    if error.startswith(NEEDS_NETWORK_FILTER):
        reason, cure = _network(error.removeprefix(NEEDS_NETWORK_FILTER), machine)
        return NEEDS_NETWORK_FILTER + reason, ", or ".join(filter(None, (cure, CONSENT + rung.value)))
    explainers = {SandboxLevel.BUBBLEWRAP: _bubblewrap, SandboxLevel.UID: _uid, SandboxLevel.LANDLOCK: _landlock}
    return explainers[rung](error, machine)


def _bubblewrap(error: str, machine: Machine) -> tuple[str, str]:
    if error == NO_BUBBLEWRAP:
        more = "; in a container it also needs permission to create namespaces" if machine.in_container else ""
        return error + more, "install bubblewrap"
    if error == NEEDS_CGROUPS:
        return _landlock(error, machine)
    if error.startswith(NEEDS_CHOWN):
        return _uid(error, machine)
    error = error.partition(", likely because")[0]  # Debian's build adds a guess
    if "Unknown option" in error:
        return f"the installed bubblewrap is too old ({error})", "upgrade bubblewrap to 0.4 or newer"
    if machine.is_root and machine.has_bwrap_profile and "not permitted" in error:
        reason = "AppArmor's profile bwrap-userns-restrict keeps root from giving each app its own user"
        return f"{reason} ({error})", BWRAP_PROFILE_CURE
    is_refusal = error.startswith("bwrap:") and re.search("namespace|[ug]id map|not permitted|Permission denied", error)
    if is_refusal and not machine.is_root and machine.switches_off:
        settings = " ".join(f"{name}={on}" for name, on in USER_NAMESPACE_SWITCHES if name in machine.switches_off)
        return f"user namespaces are turned off ({error})", f"run `sudo sysctl -w {settings}`"
    if is_refusal and machine.in_container:
        return f"this container or service may not create namespaces ({error})", CONTAINER_CURE
    if is_refusal and not machine.is_root and machine.apparmor_restricts:
        return f"AppArmor stops bwrap from using user namespaces ({error})", APPARMOR_CURE
    return error, ""


def _uid(error: str, machine: Machine) -> tuple[str, str]:
    if error == NEEDS_ROOT:
        return error, "run the node as root" + (" (Docker: leave out --user)" if machine.in_container else "")
    if error == NEEDS_HIDING:
        return error, f"{HIDING_CURE}, or {CONSENT}uid"
    if error == NEEDS_IDS:
        return error, "map more ids into the container (rootless: add a range to /etc/subuid and /etc/subgid)"
    if error.startswith(NEEDS_CAPABILITIES):
        flags = " ".join(f"--cap-add {name}" for name in error.removeprefix(NEEDS_CAPABILITIES).split(", "))
        return error, f"grant them (Docker: {flags})"
    if error.startswith(NEEDS_CHOWN):
        return error, "put the state directory on a local file system, such as a named volume"
    if machine.closed_folder and "Permission denied" in error:
        return (
            f"each app runs as its own user, and other users cannot enter {machine.closed_folder}, which contains the "
            "state directory",
            "stop the node, move the state directory to a place such as /var/lib/freecloud and pass that as --home",
        )
    return error, ""


def _landlock(error: str, machine: Machine) -> tuple[str, str]:
    if error == NEEDS_LANDLOCK:
        return _no_landlock(machine)
    if error == NEEDS_CGROUPS:
        docker = " (Docker: --user 1000)" if machine.in_container else ""
        return error, f"run the node as a user other than root{docker}"
    return error, ""


def _no_landlock(machine: Machine) -> tuple[str, str]:
    if machine.is_before(6, 12) or machine.landlock_abi:
        return f"Landlock needs Linux 6.12 or newer, and this is {machine.kernel}", "upgrade the kernel"
    return (
        "Landlock is disabled in this kernel, or blocked by the container",
        "add landlock to the kernel's lsm= boot option, or allow the landlock system calls in the container",
    )


def _network(error: str, machine: Machine) -> tuple[str, str]:
    if machine.is_before(5, 9):
        return f"blocking that needs Linux 5.9 or newer, and this is {machine.kernel}", "upgrade the kernel"
    if "seccomp notifications" in error and "microsoft" in machine.kernel.lower():
        reason = "WSL's mirrored networking already intercepts system calls, so containers and `uses` cannot work"
        return f"{reason} ({error})", WSL_CURE
    if "seccomp notifications" in error:
        return (
            f"the container or sandbox around this node already intercepts system calls, or forbids it ({error})",
            "run the node outside it",
        )
    if not machine.can_filter_tcp and machine.landlock_abi < confine.LANDLOCK_ABI_MIN:
        reason, cure = _no_landlock(machine)
        return f"blocking that needs CAP_NET_ADMIN or Landlock on this kernel; {reason}", cure
    if not machine.can_filter_tcp and not machine.can_copy_descriptors:
        cure = "add the capability (Docker: --cap-add SYS_PTRACE)"
        return "blocking that needs CAP_SYS_PTRACE on this kernel, for the pidfd_getfd system call", cure
    return f"the network filter does not work here ({error})", ""


def _services_cure(sandbox: Sandbox, machine: Machine) -> str:
    if not sandbox.has_own_hosts:
        return CONTAINER_CURE if machine.in_container else "install bubblewrap and allow user namespaces"
    if machine.is_root:
        return "add the capability (Docker: --cap-add SYS_PTRACE)"
    return "run `sudo sysctl -w kernel.yama.ptrace_scope=1`, and allow pidfd_getfd in any seccomp profile"


def inspect_machine(state_directory: Path) -> Machine:
    """Collect the facts. Blocks."""
    status = dict(line.partition(":\t")[::2] for line in read_file("/proc/self/status").decode("latin-1").split("\n"))
    return Machine(
        kernel=os.uname().release,
        is_root=os.getuid() == 0,
        in_container=is_app_container() or status.get("Seccomp") == "2",
        apparmor_restricts=_setting("kernel.apparmor_restrict_unprivileged_userns") == "1",
        switches_off=tuple(name for name, _ in USER_NAMESPACE_SWITCHES if _setting(name) == "0"),
        landlock_abi=confine.landlock_abi(),
        can_filter_tcp=can_filter_tcp(),
        can_copy_descriptors=may_copy_descriptors(of_other_user=os.getuid() == 0),
        closed_folder=str(closed_ancestor(state_directory) or closed_ancestor(_data_directory(state_directory)) or ""),
        has_bwrap_profile=b"unpriv_bwrap (enforce)" in read_file("/sys/kernel/security/apparmor/profiles"),
    )


def has_owner_files(state_directory: Path) -> bool:
    """Return False in a container into which nothing is mounted besides its state and the runtime's files. Blocks."""
    if not is_app_container():
        return True
    own = (state_directory.resolve(), _data_directory(state_directory))
    mounted = (Path(os.fsdecode(line.split()[4])) for line in read_file("/proc/self/mountinfo").splitlines())
    others = (
        path for path in mounted if not any(each.is_relative_to(path) or path.is_relative_to(each) for each in own)
    )
    return any(path.parts[1] not in RUNTIME_FOLDERS for path in others)


def _data_directory(state_directory: Path) -> Path:
    """Return the directory that really holds the replicas' folders, which may be on a data disk."""
    return (state_directory / "apps").resolve().parent


def is_app_container() -> bool:
    """Return whether Docker, podman or Kubernetes runs this process."""
    has_marker = any(Path(marker).exists() for marker in ("/.dockerenv", "/run/.containerenv"))
    return has_marker or "KUBERNETES_SERVICE_HOST" in os.environ


def _setting(name: str) -> str:
    return read_file(f"/proc/sys/{name.replace('.', '/')}").decode().strip()
