"""Finds the databases and upload folders that an app keeps in local files, and their paths."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from daemon.apps.detection.config_files import read_json, table
from daemon.apps.detection.project import Project
from daemon.apps.detection.source_paths import COMPILED, TOP, UNKNOWN, SourcePaths
from daemon.apps.detection.sources import read_sources

PRISMA_SCHEMA = "prisma/schema.prisma"
SQLITE, JSON, UPLOADS = "SQLite", "JSON as a database", "uploads"
NODE_STORES = {"better-sqlite3": SQLITE, "sqlite3": SQLITE, "connect-sqlite3": SQLITE, "lowdb": "lowdb"}
NODE_STORES |= {"nedb": "NeDB", "nedb-promises": "NeDB", "@seald-io/nedb": "NeDB", "level": "LevelDB"}
NODE_STORES |= {"node-json-db": "node-json-db", "quick.db": SQLITE, "lokijs": "LokiJS", "node-persist": "node-persist"}
FOLDER_STORES = (UPLOADS, "LevelDB", "node-persist")
"""The stores whose path names a folder."""
MATCHES_MAX = 20

_NOT_A_FILE = r"""(?!\s*+(?:\)|["'`]:memory:|[^\n]{0,200}(?:mode=(?:ro|memory)|readonly: true|read_only=True)))"""
_OPENS_SQLITE = (
    rf"\b(?:(?:sqlite3|aiosqlite|apsw)\.(?:connect|Connection)|SqliteDatabase|DatabaseSync)\({_NOT_A_FILE}"
    r"(?:\s*database=)?"
)
_SQLITE_URL = r"""f?["'`](?:sqlite(?:\+\w+)?:///(?!:memory:)|file:[\w./-]+\.(?:db|sqlite3?)["'`])"""
_DJANGO_SQLITE = r"""["']django\.db\.backends\.sqlite3["'](?![^}]{0,200}:memory:)"""
_STORES = {
    SQLITE: re.compile(rf"{_OPENS_SQLITE}|{_SQLITE_URL}|\bfrom sqlite3 import connect\b|{_DJANGO_SQLITE}"),
    "TinyDB": re.compile(r"\bTinyDB\((?!storage=Memory)"),
    "shelve": re.compile(r"\bshelve\.open\("),
    "dbm": re.compile(r"\bdbm\.open\("),
    "DuckDB": re.compile(rf"\bduckdb\.connect\({_NOT_A_FILE}"),
}
_WRITES_JSON = re.compile(r"\bjson\.dump\(|\bwriteFile(?:Sync)?\([^;]{0,200}JSON\.stringify|write_text\(json\.dumps")
_READS_JSON = re.compile(r"\bjson\.loads?\(|\bJSON\.parse\(")
_READS_URL = re.compile(r"DATABASE_UR[LI]|database_url|\benv\.(dj_)?db(_url)?\(|django_heroku|FREECLOUD_DB_")
_UPLOAD_SETTING = r"(?:^MEDIA_ROOT|\bUPLOADS?_(?:FOLDER|DIR|DIRECTORY|PATH)|\bUPLOADED_\w+_DEST|\buploadDir)\b"
_UPLOADS = re.compile(
    rf"{_UPLOAD_SETTING}|\bdiskStorage\(|\bmulter\(\s*+\{{\s*+dest\b|\bcopyfileobj\(\w+\.file\b", re.MULTILINE
)
_SAVES_UPLOAD = re.compile(r"\.(?:save|mv)\((?!\))")
_REMOTE_STORAGE = re.compile(r"boto3|storages\.backends|cloudinary|aws-sdk|multer-s3|\bminio\b|google.cloud.storage")

_PATH_FOLLOWS = _STORES | {
    SQLITE: re.compile(
        rf"{_OPENS_SQLITE}|(?={_SQLITE_URL})|"
        rf"""{_DJANGO_SQLITE}[^}}]{{0,200}}?["']NAME["']\s*:|"""
        rf"""(?:\bnew (?:\w+\.)?(?:Database|[Ss][Qq][Ll]ite3?)|better-sqlite3["']\))\({_NOT_A_FILE}|"""
        r"""sqlite3?["'],[^}]{0,200}?\b(?:filename|storage|database):|\bopen\(\{\s*+filename:|"""
        r"""\bsql\.Open\("sqlite3?",|\bsqlite\.Open\("""
    ),
    JSON: re.compile(
        r"""\bopen\((?=[^\n]{1,200}?, *["']w)|\bwriteFile(?:Sync)?\(|(?<![\w.])(?=\w+\.write_text\(json)"""
    ),
    "lowdb": re.compile(r"\b(?:JSONFile(?:Sync)?(?:Preset)?|FileA?[Ss]ync)(?:<\w+>)?\("),
    "NeDB": re.compile(r"\bDatastore(?:\.create)?\((?:\s*+\{[^}]{0,200}?\bfilename:)?"),
    "LevelDB": re.compile(r"\b(?:new Level|level)\("),
    "LokiJS": re.compile(r"\bnew [Ll]oki\("),
    UPLOADS: re.compile(
        rf"""{_UPLOAD_SETTING}(?:["']\])?(?:: *\w+(?= *=))? *[:=](?!=)|\bmulter\(\s*+\{{\s*+dest:|"""
        r"\bdestination\b[^;]{0,200}?\b(?:cb|callback|done)\(null,|\bdestination:(?! *(?:\(|function|async))",
        re.MULTILINE,
    ),
}
"""For each store, the patterns that end where the expression for its path begins."""

_UPLOAD_FILE_FOLLOWS = re.compile(r"""\.(?:save|mv)\((?!\))|\bopen\((?=[^\n]{1,200}?, *["']wb)""")
_URL_START = re.compile(r"sqlite(?:\+\w+)?:///|file:(?://(?=/))?")


class Place(NamedTuple):
    """A file or folder in which an app keeps data."""

    path: str  # relative to the project's folder; it is absolute or starts with `..` if it lies outside
    is_folder: bool


class LocalData(NamedTuple):
    """One kind of data that an app keeps in local files."""

    source: str  # the file or variable that shows it
    title: str  # the store, or UPLOADS
    places: list[Place]  # empty if the source does not show them


class Search:
    """Searches an app's source for local data.

    Args:
        project: The app's folder in the project.
        variables: The app's environment, with None for a value that is secret.
        folder: The folder of the project in which the app starts.
    """

    def __init__(self, project: Project, language: str, variables: Mapping[str, str | None], folder: str) -> None:
        self._project, self._language, self._variables = project, language, variables
        self._start = f"{TOP}/{folder}"
        found = read_sources(project, language, with_go=True)
        self.sources = {project.prefix + path: text for path, text in found.items()}
        self._paths = SourcePaths(self.sources, variables, folder, self._flask_folder(is_instance=True))

    def databases(self, has_database: bool) -> Iterator[LocalData]:
        """Yield the file databases, unless they are only the fallback for a DATABASE_URL that the app has."""
        project = self._project
        url = self._variables.get("DATABASE_URL") or ""
        schema = project.text(PRISMA_SCHEMA) if self._language == "nodejs" else ""
        if re.search(r'provider\s*=\s*"sqlite"', schema):
            written = re.search(r'\burl\s*=\s*(?:"([^"\n]*)"|env\("(\w+)"\))', schema)
            url = (written[1] or self._variables.get(written[2] or "") or "") if written else url
            base = f"{TOP}/{project.prefix}prisma" if written else self._start  # Prisma 7 has no URL in the schema
            yield LocalData(project.prefix + PRISMA_SCHEMA, SQLITE, _places([_without_scheme(url)], base, False))
        elif _URL_START.match(url) and ":memory:" not in url and self._has(_READS_URL):
            yield LocalData("DATABASE_URL", SQLITE, self._file_places(url, ""))
        elif not (has_database and self._has(_READS_URL)):
            for title, source in self._stores(has_database).items():
                values = list(self._values(_PATH_FOLLOWS[title])) if title in _PATH_FOLLOWS else []
                values = [(value, file) for value, file in values if title != JSON or value.endswith(".json")]
                found = [(one, file) for value, file in values for one in self._file_places(value, file, title)]
                places = [one for one, file in found if not self._is_only_read(one, file)] or [one for one, _ in found]
                yield LocalData(source, title, list(dict.fromkeys(places)))

    def uploads(self) -> Iterator[LocalData]:
        """Yield the upload folders, unless the app has a client for remote storage."""
        for path, text in () if self._has(_REMOTE_STORAGE) else self.sources.items():
            if _UPLOADS.search(text) or (re.search(r"\breq(uest)?\.files\b", text) and _SAVES_UPLOAD.search(text)):
                folders = [value for value, _ in self._values(_PATH_FOLLOWS[UPLOADS])]
                files = [value for value, file in self._values(_UPLOAD_FILE_FOLLOWS) if file == path]
                places = _places(folders, self._start, True)
                places = places or [place for place in _places(files, self._start, False) if place.is_folder]
                yield LocalData(path, UPLOADS, places)
                return

    def _stores(self, has_database: bool) -> dict[str, str]:
        """Return the kinds of file database that the app uses, each with a file that shows it."""
        project, language = self._project, self._language
        found = {title: path for title, pattern in _STORES.items() if (path := self._has(pattern))}
        if language == "nodejs" and not self._has(re.compile(r"""["'`]:memory:""")):
            names = table(read_json(project, "package.json").get("dependencies"))
            listed = [title for name, title in NODE_STORES.items() if name in names and title not in found]
            found |= dict.fromkeys(listed, f"{project.prefix}package.json")
        if language == "go" and not has_database and re.search(r"(?m)sqlite3? v\S+$", project.text("go.mod")):
            found[SQLITE] = f"{project.prefix}go.mod"
        for path, text in () if found or has_database else self.sources.items():
            if _WRITES_JSON.search(text) and _READS_JSON.search(text):
                return {JSON: path}
        return found

    def _is_only_read(self, place: Place, file: str) -> bool:
        """Return whether a source file only queries a database that comes with the project."""
        text, is_packed = self.sources[file], place.path.removeprefix(self._project.prefix) in self._project.all_paths
        return is_packed and "SELECT" in text and not re.search(r"(?i)\b(insert|update|delete|commit)\b", text)

    def _has(self, pattern: re.Pattern[str]) -> str:
        return next((path for path, text in self.sources.items() if pattern.search(text)), "")

    def _values(self, pattern: re.Pattern[str]) -> Iterator[tuple[str, str]]:
        """Evaluate the expression after each match, and yield it with its file."""
        ends = ((path, found.end()) for path, text in self.sources.items() for found in pattern.finditer(text))
        for path, end in islice(ends, MATCHES_MAX):
            text = self.sources[path]
            name = re.compile(r"\w+(?=\.write_text\()").match(text, end)
            yield self._paths.at(path, end, name.end() if name else None), path

    def _file_places(self, value: str, file: str, title: str = SQLITE) -> list[Place]:
        """Interpret the path or URL of a database."""
        base = self._start
        is_flask = self._has(re.compile(r"\bflask_sqlalchemy\b")) and "create_engine(" not in self.sources.get(file, "")
        if value.startswith("sqlite") and _URL_START.match(value) and is_flask:
            is_old = re.search(r"(?im)^flask.sqlalchemy *(==|~=) *2\.", self._project.text("requirements.txt"))
            base = self._flask_folder(is_instance=not is_old)
        path = _without_scheme(value)
        is_real = not re.search(r":memory:|(^|[/_.-])test(s|ing)?[_.-][^/]*$", path)
        return _places([path], base, title in FOLDER_STORES) if is_real else []

    def _flask_folder(self, *, is_instance: bool) -> str:
        """Return the folder of the module that creates a Flask app, or the instance folder beside its package."""
        folder = posixpath.dirname(self._has(re.compile(r"\bFlask\(")))
        if not is_instance:
            return f"{TOP}/{folder}"
        while folder and f"{folder}/__init__.py".removeprefix(self._project.prefix) in self._project.all_paths:
            folder = posixpath.dirname(folder)
        return posixpath.join(TOP, folder, "instance")


def _without_scheme(url: str) -> str:
    start = _URL_START.match(url)
    return (url[start.end() :] if start else url).partition("?")[0]


def _places(values: list[str], base: str, is_folder: bool) -> list[Place]:
    """Resolve paths against a folder. Of one with an unknown part, take the folder that comes before that part."""
    places = []
    for value in values:
        known, is_partial, _ = value.partition(UNKNOWN)
        known = posixpath.dirname(known) if is_partial else known
        path = posixpath.normpath(posixpath.join(base, known))
        if path == TOP or path.startswith(f"{TOP}/"):
            path = posixpath.relpath(path, TOP)
        elif not known.startswith("/") or known.startswith(TOP):
            path = f"../{posixpath.basename(path)}"
        if known and path != "." and COMPILED not in path and path.isprintable() and not re.search(r"[{}\\]|^~", path):
            places.append(Place(path, is_folder or bool(is_partial)))
    return list(dict.fromkeys(places))
