"""Converts between the text of an app.yaml and its flat form, in which `resources.memory` is one key with a text.

The flat form is that of `freecloud apps set`. Only `manifest_reader` validates the values.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping as Values
from dataclasses import replace

from mesh.errors import ManifestError, UsageError
from scheduler.manifest.app_kinds import command_of
from scheduler.manifest.manifest_fields import Section, items_of, nearest, pairs_of, text_of
from scheduler.manifest.manifest_reader import KEYS, TEXT_BYTES_MAX
from scheduler.manifest.servers import SERVERS
from scheduler.manifest.yaml_nodes import Mapping, Node, Scalar, ScalarKind, Sequence, read_tree
from scheduler.manifest.yaml_writer import flow_list, flow_mapping, quoted

SECTIONS = (
    "env", "resources", "health", "constraints", "rollout", "restart", "autoscale", "stop", "versions", "http",
    "ulimits", "server_variables",
)  # fmt: skip
"""The keys whose entries are settings of their own."""

LISTS = (
    "secrets", "generated_secrets", "domains", "packages", "cron", "uses", "publish", "extensions", "tmpfs", "cap_drop",
    "cap_add", "http.allow", "also_install", "networks", "shares_data_with",
)  # fmt: skip
MAPPINGS = (
    "database", "volumes", "dockerfile", "files", "secret_files", "mounts", "extra_hosts", "processes", "folders",
)  # fmt: skip
COMMANDS = ("command", "build", "release_command", "entrypoint", "health.command")
FLAGS = (
    "database", "exclusive", "untrusted", "spa", "public", "sticky", "rollout.rollback", "dockerfile", "read_only",
    "raise_versions", "init", "internal", "http.keep_path", *SERVERS,
)  # fmt: skip
FIXED = {"name": "deploy the app under the new name", "source": "change it in app.yaml, and deploy"}

_FLAG = re.compile(r"true|false|yes|no|on|off", re.IGNORECASE)
_BETWEEN_ITEMS = re.compile(r",(?!\s*[<>=!])")
"""A comma before an operator belongs to a version range."""


def flatten(text: str) -> dict[str, str]:
    """Return the keys that a manifest names, without `name` and `source`.

    Raises:
        ManifestError: The text does not have the structure of a manifest.
    """
    return flat_keys(read_tree(text))


def flat_keys(tree: Node) -> dict[str, str]:
    """Do the work of `flatten` for a manifest whose YAML has been read."""
    top, flat = Section(tree, "", KEYS), {}
    for key in (key for key in KEYS if top.has(key) and key not in FIXED):
        node = top.node_of(key)
        if key in SECTIONS:
            for name, value in pairs_of(node, key, TEXT_BYTES_MAX):
                flat[f"{key}.{name.text}"] = _text(value, f"{key}.{name.text}")
        else:
            flat[key] = _text(node, key) if key in COMMANDS or isinstance(node, Scalar) else as_yaml(node)
    return flat | _split_database(top)


def _text(node: Node, key: str) -> str:
    if key in LISTS and isinstance(node, Sequence):
        return as_yaml(node)
    return command_of(node, key, may_be_empty=True) if key in COMMANDS else text_of(node, key, bytes_max=TEXT_BYTES_MAX)


def _split_database(top: Section) -> dict[str, str]:
    """Make `database.extensions` part of the setting `extensions`, so that both spellings are one key."""
    database = top.node_of("database")
    if not top.has("database") or not isinstance(database, Mapping):
        return {}
    inner = [value for key, value in database.entries if key.text == "extensions"]
    if not inner:
        return {}
    lists = [*inner, *[top.node_of("extensions")] * top.has("extensions")]
    names = [as_yaml(item) for each in lists for item in items_of(each, "extensions", TEXT_BYTES_MAX)]
    rest = replace(database, entries=tuple(entry for entry in database.entries if entry[0].text != "extensions"))
    return {"database": as_yaml(rest), "extensions": flow_list(names)}


def unflatten(name: str, flat: Values[str, str]) -> str:
    """Write an app's manifest.

    Raises:
        UsageError: A list or a mapping is not valid YAML.
    """
    lines = [f"name: {quoted(name)}"]
    sections: dict[str, list[tuple[str, str]]] = {}
    for key, value in flat.items():
        section, dot, entry = key.partition(".")
        if dot:
            sections.setdefault(section, []).append((quoted(entry), _value(key, value)))
        else:
            lines.append(f"{key}: {_value(key, value)}")
    lines += [f"{section}: {flow_mapping(entries)}" for section, entries in sections.items()]
    return "\n".join(lines) + "\n"


def check_key(key: str, *, may_be_section: bool = False) -> None:
    """Raise UsageError unless a key has the form of a setting. The reader checks the part after the dot."""
    top, dot, entry = key.partition(".")
    if top not in KEYS:
        hint = f"for a variable, write env.{key}" if re.fullmatch(r"[A-Z][A-Z0-9_]*", key) else nearest(top, KEYS)
        hint = f"did you mean 'resources.{key}'?" if key in ("cpu", "memory", "disk") else hint
        raise UsageError(f"unknown setting {key[:200]!r}", hint=hint)
    if top in FIXED:
        raise UsageError(f"{top} cannot be changed without a deploy", hint=FIXED[top])
    if len(key) > 200:
        raise UsageError(f"invalid setting {key[:40]!r}…", why="a key has at most 200 characters")
    if top in SECTIONS and not entry and (dot or not may_be_section):
        raise UsageError(f"{top} is a section", hint=f"name one of its keys, as in {top}.KEY=VALUE")
    if top not in SECTIONS and dot:
        hint = "write `database={engine: NAME}`" if top == "database" else f"set {top} as a whole"
        hint = "write `database={engine: NAME, direct: true}`" if key == "database.direct" else hint
        hint = "write `database={engine: postgres, locale: NAME}`" if key == "database.locale" else hint
        if key == "database.scratch_databases":
            hint = "write `database={engine: postgres, scratch_databases: 10}`"
        hint = "write `extensions=NAME,NAME`" if key == "database.extensions" else hint
        raise UsageError(f"unknown setting {key!r}", hint=hint)


def _value(key: str, value: str) -> str:
    """Write a value as YAML. It is parsed first if it has a structure, so that it cannot add other keys."""
    if key in FLAGS and _FLAG.fullmatch(value):
        return value.lower()
    if key in (*LISTS, *MAPPINGS) and value.lstrip().startswith(("[", "{")):
        try:
            return as_yaml(read_tree(value))
        except ManifestError as error:
            raise UsageError(f"invalid value for {key}: {error.what}", why=error.why, hint=error.hint) from error
    if key in COMMANDS and (words := _word_list(value)) is not None:
        return flow_list(map(quoted, words))
    if key in LISTS and key != "cron":
        return flow_list(quoted(item.strip()) for item in _BETWEEN_ITEMS.split(value) if item.strip())
    return quoted(value)


def _word_list(value: str) -> list[str] | None:
    """Read a command that is a JSON list of strings. A shell's `[ -f x ]` is not one."""
    try:
        words = json.loads(value) if value.lstrip().startswith("[") else None
    except ValueError, RecursionError:
        return None
    return words if isinstance(words, list) and all(isinstance(word, str) for word in words) else None


def as_yaml(node: Node) -> str:
    """Write a value on one line."""
    match node:
        case Sequence():
            return flow_list(map(as_yaml, node.items))
        case Mapping():
            return flow_mapping((quoted(key.text), _entry(key, value)) for key, value in node.entries)
    return "null" if node.kind is ScalarKind.NULL else quoted(node.text)


def _entry(key: Scalar, value: Node) -> str:
    """Write the value of a mapping's entry. Quotes would turn these keys' flags into text."""
    if key.text in ("direct", "exclusive", "rollback") and isinstance(value, Scalar) and value.kind is ScalarKind.FLAG:
        return value.text
    return as_yaml(value)
