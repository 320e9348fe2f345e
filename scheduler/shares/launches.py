"""Adds a launch's shared folders to the command of a process, or to the plan of a container. It blocks."""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mesh.errors import FailedError
from scheduler.containers.launcher_calls import open_in_root
from scheduler.containers.launcher_users import resolve
from scheduler.containers.layers import layer_folders
from scheduler.containers.oci import capabilities
from scheduler.containers.requirements import ID_COUNT
from scheduler.runtimes import confine
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.shares import owners
from scheduler.shares.access import PLAN_NAME, FoundFolder
from scheduler.shares.setuid_filter import filter_steps

if TYPE_CHECKING:
    from scheduler.containers.model import ContainerRun
    from scheduler.runtimes.runtime import Launch
    from scheduler.runtimes.sandbox import Sandbox

MOUNTER = str(Path(__file__).with_name("mounter.py"))
ACCOUNTS_BYTES_MAX = 4 << 20

_USER_VARIABLE = re.compile(r"(.*_)?(P?UID|USER_?ID)")
"""PUID, USERMAP_UID and the like, with which an image's entrypoint chooses the user to switch to."""

ROOT_VARIABLES = {"PUID": "PGID", "USERMAP_UID": "USERMAP_GID"}
"""Those of the images that accept 0 there, each with the variable for the group."""


def mounter_command(launch: Launch, sandbox: Sandbox) -> list[str]:
    """Write the plan of `mounter.py`, and return the words that precede the command of the sandbox."""
    machine, user = os.uname().machine, sandbox.owner_of(launch.user_name)
    if machine not in confine.MACHINES:
        raise FailedError(f"shared folders are not supported on {machine}")
    architecture, numbers = confine.MACHINES[machine]
    is_bubblewrap = sandbox.rung is SandboxLevel.BUBBLEWRAP
    steps = filter_steps(machine, architecture, has_shim=sandbox.brokered, for_bubblewrap=is_bubblewrap)
    guard: dict[str, Any] = {"filter": confine.pack_program(steps).hex(), "call": numbers["seccomp"]}
    guard |= {"landlock": False, "brokered": False}
    folders = [
        _planned(each, None if user is None else owners.for_process(each.owner, user)) for each in launch.folders
    ]
    path = launch.run_folder / PLAN_NAME
    path.write_text(json.dumps({"folders": folders, "work": str(launch.work), "guard": guard}))
    return [sandbox.shim_python, "-I", "-S", MOUNTER, str(path)]


def container_plan(launch: Launch, run: ContainerRun) -> tuple[ContainerRun, dict[str, Any]]:
    """Return the container as it runs with its folders, and the launcher's keys for them."""
    passwd = _passwd(layer_folders(run.host.storage, run.image_id))
    rows = [row for line in passwd.split("\n") if len(row := line.split(":")) > 5 and row[2].isdecimal()]
    uid, keys = _uid(run.user, passwd), dict[str, Any]()
    if os.geteuid() == 0:
        named = [value for name, value in launch.environment.items() if _USER_VARIABLE.fullmatch(name)]
        used = {int(text) for text in (*named, *(row[2] for row in rows)) if text.isdecimal() and len(text) < 11}
        maps = [
            owners.for_container(each.owner, run.host.root_id, range(ID_COUNT) if uid else used, writable=each.writable)
            for each in launch.folders
        ]
        keys["folders"] = list(map(_planned, launch.folders, maps, strict=False))
    else:
        keys["folders"] = [_planned(each, None) for each in launch.folders]
        if uid == os.geteuid():  # it is meant to run as the node's user, and only the container's root is that user
            keys["home"] = next((row[5] for row in rows if row[2] == str(uid)), "/")
            run = replace(run, user="0", cap_drop=("ALL",), cap_add=("DAC_OVERRIDE", "FOWNER"))
        elif not uid:
            keys |= _owner_guard(launch, run, {row[2] for row in rows})
    if any(each.writable for each in launch.folders):  # file capabilities are as dangerous as the setuid bit
        kept = tuple(name for cap in capabilities(run) if (name := cap.removeprefix("CAP_")) != "SETFCAP")
        run = replace(run, cap_drop=("ALL",), cap_add=kept)
    (launch.run_folder / PLAN_NAME).write_text(json.dumps({"folders": keys["folders"]}))
    return run, keys


def _owner_guard(launch: Launch, run: ContainerRun, accounts: set[str]) -> dict[str, Any]:
    """Return the launcher's keys that keep an image from taking the folders of an ordinary user's node.

    Many images give their folders to the user 1000. Under Docker that is the owner, but here it is a subordinate id.
    """
    own, environment = str(os.geteuid()), launch.environment
    taken = [each.source for each in launch.folders if each.writable and each.owner[0] == os.geteuid()]
    if not taken or ("CHOWN" in run.cap_add and "ALL" not in run.cap_drop):
        return {}
    keys: dict[str, Any] = {"guarded_id": os.geteuid()}
    named = {name: value for name, value in environment.items() if _USER_VARIABLE.fullmatch(name)}
    if users := [name for name in ROOT_VARIABLES if named.get(name) == own]:
        keys["root_variables"] = [*users, *(ROOT_VARIABLES[name] for name in users)]
        keys["notes"] = [f"{users[0]} is 0 instead of {own}, because only the container's root is the node's user"]
    elif own in (named.values() or accounts):
        why = f"on this node that is not the owner of {taken[0]}"
        cure = f"set `user: {own}`, PUID=0 or USERMAP_UID=0 to act as the owner, or `cap_add: [CHOWN]` to allow it"
        keys["notes"] = [f"the container cannot give files to its user {own}, because {why}; {cure}"]
    return keys


def _planned(folder: FoundFolder, ids: dict[str, owners.Rows] | None) -> dict[str, Any]:
    place = {"source": folder.source, "target": folder.target, "identity": folder.identity}
    return place | {"writable": folder.writable, "ids": ids}


def _uid(user: str, passwd: str) -> int:
    try:
        uid = resolve(user.partition(":")[0], passwd, "")["uid"]
    except ValueError:  # the launcher reports that, or finds the name in a mounted /etc/passwd
        return -1
    assert isinstance(uid, int)
    return uid


def _passwd(layers: Sequence[Path]) -> str:
    """Read /etc/passwd from the topmost of an image's layers that has it."""
    for layer in layers:
        with ExitStack() as opened, suppress(OSError):
            opened.callback(os.close, root := os.open(layer, os.O_PATH | os.O_CLOEXEC))
            opened.callback(os.close, fd := open_in_root(root, "/etc/passwd", os.O_PATH))
            if stat.S_ISREG(os.fstat(fd).st_mode):
                with Path(f"/proc/self/fd/{fd}").open("rb") as file:
                    return file.read(ACCOUNTS_BYTES_MAX).decode(errors="replace")
    return ""
