"""Finds the databases and upload folders that an app keeps in local files, and their paths."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from daemon.apps.detection.config_files import read_json, table
from daemon.apps.detection.example_values import DATABASE_FILE
from daemon.apps.detection.project import Project, inner_folder
from daemon.apps.detection.shell_lines import api_command
from daemon.apps.detection.source_paths import COMPILED, TOP, UNKNOWN, SourcePaths
from daemon.apps.detection.sources import has_more_sources, read_sources

PRISMA_SCHEMA = "prisma/schema.prisma"
SQLITE, JSON, UPLOADS = "SQLite", "JSON as a database", "uploads"
NODE_STORES = {"better-sqlite3": SQLITE, "sqlite3": SQLITE, "connect-sqlite3": SQLITE, "lowdb": "lowdb"}
NODE_STORES |= {"nedb": "NeDB", "nedb-promises": "NeDB", "@seald-io/nedb": "NeDB", "level": "LevelDB"}
NODE_STORES |= {"node-json-db": "node-json-db", "quick.db": SQLITE, "lokijs": "LokiJS", "node-persist": "node-persist"}
FOLDER_STORES = (UPLOADS, "LevelDB", "node-persist")
"""The stores whose path names a folder."""
WRITTEN_IN_PLACE = (SQLITE, "TinyDB", JSON)
"""The stores for which a link to one file is enough. Others rename their file, or put more files beside it."""
MATCHES_MAX = 20
SCRIPTS_MAX = 3

DATABASE_VARIABLE = re.compile(r"(\w+_)?(DB|DATABASE|PG|POSTGRES(QL)?)_?(HOST(NAME)?|UR[LI]|DSN|CONNECTION_STRING)")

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
_UPLOAD_SETTING = (
    r"(?:^[ \t]*+MEDIA_ROOT|(?<![a-z])UPLOADS?_(?:FOLDER|DIR|DIRECTORY|PATH|ROOT)|\bUPLOADED_\w+_DEST|"
    r"\buploads?(?:Dir|Folder|_dir|_folder))\b"
)
_UPLOADS = re.compile(
    rf"{_UPLOAD_SETTING}|\bdiskStorage\(|\bmulter\(\s*+\{{\s*+dest\b|\bcopyfileobj\(\w+\.file\b", re.MULTILINE
)
_SAVES_UPLOAD = re.compile(r"\.(?:save|mv)\((?!\))")
_REMOTE_STORAGE = re.compile(r"boto3|storages\.backends|cloudinary|aws-sdk|multer-s3|\bminio\b|google.cloud.storage")
_STORAGE_NAME = r"S3|AWS|BUCKET|CLOUDINARY|MINIO|SPACES|R2_|GCS|GS_|AZURE|STORAGE"
_STORAGE_CONDITION = re.compile(rf"(?im)\bif\b[^\n]{{0,200}}?(?:{_STORAGE_NAME})|(?:{_STORAGE_NAME})[^\n]{{0,80}} \? ")
_STORAGE_KEY = re.compile(rf"{_STORAGE_NAME}|GOOGLE_APPLICATION")
_STORAGE_SWITCH = re.compile(rf"(?:USE|ENABLE)_(?:{_STORAGE_NAME})|(?:{_STORAGE_NAME})_ENABLED")
_DJANGO_REMOTE = re.compile(
    r"""(?m)^(?:DEFAULT_FILE_STORAGE *= *|STORAGES *= *\{[\s\S]{0,400}?["']default["']: *\{\s*+["']BACKEND["']: *)"""
    r"""["'](?!django\.)[\w.]+["'](?! *if\b)"""
)
_USES_MEDIA = re.compile(r"(?:File|Image)Field|\.FILES\b|default_storage|FileSystemStorage|wagtail|ckeditor|filer|cms")
_WRITES_ROWS = re.compile(r"(?i)\b(insert|update|delete|replace into|create table|commit|to_sql)\b")
_RENAMES = re.compile(r"\bos\.(replace|rename)\(|\brename(Sync)?\(|\bshutil\.move\(")
_NOT_DATA = re.compile(r"(?i)cache|(^|/)(package|manifest|openapi|swagger|tsconfig)\.json$")
_FOR_TESTS = re.compile(r"(^|[/_.-])test(s|ing)?[_.-][^/]*$")
_USUAL_MODULE = re.compile(r"app|main|server|index|application|[aw]sgi|settings|config|db|database|models|views|store")
_STARTS_IN = re.compile(r"(?:^|[;&] *)cd ([\w./-]+) *(?:&&|;)| --(?:chdir|prefix)[ =]([\w./-]+)")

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
        r"\bdestination\b(?:(?!\bfilename *[:(])[^;]){0,200}?\b(?:cb|callback|done)\(null,|"
        r"\bdestination:(?! *(?:\(|function|async))",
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

    @property
    def is_inside(self) -> bool:
        return not self.path.startswith(("/", "../"))

    @property
    def folder(self) -> str:
        """The place itself if it is a folder, and otherwise the one that has the file."""
        return self.path if self.is_folder else posixpath.dirname(self.path) or "."


class Runtime(NamedTuple):
    """The facts of an app's run that decide where its data is."""

    command: str
    variables: Mapping[str, str | None]  # with None for a value that is secret
    has_database: bool  # on a server
    other_commands: str = ""  # its release command and cron jobs
    folder: str = ""  # of the project, in which it starts; by default, its command decides
    has_home: bool = True  # its home directory is the project's folder


class LocalData(NamedTuple):
    """One kind of data that an app keeps in local files."""

    source: str  # the file or variable that shows it
    title: str  # the store, or UPLOADS
    places: list[Place]  # empty if the source does not show them
    is_written_in_place: bool = False


class Search:
    """Searches an app's source for local data.

    Args:
        inner: The app's folder in the project.
    """

    def __init__(self, project: Project, inner: Project, language: str, runtime: Runtime) -> None:
        self._project, self._language, self._runtime = inner, language, runtime
        self._variables = runtime.variables
        folder = runtime.folder or start_folder(runtime.command)
        self._start = f"{TOP}/{folder}"
        found = read_sources(inner, language, with_go=True)
        self._is_complete = not has_more_sources(inner, language, found)
        commands = with_scripts(project, f"{runtime.command}\n{runtime.other_commands}", is_build=False)
        starters = [commands, inner.text("package.json"), *filter(None, runtime.variables.values())]
        self.sources = {
            inner.prefix + path: text for path, text in found.items() if not _is_unused_script(path, found, starters)
        }
        instance, home = self._flask_folder(is_instance=True), TOP if runtime.has_home else UNKNOWN
        self._paths = SourcePaths(self.sources, runtime.variables, folder, instance, home)

    def databases(self) -> Iterator[LocalData]:
        """Yield the file databases, unless they are only the fallback for a server that the app has."""
        project = self._project
        url = self._variables.get("DATABASE_URL") or ""
        schema = project.text(PRISMA_SCHEMA) if self._language == "nodejs" else ""
        if re.search(r'provider\s*=\s*"sqlite"', schema):
            written = re.search(r'\burl\s*=\s*(?:"([^"\n]*)"|env\("(\w+)"\))', schema)
            url = (written[1] or self._variables.get(written[2] or "") or "") if written else url
            base = f"{TOP}/{project.prefix}prisma" if written else self._start  # Prisma 7 has no URL in the schema
            yield LocalData(project.prefix + PRISMA_SCHEMA, SQLITE, _places([_without_scheme(url)], base, False), True)
        elif name := self._file_variable():
            yield LocalData(name, SQLITE, self._file_places(self._variables[name] or "", ""), True)
        elif not self._uses_server():
            for title, source in self._stores(self._runtime.has_database).items():
                renames = title == JSON and _RENAMES.search(self.sources[source])
                yield LocalData(source, title, self._store_places(title), title in WRITTEN_IN_PLACE and not renames)

    def uploads(self) -> Iterator[LocalData]:
        """Yield the upload folders, unless the app sends its uploads to remote storage."""
        if self._uses_remote_storage() or self._has_unused_media_root():
            return
        for path, text in self.sources.items():
            if _UPLOADS.search(text) or (re.search(r"\breq(uest)?\.files\b", text) and _SAVES_UPLOAD.search(text)):
                folders = [value for value, _ in self._values(_PATH_FOLLOWS[UPLOADS])]
                files = [value for value, file in self._values(_UPLOAD_FILE_FOLLOWS) if file == path]
                places = _places(folders, self._start, True)
                places = places or [place for place in _places(files, self._start, False) if place.is_folder]
                yield LocalData(path, UPLOADS, places)
                return

    def _file_variable(self) -> str:
        """Return the variable that the app reads and that has the path or the URL of a SQLite file, if there is one."""
        for name, value in self._variables.items():
            if not value or not DATABASE_FILE.fullmatch(value) or ":" in _without_scheme(value):
                continue
            if DATABASE_VARIABLE.fullmatch(name) and self._has(_READS_URL if name == "DATABASE_URL" else _word(name)):
                return name
        return ""

    def _uses_server(self) -> bool:
        """Return whether the app has a database server, and reads its address."""
        runtime = self._runtime
        for name, value in self._variables.items():
            is_address = value is None or (value and not DATABASE_FILE.fullmatch(value))
            if is_address and DATABASE_VARIABLE.fullmatch(name) and self._has(_word(name)):
                return True
        if not runtime.has_database:
            return False
        for name in re.findall(r'\b(\w++)="?\$\{?(?:FREECLOUD_DB_|DATABASE_URL)', runtime.command):
            if self._has(_word(name)):
                return True
        file = self._has(_READS_URL) or self._has(re.compile(r"django\.db\.backends\.(postgresql|mysql)"))
        is_only_on_heroku = re.search(r"""["']DYNO["']""", self.sources.get(file, "")) and "DYNO" not in self._variables
        return bool(file) and not is_only_on_heroku

    def _uses_remote_storage(self) -> bool:
        """Return whether the app has a client for remote storage that is always on, or that its variables turn on."""
        if self._has(_DJANGO_REMOTE):
            return True
        if not self._has(_REMOTE_STORAGE):
            return False
        if not self._has(_STORAGE_CONDITION) and not self._has(_word("MEDIA_ROOT")):
            return True
        given = {name: (value or "").lower() for name, value in self._variables.items() if value != ""}
        if switches := [value for name, value in given.items() if _STORAGE_SWITCH.search(name)]:
            return any(value not in ("false", "0", "no", "off") for value in switches)
        return any(_STORAGE_KEY.search(name) and value != "local" for name, value in given.items())

    def _has_unused_media_root(self) -> bool:
        """Return whether a Django project has that setting only as boilerplate."""
        if not self._is_complete or not self._has(_word("MEDIA_ROOT")) or self._has(_USES_MEDIA):
            return False
        others = [text for path, text in self.sources.items() if not re.search("settings|urls", path)]
        return not any("MEDIA_ROOT" in text or _UPLOADS.search(text) for text in others)

    def _store_places(self, title: str) -> list[Place]:
        """List the files that the app writes with one kind of store. One named for tests counts only if it is alone."""
        if title not in _PATH_FOLLOWS:
            return []
        places = []
        for value, file in self._values(_PATH_FOLLOWS[title]):
            if title == JSON and not value.endswith(".json"):
                continue
            found = [place for place in self._file_places(value, file, title) if not _NOT_DATA.search(place.path)]
            places += [place for place in found if not self._is_only_read(place, file)]
        real = [place for place in places if not _FOR_TESTS.search(place.path)]
        return list(dict.fromkeys(real or places))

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
        """Return whether the app only queries a database that comes with the project, or that its build creates."""
        is_packed = place.path.removeprefix(self._project.prefix) in self._project.all_paths
        text = self.sources[file]
        if is_packed and "SELECT" in text and not _WRITES_ROWS.search(text):
            return True
        is_opened_directly = re.search(r"\.connect\(|\bnew [\w.]*Database", text) is not None
        return is_opened_directly and bool(self._has(_word("SELECT"))) and not self._has(_WRITES_ROWS)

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
        return [] if ":memory:" in path else _places([path], base, title in FOLDER_STORES)

    def _flask_folder(self, *, is_instance: bool) -> str:
        """Return the folder of the module that creates a Flask app, or the instance folder beside its package."""
        folder = posixpath.dirname(self._has(re.compile(r"\bFlask\(")))
        if not is_instance:
            return f"{TOP}/{folder}"
        while folder and f"{folder}/__init__.py".removeprefix(self._project.prefix) in self._project.all_paths:
            folder = posixpath.dirname(folder)
        return posixpath.join(TOP, folder, "instance")


def start_folder(command: str) -> str:
    """Return the folder of the project in which a command starts the app."""
    moves = _STARTS_IN.findall(re.sub(r"\([^()]*\)", "", api_command(command)))
    return posixpath.normpath(posixpath.join(".", *map("".join, moves)))


def with_scripts(project: Project, command: str, *, is_build: bool) -> str:
    """Append to a command the first few scripts that it runs: those of a shell, and for a build also any others."""
    folder = start_folder(command)
    if is_build and re.search(r"\b(npm|yarn|pnpm)\b", command):
        scripts = table(read_json(project.within(folder), "package.json").get("scripts"))
        command += "".join(f"\n{line}" for name, line in scripts.items() if re.search("build|generate|install", name))
    suffixes = (".sh", ".py", ".js", ".mjs", ".ts") if is_build else (".sh",)
    named = [inner_folder(folder, word) for word in re.findall(r"[\w./-]+", command) if word.endswith(suffixes)]
    return "\n".join([command, *map(project.text, named[:SCRIPTS_MAX])])


def _is_unused_script(path: str, sources: Mapping[str, str], starters: list[str]) -> bool:
    """Return whether a file at the top is a tool for developers, which nothing that the app runs mentions."""
    stem = path.partition(".")[0]
    if "/" in path or path.endswith(".go") or _USUAL_MODULE.fullmatch(stem):
        return False
    if re.search(r"\b(Flask|FastAPI)\(|\.listen\(", sources[path]):
        return False
    others = [text for other, text in sources.items() if other != path]
    return not any(map(_word(stem).search, [*starters, *others]))


def _word(text: str) -> re.Pattern[str]:
    return re.compile(rf"\b{re.escape(text)}\b")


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
