"""Turns a `Launch` with a container, a command in one, or a tool into the plan and command line of `launcher.py`."""

from __future__ import annotations

import json
import os
import resource
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mesh.errors import FailedError
from scheduler.containers import networks, oci, tool_settings
from scheduler.containers.layers import layer_folders
from scheduler.containers.model import (
    CONTAINER_ADDRESS,
    IMAGE_FOLDER,
    NODE_ADDRESS,
    ContainerRun,
    ExecRun,
    Mount,
    ToolRun,
)
from scheduler.containers.requirements import ID_PROGRAMS, find_program
from scheduler.manifest.container_spec import UNLIMITED, Ulimit
from scheduler.runtimes import confine, etc_files
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.runtime import Launch, ResourceLimits
from scheduler.runtimes.sandbox import OOM_SCORE, SYSTEM_FOLDERS, Sandbox

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost

LAUNCHER = str(Path(__file__).with_name("launcher.py"))
PLAN_NAME = "launcher.json"

MOUNT_CALLS = ("mount", "umount2", "unshare", "setns", "pivot_root", "chroot", "open_tree", "move_mount", "fsopen",
               "fsmount", "mount_setattr")  # fmt: skip
"""Needed by slirp4netns to enter its own sandbox, and by buildah to unpack layers."""


def wrap(launch: Launch, sandbox: Sandbox, groups: tuple[str, ...]) -> list[str]:
    """Write the launcher's plan, which holds no secret, to the run's folder, and return the launcher's command.

    Raises:
        FailedError: The node cannot run this launch.
    """
    run = launch.container
    assert run is not None
    if why := sandbox.why_no_containers:
        raise FailedError("this node cannot run containers", why=why)
    plan: dict[str, Any] = {
        "cgroups": groups,
        "terminal": bool(launch.stdio and launch.stdio.terminal),
        "rlimits": _rlimits(launch),
        "oom_score": OOM_SCORE,
        "stop_signal": launch.stop.signal,
        "runc": find_program("runc"),
    }
    if isinstance(run, ExecRun):
        plan |= {"kind": "exec", "container": str(run.run_folder), "user": run.user, "copies": run.copies}
    else:
        plan |= {"ids": _launch_ids(launch, run.host), "work": str(launch.work), "run_folder": str(launch.run_folder)}
        plan |= {"system": ["/usr", *SYSTEM_FOLDERS], "settings": str(run.host.settings)}
        plan |= {"resolver": etc_files.copy_resolver(launch)}
        if run.image_id:
            plan |= {"lock": str(run.host.lock_of(run.image_id))}
            layers = layer_folders(run.host.storage, run.image_id)
            if isinstance(run, ToolRun) and run.layer is not None:
                layers.insert(0, run.layer)
            plan |= {"layers": [str(folder) for folder in layers]}
        plan |= _container(launch, run, sandbox) if isinstance(run, ContainerRun) else _tool(launch, run, sandbox)
    (launch.run_folder / PLAN_NAME).write_text(json.dumps(plan))
    return [sandbox.shim_python, "-I", "-S", LAUNCHER, str(launch.run_folder / PLAN_NAME), *launch.command]


def as_root_of_containers(host: ContainerHost, command: list[str]) -> list[str]:
    """Return a command that runs `command` in a user namespace with the containers' ids, and confines nothing."""
    return in_user_namespace(host.id_maps(), command)


def in_user_namespace(id_maps: dict[str, list[tuple[int, int]]], command: list[str]) -> list[str]:
    plan = {"kind": "bare", "ids": _ids(id_maps)}
    return [os.path.realpath(sys.executable), "-I", "-S", LAUNCHER, json.dumps(plan), *command]


def _ids(id_maps: dict[str, list[tuple[int, int]]]) -> dict[str, Any]:
    return {**id_maps, "programs": [find_program(name) for name in ID_PROGRAMS]}


def _launch_ids(launch: Launch, host: ContainerHost) -> dict[str, Any]:
    """Return the ranges as the launcher sees them. In the namespaces of an ordinary daemon's store, it is root."""
    if launch.joins is None or os.geteuid() == 0:
        return _ids(host.id_maps())
    return _ids({kind: _renumbered(ranges) for kind, ranges in host.id_maps().items()}) | {"is_nested": True}


def _renumbered(ranges: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """Number ranges from 0. They stay apart, because each must lie within one range of the outer namespace."""
    inner, first = [], 0
    for _, count in ranges:
        inner.append((first, count))
        first += count
    return inner


def _rlimits(launch: Launch) -> dict[str, tuple[int, int]]:
    """Containers and builds have no limit on a file's size, because .NET sizes an empty memory file to 2 TiB."""
    run, size = launch.container, launch.file_bytes_max or launch.limits.disk_bytes
    if isinstance(run, ToolRun):
        return resource_limits(launch.limits, () if run.builds else (Ulimit("fsize", size, size),))
    return resource_limits(launch.limits, run.ulimits if run else ())


def resource_limits(limits: ResourceLimits, ulimits: Sequence[Ulimit]) -> dict[str, tuple[int, int]]:
    """Return the soft and the hard value of each rlimit. None exceeds `limits`, or the daemon's own hard limit."""
    ceilings = {"nproc": limits.pids, "nofile": limits.descriptors, "core": 0}
    wanted = {name: (value, value) for name, value in ceilings.items()}
    found = {}
    for name, (soft, hard) in (wanted | {each.name: (each.soft, each.hard) for each in ulimits}).items():
        own = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))[1]
        allowed = _lowest(hard, own, ceilings.get(name, UNLIMITED))
        found[name] = _lowest(soft, allowed), allowed
    return found


def _lowest(*limits: int) -> int:
    return min((each for each in limits if each >= 0), default=UNLIMITED)


def _container(launch: Launch, run: ContainerRun, sandbox: Sandbox) -> dict[str, Any]:
    hostname = run.hostname or etc_files.host_name(launch.replica_id)
    shared: dict[str, Any] = {"folders": []}
    if launch.folders:
        from scheduler.shares.launches import container_plan

        run, shared = container_plan(launch, run)
    mounts = [*(Mount(Path(each.source), each.target, each.writable) for each in launch.folders), *oci.bind_mounts(run)]
    resolver = _resolver_file()
    return {
        **shared,
        "kind": "container",
        "etc": ["/etc/ld.so.cache", "/etc/alternatives"],
        "network": _network(sandbox) | networks.launcher_settings(run),
        "files": {
            "hosts": oci.hosts_file(hostname, run.hosts, [host for host, _ in launch.uses]),
            "hostname": f"{hostname}\n",
            "resolv.conf": networks.resolver_file(run, resolver),
        },
        "mounts": [(str(mount.source), mount.target, mount.writable) for mount in mounts],
        "user": run.user,
        "init": [oci.INIT, "--"] if run.init else [],
        "config": oci.runtime_config(run, hostname, mounts),
        "remove": find_program("rm"),
        "is_volatile": run.is_volatile,
    }


def _tool(launch: Launch, run: ToolRun, sandbox: Sandbox) -> dict[str, Any]:
    may_mount, is_brokered = run.mounts or run.storage or run.builds, bool(run.network or launch.local_ports)
    secrets = [launch.secrets_folder] if launch.secrets_folder else []
    writable = [launch.work, *launch.writable, *([run.host.storage] if run.storage else [])]
    plan: dict[str, Any] = {
        "kind": "tool",
        "etc": [path for path in etc_files.shared_paths() if path != "/etc/resolv.conf"],
        "readable": [str(path) for path in (sandbox.interpreter.prefix, *launch.readable, *secrets)],
        "writable": [str(path) for path in writable],
        "environment": tool_settings.ENVIRONMENT,
        "image_folder": IMAGE_FOLDER,
        "may_mount": may_mount,
    }
    if not run.builds:
        plan["guard"] = _guard(sandbox, brokered=is_brokered, permitted=MOUNT_CALLS if may_mount else ())
    elif is_brokered:
        plan["network"] = _network(sandbox)
        plan["files"] = {
            "hosts": "127.0.0.1 localhost\n",
            "resolv.conf": _resolver_file(),
        }
    return plan


def _resolver_file() -> str:
    return oci.resolver_file(read_file(etc_files.RESOLVER).decode(errors="replace"))


def _network(sandbox: Sandbox) -> dict[str, Any]:
    guard = _guard(sandbox, brokered=True, permitted=MOUNT_CALLS)
    return {
        "program": find_program("slirp4netns"),
        "guard": guard,
        "address": CONTAINER_ADDRESS,
        "gateway": NODE_ADDRESS,
    }


def _guard(sandbox: Sandbox, *, brokered: bool, permitted: tuple[str, ...]) -> dict[str, Any]:
    """Return the seccomp filter of process apps, without its refusal of the `permitted` calls."""
    machine, supervised = os.uname().machine, brokered and sandbox.supervises_containers
    steps = confine.filter_program(
        machine, no_unix=False, brokered=brokered, supervised=supervised, no_sysv_shm=False, permitted=permitted
    )
    return {
        "filter": confine.pack_program(steps).hex(),
        "call": confine.MACHINES[machine][1]["seccomp"],
        "brokered": brokered,
        "landlock": brokered and sandbox.supervised,
    }
