"""Tokenize SQL text by PostgreSQL's lexical rules.

All patterns are possessive, so no input causes backtracking.

Source: PostgreSQL 15, section 4.1; `scan.l`, from which the patterns take their names.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum

from mesh.dataclass import dataclass
from query.context import interrupts
from query.errors import SqlError
from query.parse.escapes import with_escapes, with_letters

IDENTIFIER_BYTES_MAX = 63

MAY_END_IN_A_SIGN = frozenset("~!@#%^&|`?")
"""An operator of several characters ends in + or - only if it has one of these: `a=-1` is two of them."""


class Kind(Enum):
    WORD = "word"  # a keyword or a name, in lower case
    NAME = "name"  # a quoted one: never a keyword
    STRING = "string"
    INTEGER = "integer"
    DECIMAL = "decimal"
    BITS = "bits"  # b'…' or x'…', its digits with the letter before them
    PARAMETER = "parameter"
    OPERATOR = "operator"
    MARK = "mark"  # ( ) [ ] , ; . : :: := ..
    END = "end"


@dataclass(frozen=True, slots=True)
class Token:
    kind: Kind
    text: str
    at: int  # the first character, from 0
    end: int  # behind the last one


_SPACE = re.compile(r"(?:[ \t\n\r\f]++|--[^\n\r]*+)*+")
_COMMENT_MARK = re.compile(r"/\*|\*/")
_TOKEN = re.compile(
    r"""
      (?P<quote>    (?: [eEbBxXnN] | [uU]& )? ' )
    | (?P<name>     (?: [uU]& )? " )
    | (?P<word>     [A-Za-z_\x80-\U0010ffff] [A-Za-z_\x80-\U0010ffff0-9$]*+ )
    | (?P<number>   (?: [0-9]++ (?: \.(?!\.) [0-9]*+ )? | \. [0-9]++ ) (?: [eE] [+-]? [0-9]++ )? )
    | (?P<mark>     :: | := | \.\. | [()\[\],;.:] )
    | (?P<operator> (?: (?! -- | /\* ) [-~!@\#^&|`?+*/%<>=] )++ )
    | (?P<dollar>   \$ (?: [A-Za-z_\x80-\U0010ffff] [A-Za-z_\x80-\U0010ffff0-9]*+ )? \$ )
    | \$ (?P<parameter> [0-9]++ )
    """,
    re.VERBOSE,
)
_JUNK = re.compile(r"[eE][+-]|[A-Za-z_\x80-\U0010ffff]")
_QUOTED = re.compile(r"((?:[^']++|'')*+)'")
_ESCAPED = re.compile(r"((?:[^'\\]++|''|\\.)*+)'", re.DOTALL)
_IDENTIFIER = re.compile(r'((?:[^"]++|"")*+)"')
_CONTINUE = re.compile(r"(?:[ \t\f]++|--[^\n\r]*+)*+[\n\r](?:[ \t\n\r\f]++|--[^\n\r]*+[\n\r])*+'")
"""A string goes on with the next one if there is a new line between them."""
_LONG = re.compile(r'"[^"]{16,}+"|[\w$]{16,}+')
"""What may be too long for a name; a letter has four bytes at most."""


def tokens_of(text: str) -> list[Token]:
    """All tokens of a script, the last one being its end.

    Raises:
        SqlError: 42601, such as for a string without an end.
    """
    return list(each_token(text))


def each_token(text: str) -> Iterator[Token]:
    """The same one by one: all of them take a hundred times the text's memory."""
    at = _begin(text, 0)
    while at < len(text):
        interrupts.check()
        token = _token(text, at)
        yield token
        at = _begin(text, token.end)
    yield Token(Kind.END, "", len(text), len(text))


def _begin(text: str, at: int) -> int:
    """Where the next token begins: behind blanks and comments."""
    while True:
        interrupts.check()
        found = _SPACE.match(text, at)
        at = found.end() if found is not None else at
        if not text.startswith("/*", at):
            return at
        at = _behind_comment(text, at)


def _behind_comment(text: str, at: int) -> int:
    depth, end = 1, at + 2
    while depth:
        interrupts.check()
        found = _COMMENT_MARK.search(text, end)
        if found is None:
            raise _unterminated("/* comment", text, at)
        depth += 1 if found[0] == "/*" else -1
        end = found.end()
    return end


def _token(text: str, at: int) -> Token:
    found = _TOKEN.match(text, at)
    if found is None:
        raise SqlError("42601", f'syntax error at or near "{text[at]}"', position=at + 1)
    raw, end = found[0], found.end()
    match found.lastgroup:
        case "word":
            return Token(Kind.WORD, _short(raw.lower() if raw.isascii() else _folded(raw)), at, end)
        case "mark":
            return Token(Kind.MARK, raw, at, end)
        case "operator":
            return _operator(raw, at)
        case "number":
            _refuse_junk("numeric literal", text, at, end)
            return Token(Kind.INTEGER if raw.isdigit() else Kind.DECIMAL, raw, at, end)
        case "parameter":
            _refuse_junk("parameter", text, at, end)
            return Token(Kind.PARAMETER, found["parameter"], at, end)
        case "dollar":
            if (close := text.find(raw, end)) < 0:
                raise _unterminated("dollar-quoted string", text, at)
            return Token(Kind.STRING, text[end:close], at, close + len(raw))
        case "name":
            return _name(text, at, end)
        case _:
            return _string(text, at, end)


def _operator(raw: str, at: int) -> Token:
    while len(raw) > 1 and raw[-1] in "+-" and MAY_END_IN_A_SIGN.isdisjoint(raw):
        raw = raw[:-1]
    return Token(Kind.OPERATOR, "<>" if raw == "!=" else raw, at, at + len(raw))


def _name(text: str, at: int, begin: int) -> Token:
    found = _IDENTIFIER.match(text, begin)
    if found is None:
        raise _unterminated("quoted identifier", text, at)
    name, end = found[1].replace('""', '"'), found.end()
    if text[at] in "uU":
        name, end = with_letters(name, text, end)
    if not name:
        raise SqlError("42601", 'zero-length delimited identifier at or near """"', position=at + 1)
    return Token(Kind.NAME, _short(name), at, end)


def _string(text: str, at: int, begin: int) -> Token:
    """A string, with those that go on with it on later lines."""
    letter = text[at].lower()
    pattern = _ESCAPED if letter == "e" else _QUOTED
    parts: list[str] = []
    going_on: re.Match[str] | None
    while True:
        interrupts.check()
        found = pattern.match(text, begin)
        if found is None:
            raise _unterminated(
                {"b": "bit string literal", "x": "hexadecimal string literal"}.get(letter, "quoted string"), text, at
            )
        parts.append(found[1])
        end = found.end()
        if (going_on := _CONTINUE.match(text, end)) is None:
            break
        begin = going_on.end()
    value = "".join(parts)
    if letter in "bx":
        return Token(Kind.BITS, letter + value, at, end)
    if letter == "e":
        value = with_escapes(value)
    else:
        value = value.replace("''", "'")
    if letter == "u":
        value, end = with_letters(value, text, end)
    return Token(Kind.STRING, value, at, end)


def _refuse_junk(what: str, text: str, at: int, end: int) -> None:
    if (junk := _JUNK.match(text, end)) is not None:
        raise SqlError("42601", f'trailing junk after {what} at or near "{text[at : junk.end()]}"', position=at + 1)


def _folded(raw: str) -> str:
    """Letters beyond ASCII stay as they are, as in a database with the C locale."""
    return "".join(letter.lower() if letter.isascii() else letter for letter in raw)


def _short(name: str) -> str:
    if len(name) <= IDENTIFIER_BYTES_MAX // 4:
        return name
    return name.encode()[:IDENTIFIER_BYTES_MAX].decode(errors="ignore")


def in_standard_form(script: str) -> tuple[str, list[tuple[int, str]]]:
    """What a script means where a backslash is an escape in each string: the same without, and as long.

    Returns:
        Also where the strings are that had one, and what followed the first.
    """
    parts, told = [], []
    at, kept = _begin(script, 0), 0
    while at < len(script):
        interrupts.check()
        if script.startswith(("U&'", "u&'"), at):
            raise SqlError("0A000", "unsafe use of string constant with Unicode escapes", position=at + 1)
        found = _ESCAPED.match(script, at + 1) if script[at] == "'" else None
        end = _token(script, at).end if found is None else found.end()
        if found is not None and "\\" in found[1]:
            value = with_escapes(found[1]).replace("'", "''")
            parts += [script[kept:at], f"'{value}'".ljust(end - at)]
            told.append((at, found[1].partition("\\")[2][0]))
            kept = end
        at = _begin(script, end)
    return "".join((*parts, script[kept:])), told


def cut_names(text: str) -> list[tuple[str, str]]:
    """The names in a statement that are longer than names can be, each with what is left of it."""
    if not any(len(found[0].encode()) > IDENTIFIER_BYTES_MAX for found in _LONG.finditer(text)):
        return []
    found = []
    for token in each_token(text):
        raw = text[token.at : token.end]
        if token.kind is Kind.WORD or (token.kind is Kind.NAME and raw.startswith('"')):
            name = raw[1:-1].replace('""', '"') if raw.startswith('"') else _folded(raw)
            if len(name.encode()) > IDENTIFIER_BYTES_MAX:
                found.append((name, token.text))
    return found


def _unterminated(what: str, text: str, at: int) -> SqlError:
    return SqlError("42601", f'unterminated {what} at or near "{text[at:]}"', position=at + 1)
