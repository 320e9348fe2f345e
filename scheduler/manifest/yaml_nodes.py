"""Parses YAML into a small tree whose nodes carry their line and column.

Only PyYAML's composer is used, so a tag never constructs an object. Features that a manifest does not need are rejected
with their name and position: anchors, aliases and merge keys (which enable the "billion laughs" attack), tags,
directives, multiple documents, deep nesting, and duplicate keys (invalid YAML that most parsers accept silently).

Source: YAML 1.1 as PyYAML implements it; positions are counted from 1, as editors do.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum

import yaml

from mesh.dataclass import dataclass
from mesh.errors import ManifestError

DEPTH_MAX = 8
"""A manifest needs three levels; more is a mistake or an attack on the parser's recursion."""

TOKENS_MAX = 4000
"""Enough for 900 variables. A manifest is read in the daemon's loop: by libyaml, and at most so much of it."""

_OPENING = (
    yaml.FlowMappingStartToken,
    yaml.FlowSequenceStartToken,
    yaml.BlockMappingStartToken,
    yaml.BlockSequenceStartToken,
)
_CLOSING = (yaml.FlowMappingEndToken, yaml.FlowSequenceEndToken, yaml.BlockEndToken)
_REFUSED: dict[type[yaml.Token], str] = {
    yaml.AnchorToken: "anchors (&name) are not allowed",
    yaml.AliasToken: "aliases (*name) are not allowed",
    yaml.TagToken: "tags (!name) are not allowed",
    yaml.DirectiveToken: "directives (%NAME) are not allowed",
}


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
    text = text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")  # so that positions match libyaml's
    if found := yaml.reader.Reader.NON_PRINTABLE.search(text):
        line, column = _position(text, found.start())
        raise ManifestError("control characters are not allowed", line=line, column=column)
    try:
        _refuse_what_is_not_needed(text)
        composed = yaml.compose(text, Loader=yaml.CSafeLoader)
    except yaml.MarkedYAMLError as error:
        raise _translated(error, text) from error
    if composed is None:
        raise ManifestError("the manifest is empty", line=1, column=1, hint="`name` and `command` are required")
    return _converted(composed)


def _refuse_what_is_not_needed(text: str) -> None:
    """One pass over the tokens, before anything recursive looks at the text."""
    depth = 0
    for count, token in enumerate(yaml.scan(text, Loader=yaml.CSafeLoader)):
        if count >= TOKENS_MAX:
            raise _at(token.start_mark, "the manifest is too complex", why=f"the limit is {TOKENS_MAX} YAML tokens")
        what = _REFUSED.get(type(token))
        if what is not None:
            raise _at(token.start_mark, what, hint="write the plain value instead")
        if isinstance(token, _OPENING):
            depth += 1
        elif isinstance(token, _CLOSING):
            depth -= 1
        if depth > DEPTH_MAX:
            raise _at(token.start_mark, f"the manifest is nested deeper than {DEPTH_MAX} levels")


def _converted(node: yaml.Node) -> Node:
    line, column = node.start_mark.line + 1, node.start_mark.column + 1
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


def _translated(error: yaml.MarkedYAMLError, text: str) -> ManifestError:
    """PyYAML's words are for people who know its grammar; some mistakes deserve plainer ones."""
    mark = error.problem_mark or error.context_mark
    problem = error.problem or "syntax error"
    if mark is not None and "nesting depth" in problem:  # libyaml looks far ahead, and met its own limit first
        _refuse_what_is_not_needed(text[: mark.index])
    if "tab character" in problem or (mark is not None and text[mark.index : mark.index + 1] == "\t"):
        return _at(mark, "YAML does not allow a tab here", hint="indent with spaces")
    if "but found another document" in problem:
        return _at(mark, "the file contains a second YAML document", hint="put each manifest in its own file")
    if mark is not None and (hint := _hint_for_pasted_text(text, mark.line)):
        return _at(mark, "invalid YAML", why=problem, hint=hint)
    if mark is not None and mark.index >= len(text):  # libyaml would point at a line that is not there
        line, column = _position(text, len(text))
        return ManifestError("invalid YAML", line=line, column=column, why=problem)
    return _at(mark, "invalid YAML", why=problem)


def _hint_for_pasted_text(text: str, line: int) -> str:
    """Name what a copy from a web page left on this line (counted from 0) or the one before it."""
    nearby = text.split("\n")[max(line - 1, 0) : line + 1]
    if any(each.startswith("```") for each in nearby):
        return "remove the Markdown code fence"
    if any("\N{NO-BREAK SPACE}" in each for each in nearby):
        return "replace the non-breaking space on this line or the previous one with a normal space"
    return ""


def _at(mark: yaml.Mark | None, what: str, *, why: str = "", hint: str = "") -> ManifestError:
    line, column = (1, 1) if mark is None else (mark.line + 1, mark.column + 1)
    return ManifestError(what, line=line, column=column, why=why, hint=hint)


def _position(text: str, offset: int) -> tuple[int, int]:
    before = text[:offset]
    return before.count("\n") + 1, offset - (before.rfind("\n") + 1) + 1
