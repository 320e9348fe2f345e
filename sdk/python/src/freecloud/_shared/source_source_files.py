# Generated from daemon/apps/source/source_files.py by `make docs`. Do not edit.
"""Selection of the files that a deploy uploads.

Files that git ignores or that `.freecloudignore` lists are left out, and so are `.git`, virtual environments,
`node_modules` and byte code. A symbolic link is replaced by its target if that lies in the same repository and is not
ignored.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from freecloud._shared.git_ignores import DEPLOY_IGNORE, GITIGNORE, Ignores
from freecloud._shared.git_patterns import parse_rules
from freecloud._shared.git_repository import expanded, repository_around
from freecloud._shared.secret_files import is_env_file
from freecloud._shared.source_missing_content import check_content
from freecloud.errors import UsageError

ENTRIES_MAX = 20_000
LINKED_FOLDERS_MAX = 20_000
"""Links can multiply a few folders into billions of paths without adding a file."""

ALWAYS_IGNORED = parse_rules(b".git\n.venv/\n__pycache__/\n*.pyc\nnode_modules/\n.DS_Store")
PLACEHOLDERS = (".gitignore", ".gitkeep", ".keep", "app.yaml")
"""Files that a repository often keeps in an otherwise ignored build folder."""

VENV_MARK = "pyvenv.cfg"
VENV_PARTS = (VENV_MARK, "bin", "include", "lib", "lib64", "Include", "Lib", "Scripts")
"""The entries that `python -m venv .` adds to a project's own folder."""

KEY_FILE = re.compile(r"id_(rsa|dsa|ecdsa|ed25519)|.*\.(pem|key|p12|pfx|jks|keystore)", re.IGNORECASE | re.DOTALL)
TOO_MUCH = "add the files that the app does not need to .gitignore, or to .freecloudignore if git tracks them"
REPLACE_LINK = "replace the link with a copy, or add it to .gitignore"


class SourceFile(NamedTuple):
    """One file of an app's source that a deploy uploads."""

    path: Path  # below the source folder, as the user sees it
    real: Path  # the same file without symbolic links


class Selection(NamedTuple):
    """The source files that a deploy uploads, and warnings for the user about that selection."""

    files: list[SourceFile]
    warnings: list[str]
    empty_folders: list[SourceFile]

    def check_content(self) -> None:
        """Raise UsageError if a pointer of Git LFS or an empty submodule stands in for a part of the source."""
        check_content([*self.empty_folders, *self.files], DEPLOY_IGNORE)


def select(source: Path, project: Path) -> Selection:
    """List the files to pack. A source that is ignored as a whole, such as a build folder, is packed anyway.

    Args:
        project: The manifest's folder. Outside a repository, `.gitignore` files are read from there downwards.

    Raises:
        UsageError: There are too many files, or one is special, or a link is broken, loops or leads too far.
    """
    ignores = Ignores.of(source, project)
    walk = _Walk(source, project, ignores)
    kept = [] if ignores.folder_is_ignored else list(walk.files())
    if any(file.path.name not in PLACEHOLDERS for file in kept):
        return Selection(kept, walk.warnings, walk.empty_folders)
    walk = _Walk(source, project, ignores.as_source())
    files = list(walk.files())
    if extra := len(files) - len(kept):
        count = f"{extra} ignored file" + "s" * (extra != 1)
        walk.warnings.append(f"git ignores the source folder {source}; deploying {count} from it")
    # A rule such as `*.js` may be meant for the sources only, and would silently remove build output.
    if notable := [path for path in walk.left_out if not is_env_file(path.name) and not _is_built_in(path, True)]:
        more = f" and {len(notable) - 1} more" if len(notable) > 1 else ""
        walk.warnings.append(f"ignore rules leave {notable[0]}{more} out of the deploy")
    return Selection(files, walk.warnings, walk.empty_folders)


def follow_links(path: Path, source: Path, project: Path) -> Path:
    """Return the real place of a path below the source.

    Raises:
        UsageError: A link is broken, or leads outside the project.
    """
    target = _target_of(path, path)
    if not target.is_relative_to(source.resolve()):
        _boundary_of(source.resolve(), project.resolve()).check(path, target)
    return target


class _Folder(NamedTuple):
    path: Path
    real: Path
    ignores: Ignores
    linked_from: tuple[Path, ...]  # the real folders of the links that lead here


class _Walk:
    """Walks an app's source folder to find the files that a deploy uploads, skipping ignored ones."""

    def __init__(self, source: Path, project: Path, ignores: Ignores) -> None:
        self._top = _Folder(source, source.resolve(), ignores, ())
        self._project = project.resolve()
        self._boundary: _Boundary | None = None
        self.left_out: list[Path] = []
        self.empty_folders: list[SourceFile] = []
        self.warnings: list[str] = []
        self._despite_rules: list[Path] = []

    def files(self) -> Iterator[SourceFile]:
        source, count, linked_folders = self._top.path, 0, 0
        pending = [self._top]
        while pending:
            folders = []
            for entry in self._entries(pending.pop()):
                if isinstance(entry, SourceFile):
                    count += 1
                    if count > ENTRIES_MAX:
                        raise UsageError(f"source folder {source} has more than {ENTRIES_MAX} files", hint=TOO_MUCH)
                    yield entry
                else:
                    linked_folders += bool(entry.linked_from)
                    if linked_folders > LINKED_FOLDERS_MAX:
                        what = f"the symbolic links in {source} lead to more than {LINKED_FOLDERS_MAX} folders"
                        raise UsageError(what, hint=TOO_MUCH)
                    folders.append(entry)
            pending.extend(reversed(folders))
        if paths := self._despite_rules:
            more = f" and {len(paths) - 1} more" if len(paths) > 1 else ""
            cure = f"to leave such files out, list them in {DEPLOY_IGNORE}"
            self.warnings.append(f"deploying {paths[0]}{more}, which git tracks although .gitignore lists it; {cure}")

    def _entries(self, folder: _Folder) -> Iterator[SourceFile | _Folder]:
        names = sorted(entry.name for entry in folder.real.iterdir())
        if not names:
            self.empty_folders.append(SourceFile(folder.path, folder.real))
        if folder is self._top and VENV_MARK in names:
            parts = [name for name in names if name in VENV_PARTS]
            self.warnings.append(f"{folder.path} is also a virtual environment; leaving out {', '.join(parts)}")
            names = [name for name in names if name not in parts]
        for name in names:
            path, real = folder.path / name, folder.real / name
            is_link = real.is_symlink()
            is_folder = not is_link and real.is_dir()
            if _is_left_out(real, is_folder, folder.ignores):
                self.left_out.append(path)
                if _is_withheld_key(name, folder.ignores):
                    cure = f"if the app needs it, add the line !{name} to .gitignore"
                    self.warnings.append(f"{path} is left out of the deploy, because it may be a private key; {cure}")
            elif is_link:
                yield from self._follow(folder, name)
            elif is_folder:
                yield _Folder(path, real, folder.ignores.enter(name), folder.linked_from)
            else:
                if folder.ignores.matches_in_source(name, False, GITIGNORE):
                    self._despite_rules.append(path)
                yield _regular(path, real)

    def _follow(self, folder: _Folder, name: str) -> Iterator[SourceFile | _Folder]:
        """Yield the target of a link, unless it is ignored."""
        path = folder.path / name
        if ignored := self._missing_ignored_target(folder.real / name):
            self.warnings.append(f"{path} is left out of the deploy, because it links to ignored {ignored}")
            return
        target = _target_of(path, folder.real / name)
        linked_from = (*folder.linked_from, folder.real)
        if any(place.is_relative_to(target) for place in linked_from):
            why = f"it is a symbolic link to {target}, which leads back to the link"
            raise UsageError(f"cannot deploy {path}", why=why, hint="remove the link, or add it to .gitignore")
        place, ignores = self._top.real, self._top.ignores
        if not target.is_relative_to(place):
            self._boundary = self._boundary or _boundary_of(place, self._project)
            self._boundary.check(path, target)
            place, ignores = self._boundary.top, self._boundary.ignores
        for part in target.relative_to(place).parts:
            place /= part
            if _is_left_out(place, place.is_dir(), ignores):
                self.warnings.append(f"{path} is left out of the deploy, because it links to ignored {place}")
                return
            if place.is_dir():
                ignores = ignores.enter(part)
        if target.is_dir():
            yield _Folder(path, target, folder.ignores.follow(name, ignores), linked_from)
        else:
            yield _regular(path, target)

    def _missing_ignored_target(self, link: Path) -> Path | None:
        """Return the ignored path in which a broken link's target would be, as in a clone that has no `.venv` yet."""
        if os.path.exists(link):  # noqa: PTH110 (Path.exists raises in a closed folder)
            return None
        target = Path(os.path.realpath(link))
        place, ignores = self._top.real, self._top.ignores
        if not target.is_relative_to(place):
            self._boundary = self._boundary or _boundary_of(place, self._project)
            place, ignores = self._boundary.top, self._boundary.ignores
        if not target.is_relative_to(place):  # an absolute link that was made on another machine
            return next((part for part in (target, *target.parents) if _is_built_in(part, True)), None)
        for part in target.relative_to(place).parts:
            place /= part
            if _is_left_out(place, True, ignores) or (place == target and _is_left_out(place, False, ignores)):
                return place
            ignores = ignores.enter(part)
        return None


class _Boundary(NamedTuple):
    """The folder outside which symbolic links in an app's source may not point.

    It keeps a link in a downloaded project from making a deploy upload the user's other files.
    """

    top: Path
    ignores: Ignores
    is_repository: bool

    def check(self, link: Path, target: Path) -> None:
        hint = REPLACE_LINK
        if not target.is_relative_to(self.top):
            where = f"outside {'the repository ' if self.is_repository else ''}{self.top}"
            if not self.is_repository:
                hint = f"run the command in a project folder that contains both; or {hint}"
        elif not self.is_repository and any(part.startswith(".") for part in target.relative_to(self.top).parts):
            where = "which is hidden and outside the source folder"
        else:
            return
        raise UsageError(f"cannot deploy {link}", why=f"it is a symbolic link to {target}, {where}", hint=hint)


def _boundary_of(source: Path, project: Path) -> _Boundary:
    """Choose the repository, or else the outermost of the current, the manifest's and the source folder.

    A folder that contains the user's home directory is never a project, even if it is a repository.
    """
    home = expanded("~/").resolve()
    repository = repository_around(source)
    if repository is not None and not home.is_relative_to(repository.top):
        return _Boundary(repository.top, Ignores(repository.top, repository), True)
    around = [top for top in (Path.cwd(), project) if source.is_relative_to(top) and not home.is_relative_to(top)]
    top = min([*around, source], key=lambda folder: len(folder.parts))
    return _Boundary(top, Ignores.of(top, top), False)


def _target_of(path: Path, link: Path) -> Path:
    try:
        return Path(os.path.realpath(link, strict=True))
    except OSError as error:
        problem = "is part of a loop of links" if error.errno == errno.ELOOP else f"cannot be read: {error.strerror}"
        problem = "does not exist" if error.errno == errno.ENOENT else problem
        why = f"it is a symbolic link to {link.readlink()}, which {problem}"
        raise UsageError(f"cannot deploy {path}", why=why, hint="fix the link, or add it to .gitignore") from error


def _regular(path: Path, real: Path) -> SourceFile:
    if not real.is_file():
        hint = "replace it with a copy, or add it to .gitignore"
        raise UsageError(f"cannot deploy {path}", why="it is not a regular file", hint=hint)
    return SourceFile(path, real)


def _is_left_out(path: Path, is_folder: bool, ignores: Ignores) -> bool:
    name = path.name
    if name.lower() == ".git":  # a link can spell it in another case on macOS and Windows
        return True
    if ignores.matches_in_source(name, is_folder, DEPLOY_IGNORE):
        return True
    if _is_built_in(path, is_folder or path.is_symlink()):
        return not ignores.includes_by_name(name, is_folder)
    if not is_folder and is_env_file(name):
        # Stricter than git: a .env that was committed by mistake, or lies in a submodule, still obeys the rule.
        return ignores.matches_in_any_repository(name)
    may_be_key = not is_folder and KEY_FILE.fullmatch(name) is not None
    if ignores.is_tracked(name) and not may_be_key and not path.is_symlink():
        return False
    # Also stricter than git: a rule within the source applies to a committed key or link, and in a nested repository.
    return ignores.ignores(name, is_folder) or ignores.matches_in_source(name, is_folder, GITIGNORE)


def _is_withheld_key(name: str, ignores: Ignores) -> bool:
    """Check whether a file that git tracks is left out only because of its name."""
    is_listed = ignores.matches_in_source(name, False, DEPLOY_IGNORE)
    return KEY_FILE.fullmatch(name) is not None and ignores.is_tracked(name) and not is_listed


def _is_built_in(path: Path, may_be_folder: bool) -> bool:
    if may_be_folder and os.path.isfile(path / VENV_MARK):  # noqa: PTH113 (Path.is_file raises in a closed folder)
        return True
    return any(rule.matches(os.fsencode(path.name), may_be_folder) for rule in ALWAYS_IGNORED)
