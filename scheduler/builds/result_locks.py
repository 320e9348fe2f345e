"""Finds out which versions of PyPI and npm packages a finished build has.

    builds/APP/results/KEY/versions   what the build has installed

A result that an earlier version of freecloud made gets that file when it is first needed.
"""

from __future__ import annotations

import base64
import json
import os
import secrets
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict
from pathlib import Path

import trio

from consensus.ledger.features.packages import DependencyLock
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import Built, RunnerFolders
from scheduler.builds.build_locks import proposed_lock
from scheduler.builds.node_versions import read_node_lists, written_lock
from scheduler.builds.python_install import USES_PIP, build_calls, read_requirements
from scheduler.builds.python_versions import build_list, install_list, installed_versions
from scheduler.builds.store import AppBuilds
from scheduler.runtimes.messages import ReplicaPlan

VERSIONS = "versions"


def save_installed(result: Path, installed: Sequence[DependencyLock]) -> None:
    """Write down what a build has installed, as JSON, because the codec refuses locks during an upgrade. Blocks."""
    records = [
        asdict(lock) | {"listing": lock.listing.decode(), "content": base64.b64encode(lock.content).decode()}
        for lock in installed
    ]
    fresh = result / f"{VERSIONS}.{secrets.token_hex(8)}"
    with fresh.open("x") as file:
        json.dump(records, file)
        file.flush()
        os.fsync(file.fileno())
    fresh.rename(result / VERSIONS)


def read_installed(folders: RunnerFolders, built: Built) -> list[DependencyLock] | None:
    """Return what `save_installed` has written for a build, if anything. Blocks."""
    path = AppBuilds(folders, built.app).results / built.key / VERSIONS
    if not built.key or not path.exists():
        return None
    installed = []
    for record in json.loads(path.read_bytes()):
        record["bundles"], record["listing"] = tuple(record["bundles"]), record["listing"].encode()
        record["content"] = base64.b64decode(record["content"])
        installed.append(DependencyLock(**record))
    return installed


async def survey(
    folders: RunnerFolders, plan: ReplicaPlan, built: Built, fetch: Callable[[Path], Awaitable[None]]
) -> list[DependencyLock]:
    """Read the versions from a build's files, and save them. The caller keeps the app's directories from being pruned.

    Args:
        fetch: Unpacks the release's source, which the keys of the locks depend on, into a new directory.
    """
    builds = AppBuilds(folders, built.app)
    shipped = builds.restoring / secrets.token_hex(8)
    await trio.Path(builds.restoring).mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        await fetch(shipped)
        installed = await trio.to_thread.run_sync(_survey, folders, plan, built, shipped)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, shipped)
    if built.key and await trio.Path(builds.results / built.key).is_dir():
        await trio.to_thread.run_sync(save_installed, builds.results / built.key, installed)
    return installed


def _survey(folders: RunnerFolders, plan: ReplicaPlan, built: Built, shipped: Path) -> list[DependencyLock]:
    installed = []
    versions = installed_versions(folders.venvs / built.venv) if built.venv else {}
    if versions and plan.install and not plan.installs_node and not plan.uses_uv:
        wanted = read_requirements(shipped, plan.install)
        if listed := install_list(plan, shipped, wanted.texts, uses_source=wanted.uses_source):
            installed.append(proposed_lock(plan, listed, versions))
    if versions and build_calls(shipped, plan.build, USES_PIP):
        installed.append(proposed_lock(plan, build_list(plan, shipped), versions))
    if built.key and (plan.node_lists or plan.build):
        for project in read_node_lists(shipped, plan.node_lists):
            written = written_lock(AppBuilds(folders, built.app).source(built.key), project)
            if written is not None and written.versions:
                lock = proposed_lock(plan, project.listed, written.versions, written.file_name, written.content)
                installed.append(lock)
    return installed
