"""Parse SQL/JSON path expressions, and print them as PostgreSQL does.

A path such as `strict $.a[*] ? (@.b == 1).c` is a starting value followed by accessor steps. Operators combine paths.

Source: PostgreSQL 15, section 9.16.2; `jsonpath_gram.y` and `jsonpath_scan.l`.
"""

from __future__ import annotations

import re
from decimal import Decimal
from functools import lru_cache
from json.encoder import encode_basestring
from typing import NoReturn

from mesh.dataclass import dataclass
from query import types
from query.context import interrupts
from query.context.settings import Settings
from query.errors import SqlError
from query.types import Value
from query.values.codecs import Codec
from query.values.json_form import Json, read, scalar
from query.values.numerics import parsed as parsed_number


@dataclass(frozen=True, slots=True)
class Node:
    """A node of a JSON path expression, with the accessor steps that follow it.

    `kind` is an operator, "$", "@", "last", "value" or "variable". For a step it is ".", ".*", "[", "[*]", "**", "?" or
    "method".
    """

    kind: str
    operands: tuple[Node, ...] = ()
    value: Json = None
    steps: tuple[Node, ...] = ()


@dataclass(frozen=True, slots=True)
class Path:
    strict: bool
    expression: Node


METHODS = ("abs", "size", "type", "floor", "double", "ceiling", "keyvalue", "datetime")
COMPARISONS = ("==", "!=", "<", "<=", ">", ">=", "starts with", "like_regex")
_BINDING = {"||": 0, "&&": 1, **dict.fromkeys(COMPARISONS, 2), "+": 3, "-": 3, "*": 4, "/": 4, "%": 4, "unary": 5}

_TOKEN = re.compile(
    r"""(?:[ \t\n\r\f]|/\*.*?\*/)*(?:
    (?P<string>"(?:[^"\\]|\\.)*")
    | (?P<variable>\$(?:"(?:[^"\\]|\\.)*"|[^\W\d]\w*))
    | (?P<number>(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][-+]?\d+)?(?!\w))
    | (?P<operator>\|\||&&|==|!=|<>|<=|>=|\*\*|[-+*/%<>!?@$.,()\[\]{}])
    | (?P<word>(?:[^\W]|\\.)+)
    | (?P<end>$))""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)


class _Parser:
    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0
        self.kind = self.token = ""
        self.next()

    def next(self) -> str:
        """Go on; the token that was there."""
        interrupts.check()
        token = self.token
        match = _TOKEN.match(self.text, self.at)
        if match is None:
            self.token = self.text[self.at : self.at + 1]
            self.wrong()
        self.kind = match.lastgroup or ""
        self.token = match[self.kind]
        self.at = match.end()
        return token

    def wrong(self) -> NoReturn:
        where = f'or near "{self.token}"' if self.token else "end"
        raise SqlError("42601", f"syntax error at {where} of jsonpath input")

    def take(self, token: str) -> bool:
        """Pass this token if it is the next one; words in any case."""
        if self.kind in ("operator", "word") and self.token.lower() == token:
            self.next()
            return True
        return False

    def expect(self, token: str) -> None:
        if not self.take(token):
            self.wrong()

    def path(self) -> Path:
        strict = self.take("strict")
        if not strict:
            self.take("lax")
        expression = self.disjunction()
        if self.kind != "end":
            self.wrong()
        return Path(strict, expression)

    def disjunction(self) -> Node:
        left = self.conjunction()
        while self.take("||"):
            left = Node("||", (self.predicate(left), self.predicate(self.conjunction())))
        return left

    def conjunction(self) -> Node:
        left = self.comparison()
        while self.take("&&"):
            left = Node("&&", (self.predicate(left), self.predicate(self.comparison())))
        return left

    def predicate(self, node: Node) -> Node:
        """One that says yes or no, or it stands at a wrong place."""
        if not is_predicate(node):
            self.wrong()
        return node

    def comparison(self) -> Node:
        if self.take("!"):
            if self.token != "(" and self.token.lower() != "exists":
                self.wrong()
            return Node("!", (self.predicate(self.comparison()),))
        left = self.sum()
        if self.kind == "operator" and self.token in ("==", "!=", "<>", "<", "<=", ">", ">="):
            operator = self.next()
            return Node("!=" if operator == "<>" else operator, (left, self.sum()))
        if self.take("starts"):
            self.expect("with")
            if self.kind not in ("string", "variable"):
                self.wrong()
            return Node("starts with", (left, self.primary()))
        if self.take("like_regex"):
            return self.regular_expression(left)
        return left

    def regular_expression(self, left: Node) -> Node:
        pattern = self.string()
        flags = self.string() if self.take("flag") else ""
        for letter in flags:
            if letter not in "ismxq":
                detail = f'Unrecognized flag character "{letter}" in LIKE_REGEX predicate.'
                raise SqlError("42601", "invalid input syntax for type jsonpath", detail=detail)
        return Node("like_regex", (left,), [pattern, flags])

    def string(self) -> str:
        if self.kind != "string":
            self.wrong()
        return str(read(self.next()))

    def sum(self) -> Node:
        left = self.product()
        while self.kind == "operator" and self.token in ("+", "-"):
            left = Node(self.next(), (left, self.product()))
        return left

    def product(self) -> Node:
        left = self.unary()
        while self.kind == "operator" and self.token in ("*", "/", "%"):
            left = Node(self.next(), (left, self.unary()))
        return left

    def unary(self) -> Node:
        if self.kind == "operator" and self.token in ("+", "-"):
            sign, operand = self.next(), self.unary()
            if isinstance(operand.value, Decimal) and not operand.steps:
                return Node("value", value=-operand.value) if sign == "-" else operand
            return Node("unary " + sign, (operand,))
        return self.with_steps(self.primary())

    def primary(self) -> Node:
        kind, token = self.kind, self.token
        if kind == "operator" and token == "(":
            return self.group()
        if kind not in ("string", "variable", "number", "word") and token not in ("$", "@"):
            self.wrong()
        self.next()
        if kind == "string":
            return Node("value", value=read(token))
        if kind == "variable":
            return Node("variable", value=read(token[1:]) if token[1] == '"' else token[1:])
        if kind == "number":
            return Node("value", value=parsed_number(token.rstrip(".")))
        if token in ("$", "@"):
            return Node(token)
        if token in ("true", "false", "null"):
            return Node("value", value={"true": True, "false": False, "null": None}[token])
        if token.lower() == "last":
            return Node("last")
        if token.lower() == "exists":
            self.expect("(")
            inner = self.sum()
            self.expect(")")
            return Node("exists", (inner,))
        if self.kind != "end":
            self.token = token
        return self.wrong()

    def group(self) -> Node:
        self.next()
        inner = self.disjunction()
        self.expect(")")
        if is_predicate(inner) and self.take("is"):
            self.expect("unknown")
            return Node("is unknown", (inner,))
        return inner

    def with_steps(self, start: Node) -> Node:
        steps: list[Node] = []
        while self.kind == "operator" and self.token in (".", "[", "?"):
            opening = self.next()
            if opening == "[":
                steps.append(self.subscripts())
            elif opening == "?":
                self.expect("(")
                steps.append(Node("?", (self.predicate(self.disjunction()),)))
                self.expect(")")
            else:
                steps.append(self.member())
        if not steps:
            return start
        return Node(start.kind, start.operands, start.value, (*start.steps, *steps))

    def member(self) -> Node:
        if self.take("*"):
            return Node(".*")
        if self.take("**"):
            return self.levels()
        if self.kind not in ("string", "word", "variable"):
            self.wrong()
        word = self.next()
        if word[0] == '"':
            return Node(".", value=read(word))
        if self.kind == "operator" and self.token == "(" and word.lower() in METHODS:
            self.next()
            template = self.string() if word.lower() == "datetime" and self.kind == "string" else None
            self.expect(")")
            return Node("method", (), [word.lower(), template])
        return Node(".", value=word)

    def levels(self) -> Node:
        """How deep `.**` goes: {2}, {1 to 3}, {2 to last}."""
        if not self.take("{"):
            return Node("**", (), [0, -1])
        first = self.level()
        last = self.level() if self.take("to") else first
        self.expect("}")
        return Node("**", (), [first, last])

    def level(self) -> int:
        if self.take("last"):
            return -1
        if self.kind != "number" or not self.token.isdigit():
            self.wrong()
        return int(self.next())

    def subscripts(self) -> Node:
        if self.take("*"):
            self.expect("]")
            return Node("[*]")
        ranges: list[Node] = []
        while True:
            first = self.sum()
            ranges.append(Node("to", (first, self.sum()) if self.take("to") else (first,)))
            if not self.take(","):
                break
        self.expect("]")
        return Node("[", tuple(ranges))


def is_predicate(node: Node) -> bool:
    return not node.steps and node.kind in (*COMPARISONS, "&&", "||", "!", "exists", "is unknown")


@lru_cache(maxsize=128)
def parse(text: str) -> Path:
    """The tree of a path; 42601 for what is none."""
    if not text.strip():
        raise SqlError("22P02", f'invalid input syntax for type jsonpath: "{text}"')
    return _Parser(text).path()


def write(path: Path) -> str:
    return ("strict " if path.strict else "") + _written(path.expression, brackets=True)


def _binding(node: Node) -> int:
    return _BINDING.get(node.kind.split(" ")[0] if node.kind.startswith("unary") else node.kind, 6)


def _written(node: Node, *, brackets: bool = False) -> str:
    text = _head(node)
    if (_binding(node) < 6 and brackets) or (node.steps and not _can_go_on(node)):
        text = f"({text})"
    return text + "".join(map(_step, node.steps))


def _can_go_on(node: Node) -> bool:
    """Whether steps may follow without brackets."""
    if node.kind == "value":
        return not isinstance(node.value, Decimal)
    return node.kind in ("$", "@", "last", "variable", "exists")


def _head(node: Node) -> str:
    operands = node.operands
    match node.kind:
        case "$" | "@" | "last":
            return node.kind
        case "value":
            assert not isinstance(node.value, dict | list), "paths have scalars only"
            return scalar(node.value)
        case "variable":
            return "$" + encode_basestring(str(node.value))
        case "!":
            return f"!({_written(operands[0])})"
        case "exists":
            return f"exists ({_written(operands[0])})"
        case "is unknown":
            return f"({_written(operands[0])}) is unknown"
        case "like_regex":
            assert isinstance(node.value, list), "a pattern and its flags"
            flags = "".join(letter for letter in "isxmq" if letter in str(node.value[1]))
            flags = f" flag {encode_basestring(flags)}" if flags else ""
            left = _written(operands[0], brackets=_binding(operands[0]) <= _binding(node))
            return f"{left} like_regex {encode_basestring(str(node.value[0]))}{flags}"
    sides = [_written(side, brackets=_binding(side) <= _binding(node)) for side in operands]
    return node.kind[-1] + sides[0] if len(sides) == 1 else f"{sides[0]} {node.kind} {sides[1]}"


def _step(step: Node) -> str:
    interrupts.check()
    match step.kind:
        case ".":
            return "." + encode_basestring(str(step.value))
        case ".*" | "[*]":
            return step.kind
        case "?":
            return f"?({_written(step.operands[0])})"
        case "[":
            ranges = (" to ".join(_written(bound) for bound in bounds.operands) for bounds in step.operands)
            return f"[{','.join(ranges)}]"
    assert isinstance(step.value, list), "a method and its argument, or two levels"
    if step.kind == "method":
        name, template = step.value
        return f".{name}({encode_basestring(str(template)) if template is not None else ''})"
    first, last = ("last" if level == -1 else str(level) for level in step.value)
    if step.value == [0, -1]:
        return ".**"
    return f".**{{{first}}}" if first == last else f".**{{{first} to {last}}}"


def _read(text: str, _typmod: int, _settings: Settings) -> str:
    return write(parse(text))


def _text(value: Value, _typmod: int, _settings: Settings) -> str:
    return str(value)


CODECS = {
    types.JSONPATH: Codec(
        _read,
        _text,
        lambda payload, _typmod: write(parse(payload[1:].decode())),
        lambda value, _typmod: b"\x01" + str(value).encode(),
    )
}
