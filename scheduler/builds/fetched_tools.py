"""Package managers that a build downloads, such as uv and pnpm. An app's builds and replicas share them read-only."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import trio

from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.builds.store import MARK, digest
from scheduler.builds.trees import seal
from scheduler.builds.workspace import Workspace


async def fetch_tool(
    workspace: Workspace, title: str, command: Sequence[str], variables: Mapping[str, str], *, version_of: object = ""
) -> None:
    """Install a tool unless the app has it already, and put it on PATH for later steps and for replicas.

    Args:
        command: Gets a directory as its last argument, and installs programs into `bin` in it.
        version_of: Anything besides the command that chooses the tool's version.
    """
    folder = workspace.builds.tools / digest(command, version_of)
    if not await workspace.can_reuse(folder):
        await trio.to_thread.run_sync(create_shared_folder, folder, workspace.owner)
        variables = {**variables, "HOME": str(workspace.tmp)}
        await workspace.run("download", f"Downloading {title}", (*command, str(folder)), variables, writable=[folder])
        await trio.to_thread.run_sync(seal_shared_folder, folder, workspace.owner)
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
