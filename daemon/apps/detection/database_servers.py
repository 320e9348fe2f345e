"""Offers MongoDB or MySQL from the catalog, and finds the variables from which an app reads a server's address."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import NamedTuple

from daemon.apps.detection.env_example import FILES, read_example
from daemon.apps.detection.project import Draft, Project
from daemon.apps.detection.service import URL, Service
from daemon.apps.detection.sources import read_sources
from daemon.apps.detection.version_syntax import overlaps
from scheduler.manifest.servers import SERVERS, VARIABLES_MAX

CONFIGS_MAX = 8

DRIVERS = {
    "mongodb": (
        "mongoose", "mongodb", "@nestjs/mongoose", "@payloadcms/db-mongodb", "@mikro-orm/mongodb", "pymongo", "motor",
        "mongoengine", "beanie", "odmantic", "flask-pymongo", "flask-mongoengine", "django-mongodb-backend",
    ),
    "mysql": (
        "mysql2", "mysql", "mariadb", "mariasql", "promise-mysql", "@mikro-orm/mysql", "pymysql", "mysqlclient",
        "mysql-connector-python", "aiomysql", "asyncmy", "flask-mysqldb", "flask-mysql",
    ),
}  # fmt: skip

_COMPILED_DRIVERS = ("mysqlclient", "flask-mysqldb")
_PYTHONS = ("3.12", "3.13", "3.11", "3.14", "3.10", "3.9", "3.8")

_WORDS = {"mongodb": "MONGO_?DB|MONGO|ATLAS", "mysql": "MYSQL|MARIA_?DB|JAWSDB|CLEARDB"}
_SCHEMES = {"mongodb": r"mongodb(\+srv)?://", "mysql": r"(?:mysql2?|mariadb)(\+[a-z][a-z0-9_]{0,30})?://"}
_ANY_DATABASE = "DATABASE|DB|SQL"
_URL = r"UR[LI]|DSN|SRV|STRING|CONN(ECT(ION)?)?(_?(STR(ING)?|UR[LI]))?"
_PARTS = {
    "host": "HOST(_?NAME)?|SERVER",
    "port": "PORT",
    "user": "USER(_?NAME)?",
    "password": "PASS(WORD)?|PWD",
    "database": "NAME|DB|DATABASE|SCHEMA",
}
_SQLALCHEMY = {"mysqlclient": "", "pymysql": "+pymysql", "mysql-connector-python": "+mysqlconnector"}
_ASYNC_SQLALCHEMY = {"aiomysql": "+aiomysql", "asyncmy": "+asyncmy"}

_GETTER = r"""\b(?:env|environ|getenv|config|get|getOrThrow|env\.\w+)(?:<\w+>)?[(\[]\s*["']"""
_READ = rf"(?:\benv\.(?!\w+\()|{_GETTER})([A-Za-z_][A-Za-z0-9_]{{0,60}})\b"
_MONGO_CLIENT = r"(?:\bmongoose\s*\.(?:connect|createConnection)|(?:Mongo|Motor)Client(?:\.connect)?)"
_CONNECTS = re.compile(rf"{_MONGO_CLIENT}\(\s*`?(?:\$\{{)?[\w.]{{0,30}}?{_READ}")
_OPTIONS = re.compile(r"\bcreate(?:Pool|Connection)\(\s*\{([^{}]{0,600})")
_OPTION = re.compile(rf"\b(host|port|user|password|database)\s*:[^,\n]{{0,30}}?{_READ}")
_LOCAL_REDIS = r"redis://(?::\w*@)?(?:localhost|127\.0\.0\.1|redis)(?::\d+)?(?:/(\d*))?"
_DEFAULTS_TO_REDIS = re.compile(rf"""{_READ}["'\]) ]*(?:,|or|\|\||\?\?)\s*(?:default=)?["']{_LOCAL_REDIS}["']""")
_NOT_FOR_THE_SERVER = re.compile(
    r"(?i)(.*_)?(TEST(ING)?|SHADOW|PUBLIC|VITE|REACT_APP|VUE_APP|EXPRESS)(_.*)?|PORT|PATH|HOME|TMPDIR|FREECLOUD_.*"
)
"""Tests empty their database, and a front end's variables reach the browser."""

_CONFIG = re.compile(
    r"(?i)(?!(.*/)?(node_modules|tests?|examples?|dist|build)/)(.*/)?"
    r"([\w.-]*(db|database|mongo|mysql|sequelize|drizzle|orm|knexfile|data-?source)[\w.-]*\.[cm]?[jt]s|\w+\.prisma)"
)


class Given(NamedTuple):
    """The owner's earlier choices for an app."""

    secrets: Collection[str]
    local: Collection[str]  # those of the secrets that name a server on localhost, which is of no use
    stored: Mapping[str, str | None]
    is_saved: bool  # the manifest becomes an app.yaml


def offer_database_servers(inner: Project, draft: Draft, service: Service, given: Given, *, is_main: bool) -> None:
    """Choose `server_variables`, which has no effect until the owner accepts the server.

    Args:
        is_main: False for a further process, which has the variables of its main app.
    """
    if "runtime" in draft.choices or not is_main:
        return
    configs = sorted(filter(_CONFIG.fullmatch, inner.all_paths), key=lambda path: (path.count("/"), path))
    schemas = [path for path in configs if path.endswith(".prisma")][:CONFIGS_MAX]
    inner.need(schemas)
    for key in DRIVERS:
        schema = next((path for path in schemas if re.search(rf'provider\s*=\s*"{key}"', inner.text(path))), "")
        sign = schema or draft.driver(DRIVERS[key])
        choice = given.stored.get(key, "")
        if choice not in (None, "false") and (sign or choice):
            inner.need(paths := [*schemas, *configs[:CONFIGS_MAX]])
            text = "\n".join([*read_sources(inner, draft.language).values(), *map(inner.text, paths)])
            _offer(key, sign, text, read_example(inner.text(inner.first(*FILES))), draft, service, given)
    if given.stored.get("redis") not in (None, "false"):
        _add_redis_variables(inner, draft, given)


def _add_redis_variables(inner: Project, draft: Draft, given: Given) -> None:
    """Point the variables that default to a local Redis, such as CELERY_BROKER_URL, at the app's Valkey."""
    found = dict(_DEFAULTS_TO_REDIS.findall("\n".join(read_sources(inner, draft.language).values())))
    examples = read_example(inner.text(inner.first(*FILES)))
    found |= {name: url[1] or "" for name, value in examples.items() if (url := re.fullmatch(_LOCAL_REDIS, value))}
    names = [
        name
        for name, database in sorted(found.items())
        if name not in SERVERS["redis"].variables
        and not (name in draft.pairs("env") or f"env.{name}" in given.stored or _NOT_FOR_THE_SERVER.fullmatch(name))
        and not ("CACHE" in name.upper() and database.strip("0"))  # clearing it would empty the shared database 0
    ]
    room = VARIABLES_MAX - len(draft.pairs("server_variables"))
    if sources := dict.fromkeys(names[:room], "redis.url"):
        draft.extend("server_variables", sources, "the app reads the address of Redis from these")


def add_driver_build(draft: Draft) -> None:
    """Add what mysqlclient is compiled with. Only a Python from conda-forge finds the library when the app runs."""
    if draft.language == "python" and draft.driver(_COMPILED_DRIVERS):
        wanted = draft.pairs("versions").get("python", "*")
        if python := next((version for version in _PYTHONS if overlaps(version, wanted)), ""):
            draft.remove("versions", "python")
            packages = [f"python={python}", "c-compiler", "pkg-config", "mysql-devel=8.4", "zlib"]
            draft.extend("packages", packages, "mysqlclient has no wheel for Linux, and is compiled")


def _offer(
    key: str, sign: str, text: str, examples: Mapping[str, str], draft: Draft, service: Service, given: Given
) -> None:
    is_accepted = bool(given.stored.get(key))
    is_only = sign.endswith(".prisma") or re.match(_SCHEMES[key], examples.get(URL, "")) is not None
    if key == "mysql" and not re.search(r"(?i)postgres|\bpg\b|psycopg", "\n".join([text, *examples.values()])):
        is_only = is_only or bool(re.search(r"""(?i)["'.]mysql2?["'/+:]""", text))
    has_postgres = "database" in given.stored or service.has_database or ("database" in draft.choices and not is_only)
    if key == "mysql" and has_postgres and not (is_accepted or is_only):
        return  # the project works with either
    found = _variables(key, text, examples, is_main=not has_postgres and not draft.database_server)
    if key == "mysql" and not (is_accepted or found) and _is_django_with_only_sqlite(text):
        return
    env = {name for name, value in draft.pairs("env").items() if not re.search(r"localhost|127\.0\.0\.1", value)}
    own = {*given.secrets, *env} - {*given.local}
    places = [name for name, part in (SERVERS[key].variables | found).items() if part in ("url", "host")]
    if not is_accepted and ("uses" in given.stored or own.intersection(places)):
        return
    if not has_postgres:
        draft.choices.pop("database", None)
        draft.database_server = draft.database_server or key
    for name in found:
        draft.remove("env", name)
        draft.remove("generated_secrets", name)
    service.missing = [name for name in service.missing if name not in found]
    found = dict(list(found.items())[: VARIABLES_MAX // len(DRIVERS)])
    sources = {name: f"{key}.{part}" for name, part in found.items()}
    for name in sources if key == "mysql" else ():
        sources[name] += _driver(draft, text, examples.get(name, "")) * (found[name] == "url")
    draft.extend("server_variables", sources, f"the app reads the address of {SERVERS[key].title} from these")
    _explain(key, sign, found, draft, given)


def _is_django_with_only_sqlite(text: str) -> bool:
    """Return whether Django's settings name no other database, so that an installed driver is left over."""
    engines = set(re.findall(r"""["']ENGINE["']\s*:\s*([^\s,}]+)""", text))
    is_sqlite = {engine.strip("\"'") for engine in engines} == {"django.db.backends.sqlite3"}
    return is_sqlite and not re.search(r"(?i)database_url|\.db(_url)?\(|mysql\w*\.(connector\.)?connect\(", text)


def _explain(key: str, sign: str, found: Mapping[str, str], draft: Draft, given: Given) -> None:
    title = SERVERS[key].title
    parts = {*found.values()}
    if not given.stored.get(key):
        how = f"add `{key}: true` to app.yaml" if given.is_saved else f"deploy the folder with --{key}"
        draft.comments.append(SERVERS[key].offer)
        draft.warnings.append(
            f"the app seems to need {title} ({sign}), and has no address for one; to run one for it and set "
            f"{', '.join(found) or SERVERS[key].url_variable}, {how}. Unlike the mesh's SQL, it keeps its data in a "
            "volume on one node: it stops while that node is down, and if the node is lost, so are the writes "
            "since the volume's last snapshot"
        )
    if key == "mongodb" and sign.endswith(".prisma"):
        draft.warnings.append("Prisma needs a replica set for most writes, and the catalog's MongoDB is none")
    if "url" not in parts and not {"host", "user", "password"} <= parts:
        draft.warnings.append(
            f"found no variables from which the app reads the address and the password of {title}, and it cannot "
            f"reach localhost; make it read {SERVERS[key].url_variable}, or name its own in `server_variables`"
        )


def _variables(key: str, text: str, examples: Mapping[str, str], *, is_main: bool) -> dict[str, str]:
    """Return the part of a server's address that each variable stands for.

    Args:
        is_main: Whether names that fit any database, such as DATABASE_URL, mean this one.
    """
    read = {*re.findall(_READ, text), *examples}
    words = _WORDS[key] + f"|{_ANY_DATABASE}" * is_main
    found = {}
    for name in sorted({*read, *re.findall(r"\b[A-Z]{2,20}_[A-Z_]{2,40}\b", text)}):
        example = examples.get(name, "")
        if re.match(_SCHEMES[key], example) and (is_main or name != URL):
            found[name] = "url"
        elif "://" not in example and example not in ("mysql", "mongodb", "mariadb"):
            found[name] = _part_named(name, words, is_main=is_main)
        elif "://" not in example and (part := _part_named(name, words, is_main=is_main)) != "url":
            found[name] = part  # the host's name in a compose file
        elif name == URL and is_main:
            found[name] = "url"
    if key == "mongodb":
        found |= {name: "url" for name in _CONNECTS.findall(text) if is_main or name != URL}
    for options in _OPTIONS.findall(text) if key == "mysql" else ():
        found |= {name: part for part, name in _OPTION.findall(options)}
    if key == "mongodb" and not {"url", "host"} & {*found.values()}:
        found |= {name: "url" for name in sorted(read) if re.fullmatch(rf"(?i)({words})(_DB)?", name)}
    return {name: part for name, part in found.items() if part and not _NOT_FOR_THE_SERVER.fullmatch(name)}


def _part_named(name: str, words: str, *, is_main: bool) -> str:
    if re.fullmatch(rf"(?i)(\w+_)?({words})_?([A-Z]+_)?({_URL})(_(PROD\w*|DEV\w*|LOCAL))?", name):
        return "url"
    if is_main and re.fullmatch(r"(?i)CONNECTION_?(STRING|UR[LI])", name):
        return "url"
    named = (part for part, ends in _PARTS.items() if re.fullmatch(rf"(?i)({words})(_DB|_DATABASE)?_?({ends})", name))
    return next(named, "")


def _driver(draft: Draft, text: str, example: str) -> str:
    """Return the end of a MySQL URL's scheme. Without one, SQLAlchemy would load mysqlclient."""
    if (named := re.match(_SCHEMES["mysql"], example)) and named[1]:
        return named[1]
    if draft.language != "python" or not re.search(r"(?i)sqlalchemy|sqlmodel", text) or "mysql://" in text:
        return ""  # code with that scheme may replace it
    drivers = _ASYNC_SQLALCHEMY if "create_async_engine" in text else _SQLALCHEMY
    return drivers.get(draft.driver(drivers), "")
