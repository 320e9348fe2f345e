# Generated from daemon/apps/detection/project.py by `make docs`. Do not edit.
"""The data used to guess an app manifest from source code: the project's files, and the keys chosen so far."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from freecloud.errors import UsageError

DEPTH_MAX = 4
"""Detection looks for the app in paths with at most this many components."""

TEXT_BYTES_MAX = 256 * 1024

PYTHON_FILES = ("requirements.txt", "pyproject.toml")
PROCFILES = ("Procfile", "procfile", "Procfile.txt")
INDEX_FILES = ("index.html", "public/index.html")
MARKERS = (*PROCFILES, *PYTHON_FILES, "package.json", *INDEX_FILES)


class TextsNeeded(Exception):
    """Raised when guessing a project's app manifest needs the contents of more files, which `paths` lists."""

    def __init__(self, paths: list[str]) -> None:
        super().__init__(", ".join(paths))
        self.paths = paths


class Project:
    """The files of a user's source project, from which its app manifest is guessed.

    Args:
        paths: Relative to the project's folder, with forward slashes.
        texts: The contents that are known so far, by path.
        prefix: The path of this folder in the whole project, with a final slash. Requests and errors include it.
    """

    def __init__(self, paths: Iterable[str], texts: Mapping[str, str], prefix: str = "") -> None:
        self.prefix = prefix
        self.all_paths = frozenset((*paths, *texts))
        self.paths = frozenset(path for path in self.all_paths if path.count("/") < DEPTH_MAX)
        self._texts = texts

    def within(self, folder: str) -> Project:
        """Return a folder of this project as a project of its own."""
        if folder == ".":
            return self
        start = f"{folder}/"
        paths = (path.removeprefix(start) for path in self.all_paths if path.startswith(start))
        texts = {path.removeprefix(start): text for path, text in self._texts.items() if path.startswith(start)}
        return Project(paths, texts, self.prefix + start)

    def first(self, *paths: str) -> str:
        """Return the first of these files that exists, or an empty string."""
        return next((path for path in paths if path in self.paths), "")

    def need(self, paths: Iterable[str]) -> None:
        """Raise TextsNeeded for those of these files that exist and whose content is unknown."""
        if missing := [self.prefix + path for path in paths if path in self.all_paths and path not in self._texts]:
            raise TextsNeeded(missing)

    def text(self, path: str) -> str:
        """Return a file's content with LF line endings. A file that does not exist is empty."""
        self.need([path])
        text = self._texts.get(path, "")
        if len(text) > TEXT_BYTES_MAX:
            raise UsageError(f"{self.prefix}{path} is larger than {TEXT_BYTES_MAX >> 10} KiB")
        return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def mistake(path: str, line: int, cause: str, hint: str = "") -> UsageError:
    """Make the error for a mistake in one of the project's files."""
    return UsageError(f"{path}:{line}: {cause}", hint=hint, code="detect.invalid")
