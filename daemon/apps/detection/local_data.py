"""Warnings about an app that keeps data in local files, which are deleted with each replica."""

from __future__ import annotations

import re
from collections.abc import Mapping

from daemon.apps.detection.config_files import read_json, table
from daemon.apps.detection.project import Project
from daemon.apps.detection.sources import read_sources

LOST = "lost with the replica at every deploy and restart"
PRISMA_SCHEMA = "prisma/schema.prisma"
NODE_STORES = {"better-sqlite3": "SQLite", "sqlite3": "SQLite", "connect-sqlite3": "SQLite", "lowdb": "lowdb"}
NODE_STORES |= {"nedb": "NeDB", "nedb-promises": "NeDB", "@seald-io/nedb": "NeDB", "level": "LevelDB"}
NODE_STORES |= {
    "node-json-db": "node-json-db",
    "quick.db": "SQLite",
    "lokijs": "LokiJS",
    "node-persist": "node-persist",
}

_NOT_A_FILE = r"""(?!\s*+(?:\)|["'`]:memory:|[^\n]{0,200}(?:mode=(?:ro|memory)|readonly: true|read_only=True)))"""
_STORES = {
    "SQLite": re.compile(
        rf"\b(?:(?:sqlite3|aiosqlite|apsw)\.(?:connect|Connection)|SqliteDatabase|DatabaseSync)\({_NOT_A_FILE}|"
        r"""\bsqlite(?:\+\w+)?:///(?!:memory:)|\bfrom sqlite3 import connect\b|"""
        r"""["'`]file:[\w./-]+\.(?:db|sqlite3?)["'`]|"""
        r"""["']django\.db\.backends\.sqlite3["'](?![^}]{0,200}:memory:)"""
    ),
    "TinyDB": re.compile(r"\bTinyDB\((?!storage=Memory)"),
    "shelve": re.compile(r"\bshelve\.open\("),
    "dbm": re.compile(r"\bdbm\.open\("),
    "DuckDB": re.compile(rf"\bduckdb\.connect\({_NOT_A_FILE}"),
}
_WRITES_JSON = re.compile(r"\bjson\.dump\(|\bwriteFile(?:Sync)?\([^;]{0,200}JSON\.stringify|write_text\(json\.dumps")
_READS_JSON = re.compile(r"\bjson\.loads?\(|\bJSON\.parse\(")
_READS_URL = re.compile(r"DATABASE_UR[LI]|database_url|\benv\.(dj_)?db(_url)?\(|django_heroku|FREECLOUD_DB_")
_UPLOADS = re.compile(
    r"^MEDIA_ROOT\b|\bUPLOADS?_(?:FOLDER|DIR|DIRECTORY|PATH)\b|\bUPLOADED_\w+_DEST\b|\bdiskStorage\(|\buploadDir\b|"
    r"\bmulter\(\s*+\{\s*+dest\b|\bcopyfileobj\(\w+\.file\b",
    re.MULTILINE,
)
_SAVES_UPLOAD = re.compile(r"\.(?:save|mv)\((?!\))")
_REMOTE_STORAGE = re.compile(r"boto3|storages\.backends|cloudinary|aws-sdk|multer-s3|\bminio\b|google.cloud.storage")


def local_data_warnings(project: Project, language: str, *, has_database: bool, has_bucket: bool = False) -> list[str]:
    """Warn of a file database and of an upload folder, unless the app has and uses a replacement for it."""
    sources = read_sources(project, language)
    warnings = []
    if found := _file_database(project, language, sources, has_database):
        driver = "psycopg and dj-database-url" if "django.db" in sources.get(found[0], "") else "a PostgreSQL driver"
        advice = f"to keep data, install {driver} and read DATABASE_URL (in an app.yaml, also set `database: true`)"
        warnings.append(f"{project.prefix}{found[0]} uses {found[1]}, whose file is {LOST}; {advice}")
    is_remote = has_bucket or any(map(_REMOTE_STORAGE.search, sources.values()))
    for path, text in () if is_remote else sources.items():
        if _UPLOADS.search(text) or (re.search(r"\breq(uest)?\.files\b", text) and _SAVES_UPLOAD.search(text)):
            advice = "to keep them, set `bucket:` in app.yaml and store them through S3"
            warnings.append(f"{project.prefix}{path} saves uploads in a folder, which is {LOST}; {advice}")
            break
    return warnings


def _file_database(
    project: Project, language: str, sources: Mapping[str, str], has_database: bool
) -> tuple[str, str] | None:
    """Return a file that opens a local database, and the kind of that database."""
    if language == "nodejs" and re.search(r'provider\s*=\s*"sqlite"', project.text(PRISMA_SCHEMA)):
        return PRISMA_SCHEMA, "SQLite"
    if has_database and any(map(_READS_URL.search, sources.values())):
        return None  # the file is the fallback for development
    for path, text in sources.items():
        if title := next((title for title, pattern in _STORES.items() if pattern.search(text)), ""):
            return path, title
    if language == "nodejs" and not any(re.search(r"""["'`]:memory:""", text) for text in sources.values()):
        names = table(read_json(project, "package.json").get("dependencies"))
        if title := next((title for name, title in NODE_STORES.items() if name in names), ""):
            return "package.json", title
    if language == "go" and not has_database and re.search(r"(?m)sqlite3? v\S+$", project.text("go.mod")):
        return "go.mod", "SQLite"
    stores = (path for path, text in sources.items() if _WRITES_JSON.search(text) and _READS_JSON.search(text))
    return next(((path, "JSON as a database") for path in stores if not has_database), None)
