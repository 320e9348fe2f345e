"""The decision whether git ignores a path, made folder by folder while a tree is walked."""

from __future__ import annotations

import codecs
import os
import unicodedata
from copy import copy
from pathlib import Path

from daemon.apps.source.git import repository as git
from daemon.apps.source.git.patterns import Rule, parse_rules

GITIGNORE = ".gitignore"

DEPLOY_IGNORE = ".freecloudignore"
"""Has the format of .gitignore, and also keeps files that git tracks out of a deploy."""


class Ignores:
    """The ignore rules in force in one folder.

    Args:
        top: The top of the work tree, or of the project if there is no repository. The rules are this folder's.
        outer: The rules of the folder above, if this is a submodule or another nested repository.
    """

    def __init__(self, top: Path, repository: git.Repository | None, outer: Ignores | None = None) -> None:
        settings = git.configuration(repository)
        self._ignore_case = git.is_true(settings.get("core.ignorecase"))
        self._precompose = git.is_true(settings.get("core.precomposeunicode"))
        self._outer = outer and outer._below(top)
        self._folder, self._prefix = top, b""
        self._rules: list[Rule] = []  # lowest precedence first
        self._tracked: set[bytes] = set()  # files, and the folders that lead to them
        self._file_name = GITIGNORE
        # Only the files at or below the folder given to `of`; one set for each file name and path that leads here.
        self._own: tuple[Ignores, ...] = ()
        self.folder_is_ignored = False
        named = settings.get("core.excludesfile")
        self._add(git.user_folder() / "ignore" if named is None else top / git.expanded(named))
        if repository is not None:
            self._add(repository.common_dir / "info" / "exclude")
            for tracked in git.tracked_paths(repository, settings):
                path = self._folded(tracked)
                while path and path not in self._tracked:
                    self._tracked.add(path)
                    path = path.rpartition(b"/")[0]
        self._add_gitignore()

    @classmethod
    def of(cls, folder: Path, project: Path) -> Ignores:
        """Collect the rules for a folder. Outside a repository, `project` stands in for the top of the work tree."""
        folder, project = folder.resolve(), project.resolve()
        repository = git.repository_around(folder)
        top = repository.top if repository else project if folder.is_relative_to(project) else folder
        ignores = cls(top, repository)
        for name in folder.relative_to(top).parts:
            ignores = ignores.enter(name)
        ignores._own = (ignores._starting_here(GITIGNORE), ignores._starting_here(DEPLOY_IGNORE))
        return ignores

    def _starting_here(self, file_name: str) -> Ignores:
        own = copy(self)
        own._rules, own._outer, own.folder_is_ignored, own._file_name = [], None, False, file_name
        own._add_gitignore()
        return own

    def enter(self, name: str) -> Ignores:
        """Return the rules of a subfolder."""
        folder = self._folder / name
        repository = git.repository_at(folder)
        below = Ignores(folder, repository, self) if repository else self._enter_plain(folder)
        below._own = tuple(own._enter_plain(folder) for own in self._own)
        return below

    def follow(self, link: str, target: Ignores) -> Ignores:
        """Return the rules of a linked folder: those at its real place, and the source's rules for the link's path."""
        entered = [own._below(self._folder / link) for own in self._own]
        for own in entered:
            own._add_gitignore()
        below = copy(target)
        below._own = (*target._own, *entered)
        return below

    def as_source(self) -> Ignores:
        """Return these rules without those that ignore this folder as a whole, such as `dist/` or `dist/*`."""
        source = copy(self)
        source.folder_is_ignored = False
        source._rules = [
            rule
            for rule in self._rules
            if rule.negated or rule.base == self._prefix or not rule.matches_any_name_in(self._prefix)
        ]
        return source

    def matches(self, name: str, is_folder: bool) -> bool:
        """Return whether the rules exclude an entry of this folder, whether it is tracked or not."""
        rule = self._deciding_rule(name, is_folder)
        return self.folder_is_ignored or (rule is not None and not rule.negated)

    def matches_in_any_repository(self, name: str) -> bool:
        """Return whether the rules of this repository, or of one that contains it, exclude a file."""
        return self.matches(name, False) or (self._outer is not None and self._outer.matches_in_any_repository(name))

    def matches_in_source(self, name: str, is_folder: bool, file_name: str) -> bool:
        """Return whether an ignore file within the source folder excludes an entry, in whichever repository it lies."""
        return any(own.matches(name, is_folder) for own in self._own if own._file_name == file_name)

    def is_tracked(self, name: str) -> bool:
        """Return whether git tracks a file of this folder, or a file below one of its folders."""
        return self._folded(self._path(name)) in self._tracked

    def ignores(self, name: str, is_folder: bool) -> bool:
        """Return whether git ignores an entry of this folder. It never ignores what it tracks."""
        return not self.is_tracked(name) and self.matches(name, is_folder)

    def includes_by_name(self, name: str, is_folder: bool) -> bool:
        """Return whether a rule such as `!node_modules/` asks for this entry. A catch-all such as `!*/` does not."""
        rule = self._deciding_rule(name, is_folder)
        if self.folder_is_ignored or rule is None:
            return False
        return rule.negated and not rule.matches_any_name_in(self._prefix)

    def _deciding_rule(self, name: str, is_folder: bool) -> Rule | None:
        path = self._path(name)
        return next((rule for rule in reversed(self._rules) if rule.matches(path, is_folder)), None)

    def _enter_plain(self, folder: Path) -> Ignores:
        below = self._below(folder)
        below.folder_is_ignored = self.matches(folder.name, is_folder=True)
        below._add_gitignore()
        return below

    def _below(self, folder: Path) -> Ignores:
        below = copy(self)
        below._folder, below._prefix = folder, self._path(folder.name) + b"/"
        below._outer = self._outer and self._outer._below(folder)
        return below

    def _path(self, name: str) -> bytes:
        return self._prefix + os.fsencode(unicodedata.normalize("NFC", name) if self._precompose else name)

    def _folded(self, path: bytes) -> bytes:
        return path.lower() if self._ignore_case else path

    def _add_gitignore(self) -> None:
        if not (self._folder / self._file_name).is_symlink():  # git does not follow it
            self._add(self._folder / self._file_name)

    def _add(self, file: Path) -> None:
        self._rules = self._rules + parse_rules(_as_utf8(git.read(file)), self._prefix, ignore_case=self._ignore_case)


def _as_utf8(content: bytes) -> bytes:
    """Convert UTF-16, which `echo x > .gitignore` writes in Windows PowerShell. Git would ignore such rules."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16", errors="replace").encode()
    return content
