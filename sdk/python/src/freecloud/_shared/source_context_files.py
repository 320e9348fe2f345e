# Generated from daemon/apps/source/context_files.py by `make docs`. Do not edit.
"""Selection of the files that a deploy uploads for containers.

A Dockerfile gets what Docker would send: the paths that its steps name, without those in `.dockerignore`. Git's rules
do not apply, except that ignored `.env` files and `.git` stay on this machine unless they are asked for by name.
A folder of `files` follows the nearest `.dockerignore` too.
"""

from __future__ import annotations

import os
import posixpath
import stat
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any

from freecloud._shared.git_ignores import Ignores
from freecloud._shared.images_building_context import (
    ATTRIBUTES,
    IGNORE_FILE,
    ignore_file_of,
    read_ignore_file,
    read_ignores,
    read_script,
)
from freecloud._shared.images_building_patterns import Patterns, source_patterns
from freecloud._shared.images_building_stages import plan_build
from freecloud._shared.secret_files import is_env_file
from freecloud._shared.source_source_files import ENTRIES_MAX, follow_links
from freecloud.errors import UsageError

STORED_AS_SECRETS = "its values are stored as secrets"
ARCHITECTURES = ("amd64", "arm64")
LINKS_FOLLOWED_MAX = 40
TOO_MUCH = "add the files that no container needs to .dockerignore"


@dataclass(slots=True)
class Attributes:
    """The links and unusual modes of one build context, by their paths in it."""

    links: dict[str, str] = field(default_factory=dict)
    modes: dict[str, int] = field(default_factory=dict)


class _FolderIgnores:
    """The rules for a folder of `files`: those of its own `.dockerignore`, or else of the nearest one above it.

    A line that covers all of the folder does not apply, because a build often ignores what a container mounts.
    """

    def __init__(self, source: Path, top: str) -> None:
        places = (PurePosixPath(top), *PurePosixPath(top).parents) if (source / top).is_dir() else ()
        self._base = next((place for place in places if (source / place / IGNORE_FILE).is_file()), None)
        self._patterns = Patterns()
        self.file = "" if self._base is None else (self._base / IGNORE_FILE).as_posix()
        self.left_out: list[str] = []
        if self._base is not None:
            any_entry = PurePosixPath(top, "\1").relative_to(self._base).as_posix()
            patterns = read_ignore_file(source, self.file).patterns
            self._patterns = Patterns(each for each in patterns if Patterns([each]).deciding(any_entry) is None)

    def leaves_out(self, path: str, real: Path) -> bool:
        """Decide about a path below the folder, and remember it if it is ignored."""
        inner = PurePosixPath(path).relative_to(self._base or ".").as_posix()
        if not self._patterns.matches(inner):
            return False
        if self._patterns.may_match_below(inner, exceptions=True) and not real.is_symlink() and real.is_dir():
            return False
        self.left_out.append(path)
        return True


class ContainerFiles:
    """Collects the entries of one source folder that the manifests of its containers need.

    Args:
        project: The manifest's folder. Outside a repository, `.gitignore` files are read from there downwards.
        without: Files and folders to leave out, each with the reason that a warning gives, or "" for no warning.
    """

    def __init__(self, source: Path, project: Path, without: Mapping[Path, str]) -> None:
        self._source, self._project = source, project
        self._excluded = [(path.stat(), reason) for path, reason in without.items()]
        self.entries: dict[str, Path | None] = {}  # the real file, or None for a folder, by path below the source
        self.contexts: dict[str, Attributes] = {}
        self.warnings: list[str] = []

    def add_manifest(self, manifest: Mapping[str, Any]) -> None:
        """Add the sources of `files` and the build context of `dockerfile`.

        Raises:
            UsageError: A path is missing or leads outside the project, the Dockerfile is not valid, or there are too
                many files.
        """
        files, build = manifest.get("files"), manifest.get("dockerfile")
        for name in files if isinstance(files, Mapping) else ():
            self._add_named(_inner(name, "files"), "`files`")
        if not build:
            return
        build = build if isinstance(build, Mapping) else {} if build is True else {"path": build}
        context = _inner(build.get("context") or ".", "dockerfile.context")
        dockerfile = _inner(build.get("path") or f"{context}/Dockerfile", "dockerfile")
        if not (text := _text(build.get("text"))):
            self._add_named(dockerfile, "`dockerfile`")
        if ignore_file := ignore_file_of(self._source, dockerfile, context):
            self._add_named(ignore_file, "the build")
        script, given = read_script(self._source, dockerfile, text), build.get("args")
        arguments = {str(name): _text(value) for name, value in given.items()} if isinstance(given, Mapping) else {}
        recipes = [plan_build(script, _text(build.get("target")), arguments, each) for each in ARCHITECTURES]
        sources = [source for recipe in recipes for source in recipe.sources]
        self._add_context(context, sources, read_ignores(self._source, dockerfile, context))

    def _add(self, path: str, real: Path | None) -> None:
        if path != ".":
            self.entries[path] = real
        if len(self.entries) + sum(len(context.links) for context in self.contexts.values()) > ENTRIES_MAX:
            name, count = Counter(path.partition("/")[0] for path in self.entries).most_common(1)[0]
            what = f"the deploy of {self._source} has more than {ENTRIES_MAX} files and folders"
            raise UsageError(what, why=f"{name} has at least {count}", hint=TOO_MUCH)

    def _real(self, path: str, user: str, *, can_ignore: bool = False) -> Path:
        if not os.path.lexists(self._source / path):
            hint = "paths in app.yaml are relative to the source folder"
            raise UsageError(f"{self._source / path} does not exist", why=f"{user} names it", hint=hint)
        try:
            return follow_links(self._source / path, self._source, self._project)
        except UsageError as error:
            hint = error.hint.replace(", or add it to .gitignore", f", or add it to {IGNORE_FILE}" * can_ignore)
            raise UsageError(error.what, why=error.cause, hint=hint) from error

    def _add_named(self, top: str, user: str) -> None:
        """Add a file, or a folder without its ignored content. Links are replaced by their targets."""
        pending: list[tuple[str, Path, tuple[Path, ...]]] = [(top, self._real(top, user), ())]
        ignores = _FolderIgnores(self._source, top)
        while pending:
            path, real, above = pending.pop()
            what, hint = f"cannot deploy {self._source / path}", f"add it to {IGNORE_FILE}" * (path != top)
            if real in above:
                raise UsageError(what, why="it is a symbolic link to its own folder", hint=hint)
            if real.is_dir():
                if self._is_excluded(real.stat()):
                    continue
                self._add(path, None)
                for name in sorted(entry.name for entry in real.iterdir() if entry.name.lower() != ".git"):
                    below = posixpath.normpath(f"{path}/{name}")
                    if ignores.leaves_out(below, real / name):
                        continue
                    target = self._real(below, user, can_ignore=True) if (real / name).is_symlink() else real / name
                    pending.append((below, target, (*above, real)))
            elif not real.is_file():
                raise UsageError(what, why="it is not a regular file", hint=hint)
            elif not self._withhold(path, real, "name it in `files`", is_named=path == top):
                self._add(path, real)
        if names := sorted(ignores.left_out):
            listed = ", ".join(names[:5]) + f" and {len(names) - 5} more" * (len(names) > 5)
            self.warnings.append(f"{self._source / ignores.file} leaves {listed} out of a mounted folder")

    def _is_excluded(self, status: os.stat_result) -> bool:
        return any(os.path.samestat(status, other) for other, _ in self._excluded)

    def _withhold(self, path: str, real: Path, remedy: str, *, is_named: bool) -> bool:
        """Decide whether a file stays on this machine because it holds secrets, and warn either way."""
        shown, status = self._source / path, real.stat()
        if reasons := [reason for other, reason in self._excluded if os.path.samestat(status, other)]:
            self.warnings += [f"{shown} is left out of the deploy, because {reason}" for reason in reasons if reason]
            return True
        if not is_env_file(shown.name) and not is_env_file(real.name):
            return False
        if not is_named and Ignores.of(real.parent, self._project).matches_in_any_repository(real.name):
            self.warnings.append(
                f"{shown} is left out of the deploy, because git ignores it and it may contain secrets; "
                f"if the app needs the file, {remedy}"
            )
            return True
        self.warnings.append(
            f"{shown} is included in the deploy and may contain secrets; "
            "use `--env-file` or `freecloud secrets set` instead"
        )
        return False

    def _add_context(self, context: str, sources: list[str], ignores: Patterns) -> None:
        top = self._real(context, "`dockerfile.context`")
        if not top.is_dir():
            raise UsageError(f"the build context {self._source / context} is not a folder")
        self._add(context, None)
        attributes = self.contexts.setdefault(context, Attributes())
        for _ in range(LINKS_FOLLOWED_MAX):
            wanted = source_patterns(sources)
            for path, status in self._walk(top, context, wanted, ignores):
                whole = posixpath.normpath(f"{context}/{path}")
                if stat.S_ISLNK(status.st_mode):
                    attributes.links[path] = (top / path).readlink().as_posix()
                    self._add(posixpath.dirname(whole) or ".", None)
                    continue
                self._add(whole, None if stat.S_ISDIR(status.st_mode) else top / path)
                if sys.platform == "win32":  # Docker makes every file from Windows executable
                    attributes.modes[path] = 0o755
                elif (mode := status.st_mode & 0o777) != (0o755 if mode & 0o100 else 0o644):
                    attributes.modes[path] = mode
            # COPY follows a link that it names, or that is on the way to what it names.
            targets = {
                posixpath.join(posixpath.dirname(path), target)
                for path, target in attributes.links.items()
                if not wanted.matches(posixpath.dirname(path))
            }
            if targets <= set(sources):
                return
            sources = [*sources, *targets]

    def _walk(
        self, top: Path, context: str, wanted: Patterns, ignores: Patterns
    ) -> Iterator[tuple[str, os.stat_result]]:
        pending = [""]
        while pending:
            folder = pending.pop()
            for name in sorted(entry.name for entry in (top / folder).iterdir() if entry.name != ATTRIBUTES):
                path = posixpath.join(folder, name)
                if not wanted.matches(path) and not wanted.may_match_below(path, exceptions=False):
                    continue
                status, is_ignored = (top / path).lstat(), ignores.matches(path)
                is_folder, whole = stat.S_ISDIR(status.st_mode), posixpath.normpath(f"{context}/{path}")
                if is_ignored and not (is_folder and ignores.may_match_below(path, exceptions=True)):
                    continue
                if is_folder and self._is_excluded(status):
                    continue
                remedy = f"add the line !{path} to .dockerignore"
                if name.lower() == ".git" and not _is_named(path, wanted, ignores):
                    if not is_ignored:
                        what = f"{self._source / whole} is left out of the build context"
                        self.warnings.append(f"{what}; if the build needs it, {remedy}")
                elif stat.S_ISREG(status.st_mode):
                    is_named = is_env_file(name) and _is_named(path, wanted, ignores)
                    if wanted.matches(path) and not self._withhold(whole, top / path, remedy, is_named=is_named):
                        yield path, status
                elif is_folder or stat.S_ISLNK(status.st_mode):  # Docker also skips sockets
                    pending += [path] if is_folder else []
                    if not is_ignored:
                        yield path, status


def _is_named(path: str, wanted: Patterns, ignores: Patterns) -> bool:
    """Check whether a source of COPY or an exception of the ignore file spells out this path, or one below it."""
    named = [*wanted.patterns, *(pattern for pattern in ignores.patterns if pattern.is_exception)]
    return any(f"{pattern.text}/".startswith(f"{path}/") for pattern in named)


def _inner(value: object, key: str) -> str:
    path = posixpath.normpath(_text(value))
    if PurePosixPath(path).is_absolute() or ".." in PurePosixPath(path).parts or "\0" in path:
        raise UsageError(f"`{key}` must name a path inside the source folder", why=f"got {_text(value)[:200]!r}")
    return path


def _text(value: object) -> str:
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)
