"""Tells by their names which of the files that an app writes are data. No I/O.

It also runs in an app's sandbox, on the app's Python, so it imports only the standard library.
"""

from __future__ import annotations

import re

SQLITE_HEADER = b"SQLite format 3\0"
JOURNALS = ("-journal", "-wal", "-shm")
"""SQLite appends these to a database's name."""

_CACHE_FOLDER = re.compile(
    r"""
    (.*[._-])?caches?(__|[._-].*)? | __pycache__ | .*\.(egg|dist)-info | node_modules | \.?venv
    | (?-i:staticfiles)  # Django's; Flask apps save uploads in `staticFiles`
    | \.(next|nuxt|output|svelte-kit|astro|turbo|vite|angular|swc|vinxi|nitro|wrangler|tsbuildinfo)
    | \.(npm|yarn|pnpm-store|bun|deno|node-gyp|cargo|rustup|gem|bundle|m2|gradle|conda|mamba|pki|nv)
    | \.(gunicorn|pm2|ipython|matplotlib|fontconfig|keras) | flask_sessions? | nltk_data
    """,
    re.VERBOSE | re.IGNORECASE,
)
_TOOL_FOLDER = re.compile(
    r"\.config/(configstore|.*-nodejs|matplotlib|go|pip|pnpm|yarn|gatsby|astro|htop|procps|Ultralytics)"
    r"|\.local/(lib|bin|state|share/(pnpm|uv|virtualenv|nano))|go/pkg"
)
"""Package managers and other tools write these in the home directory, which is the app's folder."""

_SCRATCH_FOLDER = re.compile(r"[._]?(logs?|tmp|temp|run|pids|sessions)", re.IGNORECASE)
_SCRATCH_FILE = re.compile(
    r"""
    .*\.(log|pid|sock|lock|lck|tmp|temp|pyc|pyo|swp|cache|tsbuildinfo)([.-][\d._-]+(\.gz)?)? | .*[._-]cache\.\w+
    | cache\.\w+(-\w+)? | (access|error|debug)[._-]log | logs?\.txt | nohup\.out | core(\.\d+)? | celerybeat-schedule.*
    | \..*(_history|hst|-hsts) | \.viminfo | \.coverage | \.yarnrc | \.yarn-.* | machine_id_v\d | next-env\.d\.ts
    | package(-lock)?\.json | [jt]sconfig\.json | pnpm-lock\.yaml | \.v8flags.* | \.babel\..* | \.nfs\w+
    | staticfiles\.json
    """,
    re.VERBOSE | re.IGNORECASE,
)
_DOCUMENT = re.compile(r"(.*/)?(logs?|sessions)/.+\.(jsonl?|[ct]sv|md|ya?ml|xlsx|png|jpe?g|pdf)", re.IGNORECASE)
_USERS_FILE = re.compile(r"(.*[/_-])?(upload(s|ed)?|attachments)([_-]\w+)?/.+", re.IGNORECASE)
_DATABASE = re.compile(r".*\.(db3?|s3db|sqlite3?|duckdb|mdb|rdb|aof|nedb)", re.IGNORECASE)
_RECORDS = re.compile(
    r"""
    .*\.(jsonl?|ndjson|[ct]sv|txt|md|ya?ml|xml|pkl|pickle|dat|pdf|(doc|xls|ppt)x?|od[tsp]|epub|zip)
    | .*\.(png|jpe?g|gif|webp|avif|heic|mp[34]|m4a|wav|ogg|flac|webm|mov) | [^.]+
    """,
    re.VERBOSE | re.IGNORECASE,
)
_COMPILED = re.compile(r".*\.([cm]?js|css|map|mo|py|so|node|wasm)(\.gz|\.br)?")
_ASSET_FOLDER = re.compile(r".*static.*|_?site|assets|build|dist|gen|generated|out|public|www", re.IGNORECASE)
_UPLOAD_FOLDER = re.compile(r".*(upload|attachment|avatar).*|media|data|files|user[_-]?\w*", re.IGNORECASE)
_PLACEHOLDER = re.compile(r"\.git\w+|\.keep\w*|\.placeholder|\.empty|README[\w.]*", re.IGNORECASE)


def _name(path: str) -> str:
    return path.rpartition("/")[2]


def is_cache_folder(path: str) -> bool:
    """Return whether a directory holds only what a program can fetch or compute again."""
    if is_among_uploads(path) and _name(path) not in ("__pycache__", "node_modules"):
        return False  # a user may have named it
    return bool(_CACHE_FOLDER.fullmatch(_name(path)) or _TOOL_FOLDER.fullmatch(path))


def is_disposable(path: str) -> bool:
    """Return whether a file is a cache, a log or a temporary file."""
    *folders, name = path.split("/")
    if any(map(_CACHE_FOLDER.fullmatch, folders)):
        return True
    if _SCRATCH_FILE.fullmatch(name) and not _USERS_FILE.fullmatch(path):  # a user may upload a log
        return True
    return any(map(_SCRATCH_FOLDER.fullmatch, folders)) and not is_database(database_of(name))


def is_worth_keeping(path: str) -> bool:
    """Return whether a file may be data. A document in `logs/` or `sessions/` may be a diary's or a chat's."""
    return not is_disposable(path) or bool(_DOCUMENT.fullmatch(path))


def is_scratch_at_top(path: str) -> bool:
    """Return whether a file is a log or a temporary file in the app's folder itself, or in a folder for those."""
    top, _, below = path.partition("/")
    return not is_worth_keeping(path) and (not below or bool(_SCRATCH_FOLDER.fullmatch(top)))


def is_database(path: str) -> bool:
    return bool(_DATABASE.fullmatch(path))


def database_of(path: str) -> str:
    """Return the database to which a journal belongs, or else the path itself."""
    return next((path.removesuffix(suffix) for suffix in JOURNALS if path.endswith(suffix)), path)


def holds_records(path: str) -> bool:
    """Return whether a change of a shipped file is likely to be data."""
    return is_database(path) or bool(_RECORDS.fullmatch(_name(path)))


def is_compiled(path: str) -> bool:
    """Return whether a file is of a kind that a compiler or a bundler writes."""
    return bool(_COMPILED.fullmatch(path))


def asset_root(path: str) -> str:
    """Return the outermost folder for a site's scripts and styles that holds a file, as `blog/static/`, or ""."""
    root = ""
    for folder in path.split("/")[:-1]:
        root += f"{folder}/"
        if _ASSET_FOLDER.fullmatch(folder):
            return root
    return ""


def is_among_uploads(path: str) -> bool:
    return any(map(_UPLOAD_FOLDER.fullmatch, path.split("/")[:-1]))


def is_placeholder(path: str) -> bool:
    """Return whether a file only makes Git keep its folder."""
    return bool(_PLACEHOLDER.fullmatch(_name(path)))
