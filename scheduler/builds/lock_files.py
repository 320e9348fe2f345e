"""Records the lock files that Bundler, Cargo, Bun and the like write in a build, and puts them back for later builds.

One record has all lock files of one package manager. It names no credential, no secret and no npm mirror of a node.
"""

from __future__ import annotations

import json
import posixpath
import re
import zlib
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio

from consensus.ledger.features.packages import DependencyLock
from mesh.dataclass import dataclass
from scheduler.builds.build_locks import BuildLocks, DependencyList, joined_versions
from scheduler.builds.lock_addresses import Addresses
from scheduler.builds.python_install import build_calls
from scheduler.builds.store import digest
from scheduler.builds.trees import hash_files
from scheduler.builds.workspace import NOT_SECRET, SOURCE_FILE_BYTES_MAX, Workspace, read_source_file
from scheduler.runtimes.messages import STEP_BEGIN, ReplicaPlan


@dataclass(frozen=True, slots=True)
class LockFormat:
    """The lock file of one package manager. All texts but `name` are regular expressions."""

    name: str
    manifest: str  # the name of the file beside it that lists the dependencies
    package: str  # a name and a version in it; packages of the source itself do not match
    update: str  # a command that takes the newest versions, whatever the lock file has
    other_inputs: str = ""  # the names of further files that choose versions
    reads_imports: bool = False  # any file of the source may choose versions

    @property
    def inputs(self) -> str:
        return "|".join(filter(None, (re.escape(self.name), self.manifest, self.other_inputs)))


FORMATS = (
    LockFormat(
        "bun.lock",
        manifest=r"package\.json",
        package=r'(?m)^    "[^"]+": \["(@?[^"@]+)@(\d[^"]*|git[^"#]*#\w+)"',
        update=r"bun +(update|add)",
        other_inputs=r"bun\.lockb|bunfig\.toml|package-lock\.json|pnpm-lock\.yaml|yarn\.lock",
    ),
    LockFormat(
        "Gemfile.lock",
        manifest="Gemfile",
        package=r"(?m)^PATH\n(?: .*\n)*|^    ([\w.-]+) \(([\w.]+)",  # the first branch skips the source's own gems
        update=r"bundler? +(update|add|lock +--update)",
        other_inputs=r"Gemfile\..*|.*\.gemspec|\.ruby-version",
    ),
    LockFormat(
        "Cargo.lock",
        manifest=r"Cargo\.toml",
        package=r'(?m)^name = "(.+)"\nversion = "(.+)"\nsource = ',
        update=r"cargo +(update|add|generate-lockfile)",
    ),
    LockFormat(
        "go.mod",
        manifest=r"go\.mod",
        package=r"(?m)^(?:require |\t)(\S+) (v\S+)",
        update="go +get",
        reads_imports=True,
    ),
    LockFormat(
        "composer.lock",
        manifest=r"composer\.json",
        package=r'"name": "(.+)",\s+"version": "(.+)"',
        update=r"composer(\.phar)? +(update|upgrade|require)",
    ),
    LockFormat(
        "deno.lock",
        manifest=r"deno\.jsonc?|package\.json",
        package=r'(?m)^ +"(@?[^"@:]+)@(\d[^"_]*)[^"]*": \{',
        update=r"deno +(update|add|outdated)",
        reads_imports=True,
    ),
    LockFormat(
        "mix.lock",
        manifest=r"mix\.exs",
        package=r'(?m)^  "(\w+)": \{:\w+, [^,]+, "([^"]+)"',
        update=r"mix +deps\.(update|unlock)",
    ),
)


@dataclass(frozen=True, slots=True)
class LockFiles:
    """The places in a source at which one package manager may write its lock file."""

    format: LockFormat
    listed: DependencyList
    shipped: Mapping[str, Mapping[str, str]]  # the versions that the release has at each of those paths
    manifests: tuple[str, ...]  # the texts of the files beside them
    is_updated: bool  # the build command asks for the newest versions


def read_lock_files(source: Path, plan: ReplicaPlan) -> list[LockFiles]:
    """Describe the possible lock files of a source that no step has changed. Blocks."""
    if not plan.build and not plan.node_lists:
        return []
    declared = plan.packages.versions if plan.packages.declared is None else plan.packages.declared
    hashes = hash_files(source, _named("|".join(each.inputs for each in FORMATS)))
    found = []
    for each in FORMATS:
        if manifests := tuple(filter(_named(each.manifest).search, hashes)):
            inputs = {path: hashes[path] for path in filter(_named(each.inputs).search, hashes)}
            key = digest(plan.bundle if each.reads_imports else inputs, plan.build, plan.packages.listed, declared)
            paths = {posixpath.join(posixpath.dirname(path), each.name) for path in manifests}
            shipped = {path: versions_in(each, [read_source_file(source, path) or ""]) for path in sorted(paths)}
            listed = DependencyList(each.name, key, needs_build=True, is_optional=True)
            texts = tuple(read_source_file(source, path) or "" for path in manifests)
            is_updated = build_calls(source, plan.build, re.compile(rf"\b{each.update}\b"))
            found.append(LockFiles(each, listed, shipped, texts, is_updated))
    return found


def _named(pattern: str) -> re.Pattern[str]:
    return re.compile(rf"(^|/)({pattern})$")


def versions_in(lock_format: LockFormat, texts: Iterable[str]) -> dict[str, str]:
    """Return the versions in lock files. A package from a repository has its commit, without the address."""
    pairs = (pair for text in texts for pair in re.findall(lock_format.package, text))
    return joined_versions((name, version.rpartition("#")[2]) for name, version in pairs)


def changed_files(source: Path, files: LockFiles) -> dict[str, str]:
    """Return the text of each lock file in which a build has chosen versions, by path. Blocks."""
    texts = {path: read_source_file(source, path) or "" for path in files.shipped}
    return {
        path: text
        for path, text in texts.items()
        if not versions_in(files.format, [text]).items() <= files.shipped[path].items()
    }


@asynccontextmanager
async def locked_files(workspace: Workspace, locks: BuildLocks) -> AsyncIterator[None]:
    """Put the recorded lock files into a source that no step has changed, and record those that the steps write."""
    lists = await trio.to_thread.run_sync(read_lock_files, workspace.source, workspace.plan)
    recorded = [await locks.find(files.listed) for files in lists]
    for files, lock in zip(lists, recorded, strict=True):
        if lock is not None:
            workspace.log.note(f"using the {files.listed.title} that the mesh has recorded")
            await trio.to_thread.run_sync(_put_back, workspace, files, lock)
    with locks.following(recorded, only_installs=False):
        yield
    for files, lock in zip(lists, recorded, strict=True):
        if not (texts := await trio.to_thread.run_sync(changed_files, workspace.source, files)):
            continue
        if files.is_updated:
            what = f"the build updates {files.listed.title}, so another node may get other versions"
            workspace.log.note(f"{STEP_BEGIN}Warning: {what}; use the package manager's install command instead")
            continue
        listed = replace(files.listed, is_optional=False)
        versions, content = await trio.to_thread.run_sync(_encode, workspace, files, texts)
        if lock is None:  # an untrusted node knows only now that a trusted one must choose
            await locks.check_reused(listed, versions)
        await locks.record(listed, versions, files.format.name, content)


def _addresses(workspace: Workspace, files: LockFiles) -> Addresses:
    secrets = {name: value for name, value in workspace.secret_values.items() if name not in NOT_SECRET}
    return Addresses(files.manifests, dict(workspace.plan.environment), secrets, workspace.owner_npm)


def _encode(workspace: Workspace, files: LockFiles, texts: Mapping[str, str]) -> tuple[dict[str, str], bytes]:
    addresses = _addresses(workspace, files)
    hidden = {path: addresses.hide(text) for path, text in texts.items()}
    return versions_in(files.format, texts.values()), zlib.compress(json.dumps(hidden).encode())


def _put_back(workspace: Workspace, files: LockFiles, lock: DependencyLock) -> None:
    addresses = _addresses(workspace, files)
    texts = json.loads(zlib.decompressobj().decompress(lock.content, 4 * SOURCE_FILE_BYTES_MAX))
    for path in files.shipped.keys() & texts.keys():
        workspace.replace_file(workspace.source / path, addresses.fill_in(texts[path]))
