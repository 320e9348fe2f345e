"""Package managers that a build downloads, such as uv and pnpm. An app's builds and replicas share them read-only."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import trio

from mesh.dataclass import dataclass
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.builds.build_locks import BuildLocks, DependencyList, joined_versions
from scheduler.builds.lock_source import refresh_id
from scheduler.builds.store import MARK, digest
from scheduler.builds.trees import seal
from scheduler.builds.workspace import Workspace


@dataclass(frozen=True, slots=True)
class Tool:
    """A package manager to download."""

    name: str  # of its package
    listed: DependencyList  # its title is the package with the versions that the project allows
    command: Callable[[str], Sequence[str]]  # for a recorded version or ""; installs into `bin` in a further argument
    version_in: Callable[[Path], str]  # reads the version in such a directory, and blocks


async def fetch_tool(
    workspace: Workspace, locks: BuildLocks, tool: Tool, variables: Mapping[str, str], *, version_of: object = ""
) -> None:
    """Install a tool's recorded version unless the app has it, and put it on PATH for later steps and for replicas.

    Args:
        version_of: Anything besides the command that needs another download.
    """
    lock = await locks.find(tool.listed)
    recorded = "" if lock is None else lock.versions[tool.name]
    refreshed = filter(None, [refresh_id(workspace.plan.packages)])
    folder = workspace.builds.tools / digest(tool.command(""), version_of, *refreshed)
    is_ready = await workspace.can_reuse(folder)
    if is_ready and recorded and recorded != await trio.to_thread.run_sync(tool.version_in, folder):
        folder = folder.with_name(digest(folder.name, recorded))  # a replica may still use the other one
        is_ready = await workspace.can_reuse(folder)
    if not is_ready:
        await trio.to_thread.run_sync(create_shared_folder, folder, workspace.owner)
        title = f"Downloading {tool.listed.title}" + (f", at the recorded version {recorded}" if recorded else "")
        command, variables = (*tool.command(recorded), str(folder)), {**variables, "HOME": str(workspace.tmp)}
        with locks.following([lock]):
            await workspace.run("download", title, command, variables, writable=[folder])
        await trio.to_thread.run_sync(seal_shared_folder, folder, workspace.owner)
    version = await trio.to_thread.run_sync(tool.version_in, folder)
    await locks.record(tool.listed, joined_versions([(tool.name, version)]))
    workspace.fetched.insert(0, folder)  # it may replace another version, which an earlier step needed


def create_shared_folder(folder: Path, builder: int | None) -> None:
    """Create an empty directory that a step fills, such as a tool or a Python environment. Blocks."""
    remove_tree(folder)
    folder.parent.mkdir(mode=0o700, exist_ok=True)
    folder.mkdir(mode=0o700)
    if builder is not None:
        os.chown(folder, builder, builder)
        folder.parent.chmod(0o711)


def seal_shared_folder(folder: Path, builder: int | None) -> None:
    """Make such a directory read-only for apps, and mark it as complete. Blocks."""
    seal(folder, builder)
    remove_tree(folder / MARK)
    (folder / MARK).unlink(missing_ok=True)  # a link that an install script left must not be followed
    sync_file_system(folder)
    (folder / MARK).touch()
