"""Bind COLLATE clauses.

All supported collations sort identically, but "C", "POSIX" and "ucs_basic" treat only ASCII characters as letters.

Source: PostgreSQL 15, `parse_collate.c`, for explicit collations only.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from string import ascii_lowercase, ascii_uppercase

from query.bind.char_padding import misses_blanks, padded
from query.bind.context import Context
from query.bind.folding import folded
from query.bound.bound import Apply, Bound, Constant
from query.errors import unsupported
from query.parse import tree
from query.resolution.types import type_of
from query.types import BPCHAR, NAME, TEXT, UNKNOWN, VARCHAR

OF_ASCII = ("C", "POSIX", "ucs_basic")
OF_UNICODE = ("default", "C.UTF-8")
COLLATABLE = (TEXT, VARCHAR, BPCHAR, NAME, UNKNOWN)

CASES = {"lower": (ascii_uppercase, ascii_lowercase), "upper": (ascii_lowercase, ascii_uppercase)}
LIKES = {f"{type_}ic{like}": f"text{like}" for type_ in ("text", "name") for like in ("like", "nlike")}

CLASSES = r"\\[dDsSwWmMyY]|\[:|\(\?[a-z]"
"""What a regular expression asks the collation by: a class of characters, the edge of a word, or an option."""


def note_collation(written: tree.Expression, value: Bound, context: Context) -> None:
    """A text has the collation that is said of it, or of a text that it is made of."""
    if isinstance(written, tree.Collate):
        if written.name[-1] not in (*OF_ASCII, *OF_UNICODE):
            raise unsupported(f'collation "{written.name[-1]}"', position=written.at + 1)
        has_it = written.name[-1] in OF_ASCII
    else:
        has_it = is_of_ascii(written, context)
    if has_it and (type_of(value.type).element or value.type) in COLLATABLE:
        context.of_ascii[id(written)] = written


def is_of_ascii(written: tree.Expression | None, context: Context) -> bool:
    """Whether one of its operands, which are bound, has such a collation."""
    return bool(context.of_ascii) and any(id(each) in context.of_ascii for each in _operands(written))


def _operands(written: tree.Expression | None) -> Sequence[object]:
    match written:
        case tree.Call():
            return written.arguments
        case tree.Operation() | tree.Quantified():
            return written.left, written.right
        case tree.Array(items=tuple(items)) | tree.Cast(operand=tree.Array(items=tuple(items))):
            return items
        case tree.Cast() | tree.Subscript():
            return (written.operand,)
        case tree.Case():
            return (*(then for _, then in written.branches), written.default)
    return ()


def collated(call: Apply, written: tree.Expression | None, context: Context) -> Apply:
    """What a call comes to in the collation of its arguments."""
    if not is_of_ascii(written, context):
        return call
    if call.function in CASES:
        return _in_case(call.function, call.arguments[0])
    if call.function in LIKES:
        text, pattern = call.arguments
        both = (padded(text) if misses_blanks(call) else text, pattern)
        arguments = tuple(folded(_in_case("lower", each), context) for each in both)
        return replace(call, function=LIKES[call.function], arguments=arguments)
    check_collated(call.function, call.arguments, written, context)
    return call


def _in_case(case: str, text: Bound) -> Apply:
    return Apply(TEXT, "translate", (text, *(Constant(TEXT, letters) for letters in CASES[case])))


def check_collated(name: str, arguments: Sequence[Bound], written: tree.Expression | None, context: Context) -> None:
    """Raises 0A000 for a function that might take other characters for letters than its collation does."""
    if not is_of_ascii(written, context):
        return
    if name == "initcap":
        raise unsupported('initcap in the collation "C"')
    if "regex" in name or name == "substring(text,text,text)":
        flags = [each for each in arguments[3 if "replace" in name else 2 :] if each.type == TEXT]
        if "icregex" in name or _may_have(CLASSES, arguments[1]) or any(_may_have("i", each) for each in flags):
            raise unsupported('a case-insensitive regular expression or a character class in the collation "C"')


def _may_have(what: str, text: Bound) -> bool:
    return not isinstance(text, Constant) or re.search(what, str(text.value or "")) is not None
