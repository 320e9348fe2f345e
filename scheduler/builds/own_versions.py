"""Finds the versions of Python, Node.js and Go that an app would get from this node itself. Blocks."""

from __future__ import annotations

import re
import shutil
import subprocess
from functools import lru_cache
from pathlib import Path

from scheduler.agent.replica_files import node_for
from scheduler.builds.programs import ASK_S_MAX, SYSTEM_PATH, has_system_program
from scheduler.builds.workspace import Workspace
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.sandbox import Sandbox


def own_versions(plan: ReplicaPlan, sandbox: Sandbox, home: Path) -> dict[str, str]:
    """Return the version of each language in the plan's `versions`; "" if the node lacks it."""
    found = {}
    for language, _ in plan.packages.versions:
        program = _program(language, plan, sandbox, home)
        argument = "version" if language == "go" else "--version"
        found[language] = _version(program, argument, program.stat().st_mtime_ns) if program else ""
    return found


def node_version(workspace: Workspace) -> str:
    """Return the version of this node's Node.js that a build gets; "" if its Node.js is from conda-forge."""
    program = dict(workspace.node.programs).get("node") or _system_program("node", workspace.sandbox)
    return (
        _version(program, "--version", program.stat().st_mtime_ns) if program and not workspace.tools.has_node else ""
    )


def _program(language: str, plan: ReplicaPlan, sandbox: Sandbox, home: Path) -> Path | None:
    if language == "python":
        return sandbox.interpreter.path
    if language == "go":
        return _system_program("go", sandbox)
    installed = dict(node_for(plan, sandbox, home).programs)
    node, npm = (installed.get(name) or _system_program(name, sandbox) for name in ("node", "npm"))
    return node if npm else None  # Debian's nodejs comes without npm


def _system_program(name: str, sandbox: Sandbox) -> Path | None:
    path = shutil.which(name, path=":".join(SYSTEM_PATH)) if has_system_program(name, sandbox.rung) else None
    return Path(path) if path else None


@lru_cache(maxsize=8)
def _version(program: Path, argument: str, modified_ns: int) -> str:
    """Run a program for its version. An error is not cached, and makes the replica start again later."""
    try:
        done = subprocess.run(
            [program, argument],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=ASK_S_MAX,
            check=False,
            cwd="/",
            env={"PATH": ":".join(SYSTEM_PATH), "GOTOOLCHAIN": "local"},
        )
    except subprocess.TimeoutExpired as error:
        raise TimeoutError(f"`{program} {argument}` did not finish within {ASK_S_MAX:g} s") from error
    found = re.search(rb"[0-9]+(\.[0-9]+)+", done.stdout)
    return found[0].decode() if found and done.returncode == 0 else ""
