"""The data used to guess an app manifest from source code: the project's files, and the keys chosen so far."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from mesh.errors import UsageError

DEPTH_MAX = 4
"""Detection looks for the app in paths with at most this many components."""

TEXT_BYTES_MAX = 256 * 1024

PYTHON_FILES = ("requirements.txt", "pyproject.toml")
PROCFILES = ("Procfile", "procfile", "Procfile.txt")
INDEX_FILES = ("index.html", "public/index.html")
MARKERS = (*PROCFILES, *PYTHON_FILES, "package.json", *INDEX_FILES)
"""A project must have one of these files."""

Value = str | bool | dict[str, str]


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
    """

    def __init__(self, paths: Iterable[str], texts: Mapping[str, str]) -> None:
        self.all_paths = frozenset((*paths, *texts))
        self.paths = frozenset(path for path in self.all_paths if path.count("/") < DEPTH_MAX)
        self._texts = texts

    def first(self, *paths: str) -> str:
        """Return the first of these files that exists, or an empty string."""
        return next((path for path in paths if path in self.paths), "")

    def need(self, paths: Iterable[str]) -> None:
        """Raise TextsNeeded for those of these files that exist and whose content is unknown."""
        if missing := [path for path in paths if path in self.paths and path not in self._texts]:
            raise TextsNeeded(missing)

    def text(self, path: str) -> str:
        """Return a file's content with LF line endings. A file that does not exist is empty."""
        self.need([path])
        text = self._texts.get(path, "")
        if len(text) > TEXT_BYTES_MAX:
            raise UsageError(f"{path} is larger than {TEXT_BYTES_MAX >> 10} KiB")
        return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


class Choice(NamedTuple):
    """The value guessed for one key of an app manifest, with the reason to show the user."""

    value: Value
    reason: str


class Draft:
    """An app manifest (app.yaml) that is being guessed from a project's files, key by key.

    Args:
        command: The start command, if a Procfile gives one.
        database: Whether the app may be given a database. It may not if it has a DATABASE_URL of its own.
    """

    def __init__(self, command: str, database: bool) -> None:
        self.given_command = command
        self.may_add_database = database
        self.summary = "an app with a Procfile"
        self.main_app: str | None = None  # set for a further process type
        self.processes: list[str] = []
        self.choices: dict[str, Choice] = {}
        self.warnings: list[str] = []

    @property
    def is_runnable(self) -> bool:
        return bool(self.given_command) or "command" in self.choices or "runtime" in self.choices

    def choose(self, key: str, value: Value, reason: str) -> None:
        self.choices[key] = Choice(value, reason)

    def reserve(self, memory: str, reason: str, *, cpu: str = "0.25", disk: str = "") -> None:
        """Choose the resources. CPU is a reservation and not a cap, so a small one lets more apps fit on a node."""
        self.choose("resources", {"cpu": cpu, "memory": memory} | ({"disk": disk} if disk else {}), reason)

    def add_database(self, reason: str) -> None:
        if self.may_add_database:
            self.choose("database", True, reason)

    def serve_files(self, root: str, reason: str, *, spa: bool = False) -> None:
        self.choose("runtime", "static", reason)
        if root != ".":
            self.choose("root", root, "the folder to serve")
        if spa:
            self.choose("spa", True, "unknown paths get index.html, for client-side routing")
        self.reserve("128Mi", "enough for the file server", cpu="0.1")


def mistake(path: str, line: int, cause: str, hint: str = "") -> UsageError:
    """Make the error for a mistake in one of the project's files."""
    return UsageError(f"{path}:{line}: {cause}", hint=hint, code="detect.invalid")
