"""The data used to guess an app manifest from source code: the project's files, and the keys chosen so far."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from mesh.errors import UsageError

DEPTH_MAX = 4
"""Detection looks for the app in paths with at most this many components."""

TEXT_BYTES_MAX = 256 * 1024

PYTHON_FILES = ("requirements.txt", "pyproject.toml")
PROCFILES = ("Procfile", "procfile", "Procfile.txt")
INDEX_FILES = ("index.html", "public/index.html")
MARKERS = (*PROCFILES, *PYTHON_FILES, "package.json", *INDEX_FILES)

Value = str | bool | list[str] | dict[str, str]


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
        self.language = ""  # a key of `versions`
        self.dependencies: Collection[str] = ()  # the names of its packages
        self.other_files: dict[str, str] = {}  # each list of packages that is not installed, and the one that is
        self.setup: list[Choice] = []  # commands that install what `install:` does not; they start the build
        self.requirements = ""  # the file that the project's own build command gives to pip
        self.migration = ""  # the command that migrates the app's database, if the framework has one
        self.is_migration_inferred = False  # the release command may run only on the app's own database in the mesh
        self.database_parts: dict[str, str] = {}  # variables that hold parts of the address, with the node's for each
        self.database_server = ""  # `mongodb` or `mysql`, if that is its database and the mesh may run it
        self.has_sqlite = False  # that database is a local file, unless the app has another
        self.ignores_database = False  # the app uses its local file even if it has a database
        self.way_up = ""  # starts a command that runs at the project's top, if the app is in a subfolder
        self.front = ""  # the folder of a front end whose server runs beside the app's own
        self.given_command = command
        self.may_add_database = database
        self.summary = "an app with a Procfile"
        self.main_app: str | None = None  # set for a further process type
        self.joins = False  # it becomes a process of that app
        self.comments: list[str] = []  # further lines of the manifest
        self.processes: list[str] = []
        self.choices: dict[str, Choice] = {}
        self.warnings: list[str] = []

    @property
    def is_runnable(self) -> bool:
        return bool(self.given_command) or "command" in self.choices or "runtime" in self.choices

    def choose(self, key: str, value: Value, reason: str) -> None:
        self.choices[key] = Choice(value, reason)

    def text(self, key: str) -> str:
        """Return the chosen value of a key that holds a text, or an empty string."""
        return str(self.choices[key].value) if key in self.choices else ""

    def rewrite(self, key: str, change: Callable[[str], str]) -> None:
        """Change the text of a key, if it has been chosen."""
        if key in self.choices:
            self.choose(key, change(self.text(key)), self.choices[key].reason)

    def pairs(self, key: str) -> dict[str, str]:
        value = self.choices[key].value if key in self.choices else None
        return value if isinstance(value, dict) else {}

    def names(self, key: str) -> list[str]:
        value = self.choices[key].value if key in self.choices else None
        return value if isinstance(value, list) else []

    def extend(self, key: str, more: list[str] | dict[str, str], reason: str) -> None:
        """Add entries to a key that holds a list or a mapping. Entries that it already has stay as they are."""
        old = self.choices.get(key)
        value: Value = list(dict.fromkeys([*self.names(key), *more]))
        if isinstance(more, dict):
            more = {name: text for name, text in more.items() if name not in self.names("generated_secrets")}
            value = {name: (more | self.pairs(key))[name] for name in (*self.pairs(key), *more)}
        if value and (old is None or old.value != value):
            self.choose(key, value, reason if old is None else f"{old.reason}; {reason}")

    def remove(self, key: str, name: str) -> None:
        """Remove an entry from a key that holds a list or a mapping, and the key with its last entry."""
        if name in self.names(key) or name in self.pairs(key):
            pairs = {other: text for other, text in self.pairs(key).items() if other != name}
            reason = self.choices[key].reason
            self.choose(key, pairs or [other for other in self.names(key) if other != name], reason)
            if not self.choices[key].value:
                del self.choices[key]

    @property
    def has_database(self) -> bool:
        """Whether the app has a DATABASE_URL, built-in or its own."""
        return "database" in self.choices or not self.may_add_database

    def reserve(self, memory: str, reason: str, *, cpu: str = "0.25", disk: str = "") -> None:
        """Choose the resources. CPU is a weight, and the sizes are limits that placement does not reserve."""
        self.choose("resources", {"cpu": cpu, "memory": memory} | ({"disk": disk} if disk else {}), reason)

    def driver(self, drivers: Iterable[str]) -> str:
        """Return the dependency through which the app reaches PostgreSQL, or an empty string."""
        return next((name for name in drivers if name in self.dependencies), "")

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


def inner_folder(base: str, path: str) -> str:
    """Resolve a path against a folder of the project. Return an empty string if it leaves the project."""
    joined = posixpath.normpath(posixpath.join(base, path))
    return "" if joined.startswith("/") or joined.split("/")[0] == ".." or "\\" in joined else joined
