"""Writes a tree of manifest keys as the text of an app.yaml, and remembers the origin of each line."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from daemon.apps.compose.environment import PLAIN_VARIABLES
from daemon.apps.compose.nodes import Node
from scheduler.manifest.masking import HIDDEN, is_secret_name, masked_text
from scheduler.manifest.yaml_writer import flow_list, quoted

COMMANDS = ("command", "entrypoint", "release_command")

Line = tuple[str, Node]
Path = tuple[str, ...]

_PLAIN = re.compile(r"(?:[A-Za-z/_][\w./@+=:-]*(?<!:)|[0-9][0-9.]*(?:m?s|[KMG]i)|0|[1-9][0-9]*)", re.ASCII)
_TYPED = re.compile(r"true|false|yes|no|on|off|null", re.IGNORECASE)
_FLOW_WIDTH = 80
_PASSWORDS_MAX = 500  # with more, searching would be slow, and every command is hidden


def manifest_lines(entries: Mapping[str, Node]) -> list[Line]:
    return list(_mapping(entries, (), lambda node, _: node.text()))


def passwords_in(secrets: Iterable[tuple[str, str]]) -> list[str]:
    """Return the values of the variables whose names suggest a password, longest first."""
    values = {value.strip() for name, value in secrets if is_secret_name(name)}
    passwords = (value for value in values if len(value) >= 4 and not _TYPED.fullmatch(value))
    return sorted(passwords, key=lambda value: (-len(value), value))


def shown_text(entries: Mapping[str, Node], passwords: Sequence[str]) -> str:
    """Write a manifest for display.

    The values of `env` are hidden. Commands and build arguments show the names of variables in place of their values,
    and hide the `passwords`.
    """

    def shown(node: Node, path: Path) -> str:
        if path[0] == "env":
            return node.text() if path[-1] in PLAIN_VARIABLES else HIDDEN
        if not may_hold_secret(path):
            return node.text()
        if len(passwords) > _PASSWORDS_MAX or ("args" in path and is_secret_name(path[-1]) and node.masked is None):
            return HIDDEN
        text = node.shown
        for password in passwords:
            text = text.replace(password, HIDDEN)
        return masked_text(text)

    return text_of(list(_mapping(entries, (), shown)))


def may_hold_secret(path: Path) -> bool:
    return path[-1] in COMMANDS or path[:2] in (("dockerfile", "args"), ("dockerfile", "text"))


def text_of(lines: list[Line]) -> str:
    return "".join(f"{line}\n" for line, _ in lines)


def _mapping(entries: Mapping[str, Node], path: Path, text: Callable[[Node, Path], str]) -> Iterator[Line]:
    for name, node in entries.items():
        yield from _entry(f"{_scalar(name)}:", node, (*path, name), text)


def _entry(head: str, node: Node, path: Path, text: Callable[[Node, Path], str]) -> Iterator[Line]:
    value = node.value
    if isinstance(value, str):
        is_flag = node.is_plain or (node.masked is not None and path[0] != "env" and not may_hold_secret(path))
        yield f"{head} {_scalar(text(node, path), is_flag=is_flag)}", node
    elif not value:
        yield f"{head} {json.dumps(value)}", node
    elif isinstance(value, list) and (flow := _flow(value, path, text)):
        yield f"{head} {flow}", node
    else:
        yield head, node
        if isinstance(value, dict):
            lines = list(_mapping(value, path, text))
        else:
            lines = [line for item in value for line in _entry("-", item, path, text)]
        yield from ((f"  {line}", origin) for line, origin in lines)


def _flow(items: list[Node], path: Path, text: Callable[[Node, Path], str]) -> str:
    """Write a short list of scalars on one line; return "" for any other list."""
    if not all(isinstance(item.value, str) for item in items):
        return ""
    flow = flow_list(_scalar(text(item, path), is_in_flow=True) for item in items)
    return flow if len(flow) <= _FLOW_WIDTH else ""


def _scalar(text: str, *, is_flag: bool = False, is_in_flow: bool = False) -> str:
    is_typed = bool(_TYPED.fullmatch(text)) and not (is_flag and text.lower() != "null")
    if _PLAIN.fullmatch(text) and not is_typed and not (is_in_flow and ":" in text):
        return text
    return quoted(text)
