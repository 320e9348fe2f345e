"""Turns what this machine lacks for containers into commands that fix it. `doctor` also uses it without a daemon."""

from __future__ import annotations

import os
import platform
from collections.abc import Mapping, Sequence

from daemon.documents.container_support import SetupStep
from scheduler.containers.requirements import Problem, find_program, problems

INSTALL = {"debian": "apt-get install", "fedora": "dnf install"}
"""By the `ID` or `ID_LIKE` of os-release. Ubuntu is like Debian."""

PACKAGES = {
    "debian": {"newuidmap": "uidmap", "newgidmap": "uidmap", "seccomp": "golang-github-containers-common"},
    "fedora": {"newuidmap": "shadow-utils", "newgidmap": "shadow-utils", "seccomp": "containers-common"},
}
"""The packages whose name is not that of the missing part."""

INIT = "catatonit"

EXPLANATIONS = {
    "apparmor": "the command lifts that restriction for every program",
    "subordinate-ids": "/etc/subuid and /etc/subgid must each give the user 65,536",
    "user-ids": "for an LXC guest, add root:1048576:131072 to the host's /etc/subuid and /etc/subgid, add the lines "
    "`lxc.idmap: u 0 100000 65536` and `lxc.idmap: u 1048576 1048576 131072` to the guest's configuration, each also "
    "with `g` for `u`, and restart the guest",
    "no-new-privileges": "`freecloud service install` does not set it, so remove it from the unit or its overrides",
}


def local_steps() -> tuple[bool, list[SetupStep]]:
    """Return whether this process meets the requirements of containers, and the steps that are left."""
    found = problems()
    try:
        system = platform.freedesktop_os_release()
    except OSError, UnicodeError:
        system = {}  # the steps then name the programs, without a command
    return not found, setup_steps(found, system, has_init=bool(find_program(INIT)), is_root=os.geteuid() == 0)


def setup_steps(
    found: Sequence[Problem], system: Mapping[str, str], *, has_init: bool, is_root: bool
) -> list[SetupStep]:
    """Merge all missing programs into one step, and add a step for each other problem.

    Args:
        system: The variables of /etc/os-release.
    """
    steps: list[SetupStep] = []
    missing = [problem for problem in found if problem.program]
    programs = [problem.part for problem in missing if problem.part == problem.program]
    texts = [f"{', '.join(programs)} {'is' if len(programs) == 1 else 'are'} not installed"] if programs else []
    texts += [problem.text for problem in missing if problem.part not in programs]
    texts += [] if has_init else [f"{INIT}, which only `init: true` needs, is not installed"]
    if texts:
        parts = [*(problem.part for problem in missing), *([] if has_init else [INIT])]
        steps.append({"text": "; ".join(texts), "command": _install_command(parts, system)})
    for problem in found:
        if not problem.program:
            text = "; ".join(filter(None, (problem.text, EXPLANATIONS.get(problem.part))))
            steps.append({"text": text, "command": problem.fix or None})
    for step in steps if is_root else ():  # a machine that is run as root often has no sudo
        step["command"] = step["command"] and step["command"].replace("sudo ", "")
    return steps


def _install_command(parts: Sequence[str], system: Mapping[str, str]) -> str | None:
    names = [system.get("ID", ""), *system.get("ID_LIKE", "").split()]
    family = next((name for name in ("debian" if one == "ubuntu" else one for one in names) if name in INSTALL), None)
    if family is None:
        return None
    return f"sudo {INSTALL[family]} {' '.join(dict.fromkeys(PACKAGES[family].get(part, part) for part in parts))}"
