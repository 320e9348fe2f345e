"""Reads the values of `.env` and of the files of `env_file` as Docker Compose does. Messages never quote a value.

`deploy --env-file` follows the dotenv libraries instead. Compose also expands `$NAME`, reads the user's environment,
and accepts `NAME: value`, a name without a value, and dots in names.

Source: the package `dotenv` of compose-go.
"""

from __future__ import annotations

import re

from daemon.apps.compose.interpolation import Interpolator
from daemon.apps.compose.nodes import Lookup, Node, joined
from daemon.apps.compose.problems import Place, refusal
from daemon.base.dotenv import Entry, read_entries
from mesh.text_files import STRAY_BYTE

_ESCAPE = re.compile(r'\\([abfnrtv$"\\]|0[0-3][0-7]{2})')
_ESCAPES = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)) | {"$": "$$"}


def parse_dotenv(text: str, file: str, lookup: Lookup, interpolator: Interpolator) -> dict[str, Node]:
    """Return the variables of a file. In its values, `lookup` takes priority over earlier lines."""
    values: dict[str, Node] = {}

    def known(name: str) -> str | None:
        value = lookup(name)
        return values[name].text() if value is None and name in values else value

    for entry in read_entries(text):
        name = entry.name
        node = Node(None, Place(file, entry.line), joined("", name))
        if entry.mistake:
            raise node.refusal(*entry.mistake)
        if entry.sign:
            if "\0" in (value := _value(entry)):
                raise node.refusal("the value contains a NUL character")
            value = _repaired(value, node, interpolator)
            values[name] = interpolator.scalar(node.made(value), None if entry.quote == "'" else known, is_secret=True)
        elif (inherited := lookup(name)) is not None:
            values[name] = interpolator.scalar(node.made(inherited), None)
    return values


def parse_raw(text: str, file: str, lookup: Lookup, interpolator: Interpolator) -> dict[str, Node]:
    """Return the variables of a file with `format: raw`, in which quotes and dollar signs have no meaning."""
    values = {}
    for number, line in enumerate(text.split("\n"), 1):
        name, equals, rest = line.lstrip().partition("=")
        if (name or equals) and not name.startswith("#"):
            if not re.fullmatch(r"\S+", name) or "\0" in line:
                raise refusal(Place(file, number), "", "expected NAME=VALUE")
            if (value := rest if equals else lookup(name)) is not None:
                node = Node(None, Place(file, number), joined("", name))
                values[name] = interpolator.scalar(node.made(_repaired(value, node, interpolator)), None)
    return values


def _repaired(value: str, node: Node, interpolator: Interpolator) -> str:
    """Replace each byte that is not UTF-8. A container gets the same text from Docker."""
    if STRAY_BYTE.search(value):
        what = f"{node.key} has bytes that are not UTF-8, which become U+FFFD as in Docker; save the file as UTF-8"
        interpolator.report.note(node.place, what)
    return STRAY_BYTE.sub("\ufffd", value)


def _value(entry: Entry) -> str:
    """Return a value before its variables are replaced."""
    if entry.quote == '"':
        return _ESCAPE.sub(lambda each: _ESCAPES.get(each[1]) or chr(int(each[1], 8)), entry.value)
    return entry.value if entry.quote else entry.value.lstrip().partition(" #")[0].rstrip()
