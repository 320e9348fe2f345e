"""Records the lock file that a Node.js install writes for a project without a current one, and puts it back later.

A recorded file names no registry and no credential, so each node downloads from its own mirror.
"""

from __future__ import annotations

import json
import posixpath
import re
import zlib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path, PurePosixPath
from typing import Any

import trio

from consensus.ledger.features.packages import DependencyLock
from mesh.dataclass import dataclass
from scheduler.agent.closed_folders import remove_tree
from scheduler.builds.build_locks import BuildLocks, DependencyList, SupersededError, joined_versions
from scheduler.builds.node_project import LOCK_FILES, table
from scheduler.builds.store import digest
from scheduler.builds.trees import file_hash, hash_files
from scheduler.builds.workspace import SOURCE_FILE_BYTES_MAX, Workspace, build_error, read_source_file

INSTALLS_PACKAGES = re.compile(r"(?<![\w/.-])((npm|pnpm|yarn)\b[^\n;&|]*[ \t](install|i|add)\b|yarn[ \t]*($|[\n;&]))")

WRITES_LOCK = {
    "npm": {"npm_config_package_lock": "true", "npm_config_save": "true"},
    "pnpm": {"npm_config_lockfile": "true", "pnpm_config_lockfile": "true"},
}
"""These override a project's .npmrc, which may turn lock files off."""

_INPUT = re.compile(
    rf"(^|/)(package\.json|pnpm-workspace\.yaml|{'|'.join(map(re.escape, LOCK_FILES))})$|\.(patch|tgz|tar|tar\.gz)$"
)
_CHOOSES_VERSIONS = re.compile(r"ependencies|overrides|resolutions|workspaces|pnpm|packageManager")
_USES_OTHER_FILES = re.compile(r'"workspaces"|": "(file:|link:|portal:|patch:|workspace:|catalog:|\.)|\.(tgz|patch)"')
_URL = re.compile(r"[\w+]{1,20}://[^\s\"#]+")
_CREDENTIALS = re.compile(r"(?<=://)[^/\s\"]+@")
_LOCKED_PACKAGE = re.compile(
    r"(?m)^(?:  ['/]?|  resolution: \"|  resolved \"\S+?/(?=(?:@[\w.-]+/)?[\w.-]+/-/))"
    r"((?:@[\w.-]+/)?[\w.-]+?)(?:@|@npm:|/|/-/\S+?-)"
    r"(\d+\.\d+\.\d+[\w.+-]*?)(?:['\":(_]|\.tgz)"
)
"""A package and its version in the lock file of pnpm or Yarn."""


@dataclass(frozen=True, slots=True)
class NodeList:
    """A folder with a package.json, as the release ships it."""

    folder: PurePosixPath
    listed: DependencyList
    shipped: Mapping[str, str]  # the hash of each lock file in it, by name
    is_workspace: bool
    urls: frozenset[str]  # that its dependencies and overrides name

    @property
    def credentials(self) -> list[str]:
        return sorted({found for url in self.urls for found in _CREDENTIALS.findall(url)})


@dataclass(frozen=True, slots=True)
class WrittenLock:
    """A lock file that an install has created or changed."""

    versions: Mapping[str, str]
    file_name: str
    content: bytes  # compressed


def read_node_lists(source: Path, installed: Sequence[str]) -> list[NodeList]:
    """Describe every package.json of a source that no step has changed. Blocks.

    Args:
        installed: The files that `install` and `also_install` name.
    """
    hashes = hash_files(source, _INPUT)
    wanted = {name: _dependencies(source, name) for name in hashes if posixpath.basename(name) == "package.json"}
    everything = hashes | wanted
    projects = [PurePosixPath(name).parent for name in installed]
    lists = []
    for name, text in wanted.items():
        folder = PurePosixPath(name).parent
        shipped = {lock: hashes[str(folder / lock)] for lock in LOCK_FILES if str(folder / lock) in hashes}
        is_workspace = '"workspaces"' in text or str(folder / "pnpm-workspace.yaml") in hashes
        inputs = everything if is_workspace or _USES_OTHER_FILES.search(text) else {name: text, **shipped}
        urls = frozenset(_URL.findall("\n".join(inputs.values())))
        is_installed = folder in projects or (is_workspace and any(folder in each.parents for each in projects))
        listed = DependencyList(name, digest(inputs), needs_build=not is_installed)
        lists.append(NodeList(folder, listed, shipped, is_workspace, urls))
    return lists


def _dependencies(source: Path, name: str) -> str:
    """Return the parts of a package.json that choose versions, so that a new script or version number keeps them."""
    package = json_object(read_source_file(source, name) or "")
    return json.dumps({key: value for key, value in package.items() if _CHOOSES_VERSIONS.search(key)}, sort_keys=True)


def json_object(text: str) -> dict[str, Any]:
    """Parse a file, or return nothing. The package manager reports an invalid one, if it needs it."""
    try:
        document = json.loads(text)
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}


def lists_of_project(lists: Sequence[NodeList], folder: PurePosixPath) -> list[NodeList]:
    """Return the folders in which an install in this one may write its lock file."""
    return [each for each in lists if each.folder == folder or (each.is_workspace and each.folder in folder.parents)]


@asynccontextmanager
async def locked_install(
    workspace: Workspace, locks: BuildLocks, lists: Sequence[NodeList], *, only_installs: bool = True
) -> AsyncIterator[None]:
    """Put the recorded lock files into the source for a step, and record those that the step writes."""
    recorded = [await locks.find(each.listed) for each in lists]
    for each, lock in zip(lists, recorded, strict=True):
        if lock is not None:
            workspace.log.note(f"using the versions that the mesh has recorded for {each.listed.title}")
            await trio.to_thread.run_sync(_put_back, workspace, each, lock)
    with locks.following(recorded, only_installs=only_installs):
        yield
    for each in lists:
        if written := await trio.to_thread.run_sync(written_lock, workspace.source, each):
            await locks.record(each.listed, written.versions, written.file_name, written.content)


async def record_reused(workspace: Workspace, locks: BuildLocks, lists: Sequence[NodeList]) -> None:
    """Record the versions in the copy of an earlier install, or discard that install if the mesh has others."""
    try:
        for each in lists:
            if written := await trio.to_thread.run_sync(written_lock, workspace.source, each):
                await locks.check_reused(each.listed, written.versions)
                await locks.record(each.listed, written.versions, written.file_name, written.content)
    except SupersededError:
        await trio.to_thread.run_sync(remove_tree, workspace.builds.modules)
        raise


def written_lock(source: Path, project: NodeList) -> WrittenLock | None:
    """Read the lock file that an install has created or changed in a folder. Blocks."""
    for name in LOCK_FILES:
        text = read_source_file(source, str(project.folder / name))
        if text is None or file_hash(source / project.folder / name) == project.shipped.get(name):
            continue
        if LOCK_FILES[name] == "npm":
            text, versions = _without_registry(text, project.urls)
        else:
            versions = joined_versions(_LOCKED_PACKAGE.findall(text))
        for number, credential in enumerate(project.credentials):
            text = text.replace(f"://{credential}", f"://<credential {number}>")
        text = re.sub(r"(?<=://)[^/\s\":]+:[^/\s\"]+@", "", text)  # what remains is from the node's own settings
        return WrittenLock(versions, name, zlib.compress(text.encode()))
    return None


def _without_registry(text: str, named_urls: frozenset[str]) -> tuple[str, dict[str, str]]:
    """Return a package-lock.json as npm's `omit-lockfile-registry-resolved` writes it, and the versions in it."""
    document, versions = json_object(text), {}
    entries = {path: entry for path, entry in table(document, "packages").items() if isinstance(entry, dict)}
    needs = [value for entry in entries.values() for key, value in entry.items() if key.endswith("ependencies")]
    direct = named_urls.union(_URL.findall(json.dumps(needs)))
    if "packages" in document:
        document.pop("dependencies", None)  # the same again, for npm 6
    for path, entry in entries.items():
        if "node_modules/" not in path or "version" not in entry:
            continue
        version, resolved = str(entry["version"]), str(entry.get("resolved", ""))
        if resolved.startswith(("http://", "https://")) and resolved.partition("#")[0] not in direct:
            del entry["resolved"]
        if re.fullmatch(r"[!-~]+", path + version):
            versions[path.removeprefix("node_modules/")] = version
    return json.dumps(document, indent=2) + "\n", versions


def _put_back(workspace: Workspace, project: NodeList, lock: DependencyLock) -> None:
    folder = (workspace.source / project.folder).resolve()
    if not folder.is_relative_to(workspace.source.resolve()) or not folder.is_dir():
        raise build_error(f"an earlier step has removed {project.folder}")
    if lock.file_name not in LOCK_FILES:
        raise build_error(f"the record of {project.listed.title} is damaged: it is not a lock file")
    text = zlib.decompressobj().decompress(lock.content, 2 * SOURCE_FILE_BYTES_MAX).decode()
    for number, credential in enumerate(project.credentials):
        text = text.replace(f"://<credential {number}>", f"://{credential}")
    workspace.replace_file(folder / lock.file_name, text)
