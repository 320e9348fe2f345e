"""Parses YAML into a small tree whose nodes carry their line and column.

Features that a manifest does not need are rejected with their name and position: anchors, aliases and merge keys (which
enable the "billion laughs" attack), tags, directives, multiple documents, deep nesting, and duplicate keys (invalid
YAML that most parsers accept silently).
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum

import yaml

from mesh.dataclass import dataclass
from mesh.errors import ManifestError
from scheduler.manifest.yaml_reader import YamlMistake, position_of, read_documents

DEPTH_MAX = 8
"""A manifest needs three levels; more is a mistake or an attack on the parser's recursion."""

NODES_MAX = 2048
"""Enough for 900 variables. A manifest is read in the daemon's loop: by libyaml, and at most so much of it."""


class ScalarKind(Enum):
    """The type that YAML infers for an unquoted scalar. A quoted scalar is always TEXT."""

    TEXT = "text"
    INTEGER = "an integer"
    NUMBER = "a number"
    FLAG = "true or false"
    NULL = "nothing"


_KINDS = {
    "tag:yaml.org,2002:int": ScalarKind.INTEGER,
    "tag:yaml.org,2002:float": ScalarKind.NUMBER,
    "tag:yaml.org,2002:bool": ScalarKind.FLAG,
    "tag:yaml.org,2002:null": ScalarKind.NULL,
}


@dataclass(frozen=True, slots=True)
class Scalar:
    """A YAML scalar with its original text."""

    text: str
    kind: ScalarKind
    line: int
    column: int


@dataclass(frozen=True, slots=True)
class Sequence:
    items: tuple[Node, ...]
    line: int
    column: int


@dataclass(frozen=True, slots=True)
class Mapping:
    """A YAML mapping with unique keys, in source order."""

    entries: tuple[tuple[Scalar, Node], ...]
    line: int
    column: int


Node = Scalar | Sequence | Mapping


def mistake(node: Node, what: str, *, why: str = "", hint: str = "") -> ManifestError:
    """The error that stands at this node."""
    return ManifestError(what, line=node.line, column=node.column, why=why, hint=hint)


def describe(node: Node) -> str:
    """What a node is, in words for an error."""
    match node:
        case Mapping():
            return "a mapping"
        case Sequence():
            return "a list"
        case Scalar():
            return "an empty value" if node.kind is ScalarKind.NULL else repr(node.text)


def read_tree(text: str) -> Node:
    """The tree of the one document in this text.

    Raises:
        ManifestError: It is no YAML, or uses what is refused; the error says where.
    """
    try:
        documents = read_documents(text, DEPTH_MAX, _Restrictions().check)
    except YamlMistake as error:
        raise ManifestError(error.what, line=error.line, column=error.column, why=error.why, hint=error.hint) from error
    if not documents:
        raise ManifestError("the manifest is empty", line=1, column=1, hint="`name` and `command` are required")
    return _converted(documents[0])


class _Restrictions:
    """Refuses the features of YAML that a manifest does not need."""

    def __init__(self) -> None:
        self._nodes = 0

    def check(self, event: yaml.Event) -> None:
        position, plain = position_of(event.start_mark), "write the plain value instead"
        match event:
            case yaml.DocumentStartEvent() if self._nodes:
                hint = "put each manifest in its own file"
                raise YamlMistake("the file contains a second YAML document", position, hint=hint)
            case yaml.DocumentStartEvent() if event.version or event.tags:
                raise YamlMistake("directives (%NAME) are not allowed", position, hint=plain)
            case yaml.AliasEvent():
                raise YamlMistake("aliases (*name) are not allowed", position, hint=plain)
            case yaml.ScalarEvent() | yaml.CollectionStartEvent():
                if event.anchor is not None:
                    raise YamlMistake("anchors (&name) are not allowed", position, hint=plain)
                if event.tag is not None:
                    raise YamlMistake("tags (!name) are not allowed", position, hint=plain)
                self._nodes += 1
                if self._nodes > NODES_MAX:
                    why = f"the limit is {NODES_MAX} keys and values"
                    raise YamlMistake("the manifest is too complex", position, why=why)


def _converted(node: yaml.Node) -> Node:
    line, column = position_of(node.start_mark)
    match node:
        case yaml.ScalarNode():
            return Scalar(node.value, _KINDS.get(node.tag, ScalarKind.TEXT), line, column)
        case yaml.SequenceNode():
            return Sequence(tuple(_converted(item) for item in node.value), line, column)
        case yaml.MappingNode():
            return Mapping(tuple(_entries(node)), line, column)
    raise AssertionError(f"PyYAML composed a {type(node).__name__}")


def _entries(node: yaml.MappingNode) -> Iterator[tuple[Scalar, Node]]:
    seen: dict[str, int] = {}
    for raw_key, raw_value in node.value:
        key = _converted(raw_key)
        if not isinstance(key, Scalar) or key.kind is ScalarKind.NULL:
            raise mistake(key, "a key must be a string")
        if key.text in seen:
            raise mistake(key, f"duplicate key {key.text!r}", why=f"first defined on line {seen[key.text]}")
        seen[key.text] = key.line
        yield key, _converted(raw_value)
