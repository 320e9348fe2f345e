"""Reads the variables that a project lists in `.env.example`, and finds those that its app would lack.

No program loads such a file, so it is often not valid for one. A line that is no assignment is therefore skipped.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

from daemon.apps.detection.config_files import items, string, table
from daemon.apps.detection.project import Draft, Project
from daemon.base.dotenv import read_entries
from scheduler.manifest.manifest import BUCKET_VARIABLES
from scheduler.manifest.servers import SERVERS

FILES = (
    ".env.example", ".env.sample", ".env.template", ".env.dist", ".env.local.example", ".env-example", ".env_example",
    ".example.env", "env.example", "example.env", "sample.env",
)  # fmt: skip

FILES_MAX = 8
VARIABLES_MAX = 200
NAMED_MAX = 20

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_PLACEHOLDER = re.compile(
    r"^[<\[{].*[>\]}]$|<[\w -]+>|\byour|change.?(me|this|it)|replace|placeholder|^todo$|xxx|\.\.\.|…|\*\*\*|[_ -]here$|"
    r"example\.(com|org)|localhost|127\.0\.0\.1",
    re.IGNORECASE,
)
_SECRET = re.compile(r"SECRET|PASS(WORD)?$|TOKEN$|KEY$|CREDENTIAL", re.IGNORECASE)
_SIGNING_KEY = re.compile(
    r"((DJANGO|FLASK|APP|SESSION|COOKIE|CSRF|JWT|AUTH|NEXTAUTH|BETTER_AUTH|PAYLOAD|JWT_(ACCESS|REFRESH)|"
    r"(ACCESS|REFRESH)_TOKEN)_)?SECRET(_KEY)?|JWT_KEY"
)
_LIBRARY_KEYS = {"better-auth": ("BETTER_AUTH_SECRET", "AUTH_SECRET"), "next-auth": ("NEXTAUTH_SECRET", "AUTH_SECRET")}
"""The variables that each library accepts."""

_LOADED_FILES = (".env", ".env.local", ".env.production")
_SET_BY_NODE = re.compile(r"PORT|SECRETS_DIR|PATH|HOME|TMPDIR|VIRTUAL_ENV|NODE_ENV|FREECLOUD_.*")
_NOT_THE_APP = re.compile(r"(^|/)(\.[^/]*|node_modules|tests?|e2e|examples?|docs?|templates?|vendor)/")


class Lacking(NamedTuple):
    """The variables of one example file that an app does not have."""

    path: str
    needed: list[str]  # the file has no value that could work
    optional: list[str]  # the file has an ordinary value, which may also be the app's default


def read_example(text: str) -> dict[str, str]:
    """Return the variables of a file, without quotes and comments. A name alone counts if it is in upper case."""
    values: dict[str, str] = {}
    for _, name, sign, quote, value, _ in read_entries(text.replace("\u200b", "")):
        is_variable = _NAME.fullmatch(name) and (sign == "=" or (name.isupper() and "_" in name))
        if is_variable and len(values) < VARIABLES_MAX:
            values[name] = value if quote else re.split(r"(?:^|\s)#", value)[0].strip().strip("“”‘’")
    return values


def example_paths(paths: Iterable[str]) -> list[str]:
    """Choose the first example file of each folder that may have one."""
    found: dict[str, str] = {}
    named = (path for path in paths if posixpath.basename(path) in FILES and not _NOT_THE_APP.search(path))
    for path in sorted(named, key=lambda path: (path.count("/"), FILES.index(posixpath.basename(path)), path)):
        if path.removeprefix("apps/").count("/") <= 1:
            found.setdefault(posixpath.dirname(path), path)
    return list(found.values())[:FILES_MAX]


def generate_signing_keys(inner: Project, draft: Draft) -> None:
    """Generate the keys that an app signs its own sessions with, because any random value will do."""
    file = inner.first(*FILES)
    names = [name for name in read_example(inner.text(file)) if _SIGNING_KEY.fullmatch(name)]
    if names := [name for name in names if name not in draft.pairs("env")]:
        draft.extend("generated_secrets", names, f"{inner.prefix}{file} lists a key for signing")


def generate_library_keys(inner: Project, draft: Draft, known: Collection[str]) -> None:
    """Generate the key without which a sign-in library refuses to run in production. Examples often leave it out."""
    for library, names in _LIBRARY_KEYS.items():
        if library in draft.dependencies:
            given = {*known, *draft.names("generated_secrets"), *draft.pairs("env")}
            given |= {name for file in _LOADED_FILES for name in read_example(inner.text(inner.first(file)))}
            if not given.intersection(names[1:]) and (names[0] in known or names[0] not in given):
                draft.extend("generated_secrets", [names[0]], f"{library} needs a key for signing")


def takes_variables(keys: Mapping[str, Any]) -> bool:
    """Return whether a manifest runs the project's code, and may have secrets."""
    return any(map(keys.get, ("command", "build", "dockerfile"))) and string(keys.get("untrusted")).lower() != "true"


def given_by(keys: Mapping[str, Any]) -> set[str]:
    """Name the variables that a manifest gives its app. `keys` are those of `parse_yaml`, then the stored settings."""
    names = {*table(keys.get("env")), string(keys.get("url_variable"))}
    names |= {key.removeprefix("env.") for key, value in keys.items() if key.startswith("env.") and value is not None}
    for key in ("secrets", "generated_secrets"):
        names |= {*map(string, items(keys.get(key))), *re.findall(r"\w+", string(keys.get(key)))}
    names |= {*re.findall(r"\b(\w+)=", string(keys.get("command")))}
    further = {**table(keys.get("server_variables"))}
    further |= {key.partition(".")[2]: value for key, value in keys.items() if key.startswith("server_variables.")}
    servers = {
        key: [*server.variables, *(name for name in further if string(further[name]).startswith(f"{key}."))]
        for key, server in SERVERS.items()
    }
    for key, variables in (("database", ("DATABASE_URL",)), ("bucket", BUCKET_VARIABLES), *servers.items()):
        if keys.get(key) and string(keys[key]).lower() not in ("false", "no", "off", "null", "~"):
            names.update(variables)
    return names


def find_lacking(texts: Mapping[str, str], given: Collection[str]) -> list[Lacking]:
    """Compare example files, by path, with the names of the variables that the app has."""
    seen, found = {*given}, []
    for path, text in texts.items():
        values = {name: value for name, value in read_example(text).items() if name not in seen}
        names = [name for name in values if not _SET_BY_NODE.fullmatch(name)]
        needed = [name for name in names if _is_needed(name, values[name])]
        seen.update(names)
        found += [Lacking(path, needed, [name for name in names if name not in needed])] * bool(names)
    return found


def _is_needed(name: str, value: str) -> bool:
    return not value.strip() or bool(_SECRET.search(name) or _PLACEHOLDER.search(value[:500]))


def lacking_warnings(lacking: list[Lacking], app: str) -> list[str]:
    return [
        f"{app} has no value for {named(each.needed)} of {each.path}; if it needs one, run "
        f"`freecloud secrets set {each.needed[0]} --app {app}`, or deploy with --env-file"
        for each in lacking
        if each.needed
    ]


def optional_notes(lacking: list[Lacking], app: str) -> list[str]:
    return [
        f"{app} does not get the values that {each.path} has for {named(each.optional)}; to set one, run "
        f"`freecloud apps set {app} env.{each.optional[0]}=VALUE`"
        for each in lacking
        if each.optional
    ]


def named(names: list[str]) -> str:
    return ", ".join(names[:NAMED_MAX]) + f" and {len(names) - NAMED_MAX} more" * (len(names) > NAMED_MAX)
