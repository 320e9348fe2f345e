"""Installing the dependencies of package.json, with the package manager that its lock file belongs to."""

from __future__ import annotations

import json
import os
from pathlib import Path, PurePosixPath

import trio

from mesh.dataclass import dataclass
from scheduler.builds.programs import has_system_program
from scheduler.builds.store import digest
from scheduler.builds.workspace import Workspace, build_error, read_source_file

LOCK_FILES = {"npm-shrinkwrap.json": "npm", "package-lock.json": "npm", "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn"}


@dataclass(frozen=True, slots=True)
class NodeProject:
    manager: str
    lock: str  # "": it has none
    arguments: tuple[str, ...]
    fingerprint: str  # of the dependencies
    configuration: str  # the text of its .npmrc and .yarnrc.yml


def read_node_project(source: Path, install: str) -> NodeProject:
    """Choose the install command. It includes devDependencies, which the build needs. Blocks."""
    folder = PurePosixPath(install).parent
    try:
        package = json.loads(read_source_file(source, install) or "")
    except (ValueError, RecursionError) as error:
        raise build_error(f"{install} is not valid JSON: {error}") from error
    if not isinstance(package, dict):
        raise build_error(f"{install} must contain a JSON object")
    declared = str(package.get("packageManager", "")).partition("@")[0]
    present = [name for name in LOCK_FILES if (source / folder / name).is_file()]
    lock = next((name for name in present if LOCK_FILES[name] == declared), present[0] if present else "")
    manager, locked = LOCK_FILES.get(lock, "npm"), b""
    if lock:
        with (source / folder / lock).open("rb") as file:
            locked = file.read(1 << 20)
    arguments: tuple[str, ...]
    if manager == "npm":
        arguments = ("ci" if lock else "install", "--include=dev")
    elif manager == "pnpm":
        arguments = ("install", "--frozen-lockfile", "--prod=false", "--package-import-method=clone-or-copy")
    elif b"\n__metadata:" in locked:  # Yarn 2 or later
        arguments = ("install", "--immutable")
    else:
        arguments = ("install", "--frozen-lockfile", "--production=false", "--non-interactive", "--no-progress")
    dependencies = {key: value for key, value in package.items() if key.lower().endswith(("dependencies", "overrides"))}
    configuration = "\n".join(read_source_file(source, str(folder / name)) or "" for name in (".npmrc", ".yarnrc.yml"))
    return NodeProject(manager, lock, arguments, digest(dependencies, locked.hex(), configuration), configuration)


async def install_node(workspace: Workspace) -> None:
    """Install node_modules beside package.json."""
    install, builds = workspace.plan.install, workspace.builds
    project = await trio.to_thread.run_sync(read_node_project, workspace.source, install)
    for name in ("node", project.manager):
        is_packaged = any((folder / name).exists() for folder in workspace.tools.path)
        if (
            not is_packaged
            and name not in dict(workspace.node.programs)
            and not has_system_program(name, workspace.sandbox.rung)
        ):
            alternative = ", or deploy with a package-lock.json" if name in ("yarn", "pnpm") else ""
            needed_by = project.lock if alternative else install
            raise build_error(
                f"{needed_by} needs {name}, which this node does not have", f"install {name} on the node{alternative}"
            )
    command = [project.manager, *project.arguments]
    title = f"Installing dependencies from {install} with {' '.join(command[:2])}"
    stamp = trio.Path(builds.path / "node-dependencies")
    if project.manager == "pnpm":
        command.append(f"--store-dir={builds.cache / 'pnpm'}")
    # Only for unchanged dependencies: cached metadata does not list a version that was published since.
    if project.manager == "npm" and await stamp.exists() and await stamp.read_text() == project.fingerprint:
        command.append("--prefer-offline")
    await stamp.unlink(missing_ok=True)
    script = ("/bin/sh", "-c", 'cd "./$0" && exec "$@"', os.fspath(PurePosixPath(install).parent), *command)
    await workspace.run("install", title, script, workspace.install_variables(project.configuration))
    await stamp.write_text(project.fingerprint)
