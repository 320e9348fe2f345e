# ruff: noqa: PTH108, PTH123
# `pathlib` would double what a launcher weighs.
"""Starts a container, or a command in it, with runc. runc then exits, and the process becomes the keeper's child."""

from __future__ import annotations

import os
import stat
import sys

from scheduler.containers import launcher_calls as calls
from scheduler.containers.launcher_calls import LaunchError
from scheduler.containers.launcher_paths import HELD_CALLS, MOUNTS, ROOTFS, STATE
from scheduler.containers.launcher_users import resolve
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_wire import decode, encode
from scheduler.shares.setuid_filter import narrowed_profile, without_chown_to

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from typing import Any

NAME = "app"
PROCESS = f"{STATE}/process.json"
"""The container's user, capabilities and working directory, which commands in it get too."""

ACCOUNTS_BYTES_MAX = 4 << 20
UINT64 = 1 << 64
"""runc reads limits as unsigned numbers, in which the highest stands for no limit."""


def write_config(plan: dict[str, Any], command: list[str], environment: dict[str, str]) -> None:
    config = plan["config"]
    try:
        config["process"]["user"] = resolve(plan["user"], _read(plan, "/etc/passwd"), _read(plan, "/etc/group"))
    except ValueError as error:
        raise LaunchError(str(error)) from error
    calls.write_file(PROCESS, encode(config["process"]))
    environment = {"HOME": plan["home"], **environment} if "home" in plan else environment
    environment = environment | dict.fromkeys(plan.get("root_variables", ()), "0")
    config["process"] |= _process(plan, [*plan["init"], *command], environment)
    config["linux"]["seccomp"] = decode(read_file("/etc/containers/seccomp.json").decode())
    if any(folder["writable"] for folder in plan["folders"]):
        config["linux"]["seccomp"] = narrowed_profile(config["linux"]["seccomp"], HELD_CALLS)
    if "guarded_id" in plan:
        config["linux"]["seccomp"] = without_chown_to(config["linux"]["seccomp"], plan["guarded_id"])
    for note in plan.get("notes", ()):
        os.write(2, f"freecloud: {note}\n".encode(errors="replace"))
    calls.write_file(f"{STATE}/config.json", encode(config))


def start_container(plan: dict[str, Any]) -> int:
    return _start(plan, ["run", "--no-new-keyring", "--bundle", STATE])


def start_command(plan: dict[str, Any], command: list[str], environment: dict[str, str]) -> int:
    process = decode(read_file(PROCESS).decode()) | _process(plan, command, environment)
    if plan["user"]:
        root = f"{_container_process()}/root"
        try:
            process["user"] = resolve(plan["user"], _read_in(root, "/etc/passwd"), _read_in(root, "/etc/group"))
        except ValueError as error:
            raise LaunchError(str(error)) from error
    file = os.open(STATE, os.O_TMPFILE | os.O_RDWR, 0o600)
    calls.write_file(f"/proc/self/fd/{file}", encode(process))
    os.set_inheritable(file, True)
    return _start(plan, ["exec", "--process", f"/proc/self/fd/{file}"])


def enter_files() -> None:
    """Give this process the container's mounts and working directory, and keep it from importing what is there.

    A `chroot` would not do: from another mount namespace, replacing a mounted file succeeds, and drops its mount.
    """
    workdir = decode(read_file(PROCESS).decode())["cwd"]
    sys.meta_path.clear()
    calls.close_from(3)
    calls.join(namespace := os.open(f"{_container_process()}/ns/mnt", os.O_RDONLY))
    os.close(namespace)
    os.chdir(workdir)


def _container_process() -> str:
    """Return the folder in /proc of the container's first process."""
    if not (state := read_file(f"{STATE}/runc/{NAME}/state.json")):
        raise LaunchError("the container is not running")
    return f"/proc/{decode(state.decode())['init_process_pid']}"


def _process(plan: dict[str, Any], command: list[str], environment: dict[str, str]) -> dict[str, Any]:
    limits = plan["rlimits"].items()
    return {
        "args": command,
        "env": [f"{name}={value}" for name, value in environment.items()],
        "terminal": plan["terminal"],
        "rlimits": [
            {"type": f"RLIMIT_{name.upper()}", "soft": soft % UINT64, "hard": hard % UINT64}
            for name, (soft, hard) in limits
        ],
        "oomScoreAdj": plan["oom_score"],
    }


def _start(plan: dict[str, Any], words: list[str]) -> int:
    """Return the pid to wait for. With a terminal that is runc, which relays to a terminal of the container's own."""
    runc = [plan["runc"], "--rootless", "true", "--root", f"{STATE}/runc", "--log", "/dev/null", *words]
    if plan["terminal"]:
        return calls.spawn([*runc, NAME])
    pid_file = f"{STATE}/{os.getpid()}.pid"
    if os.waitpid(calls.spawn([*runc, "--detach", "--pid-file", pid_file, NAME]), 0)[1]:
        raise LaunchError("the container's runtime could not start the command")
    pid = int(read_file(pid_file))
    os.unlink(pid_file)
    return pid


def _read(plan: dict[str, Any], path: str) -> str:
    """Read a regular file as the container will see it; return "" if there is none."""
    root, inner, longest = ROOTFS, path, 0
    for number, (_, target, _) in enumerate(plan["mounts"]):
        if f"{path}/".startswith(f"{target}/") and len(target) > longest:
            root, inner = (MOUNTS, str(number)) if path == target else (f"{MOUNTS}/{number}", path[len(target) :])
            longest = len(target)
    return _read_in(root, inner)


def _read_in(root: str, path: str) -> str:
    folder = os.open(root, os.O_PATH | os.O_CLOEXEC)
    try:
        fd = calls.open_in_root(folder, path, os.O_PATH)
    except FileNotFoundError, NotADirectoryError:
        return ""
    finally:
        os.close(folder)
    try:
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise LaunchError(f"the image's {path} is not a regular file")
        with open(f"/proc/self/fd/{fd}", "rb") as file:
            return file.read(ACCOUNTS_BYTES_MAX).decode(errors="replace")
    finally:
        os.close(fd)
