"""Functions that inspect JSON values: members, elements, keys, paths and types.

Results from json preserve the original text, including whitespace; results from jsonb are normalized. Differences
between the errors of the two types match PostgreSQL.

Source: PostgreSQL 15, section 9.16.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from functools import lru_cache
from json import JSONDecoder

from query.context import interrupts
from query.errors import SqlError
from query.functions.library import Library, Rows, Scalar
from query.types import Value
from query.values.array_form import unpack
from query.values.json_form import Json, decode_string, parsed, value_end, write

LIBRARY = Library()

_SPACES = re.compile(r"[ \t\n\r]*")
_INDEX = re.compile(r"[ \t\n\r\f\v]*[-+]?\d+", re.ASCII)


def kind(text: str) -> str:
    """What a document is, by how it begins."""
    first = text.lstrip(" \t\n\r")[0]
    kinds = {"{": "object", "[": "array", '"': "string", "t": "boolean", "f": "boolean", "n": "null"}
    return kinds.get(first, "number")


def members(text: str) -> Iterator[tuple[str, str]]:
    """Key and value of each member of a json object, the value as it is written."""
    at = _SPACES.match(text).end() + 1  # type: ignore[union-attr]  # it always matches
    while True:
        interrupts.check()
        at = _SPACES.match(text, at).end()  # type: ignore[union-attr]
        if text[at] == "}":
            return
        if text[at] == ",":
            at = _SPACES.match(text, at + 1).end()  # type: ignore[union-attr]
        start = at
        at = value_end(text, at)
        key = decode_string(text[start:at])
        at = _SPACES.match(text, _SPACES.match(text, at).end() + 1).end()  # type: ignore[union-attr]
        end = value_end(text, at)
        yield key, text[at:end]
        at = end


def elements(text: str) -> Iterator[str]:
    """Each element of a json array, as it is written."""
    at = _SPACES.match(text).end() + 1  # type: ignore[union-attr]
    while True:
        interrupts.check()
        at = _SPACES.match(text, at).end()  # type: ignore[union-attr]
        if text[at] == "]":
            return
        if text[at] == ",":
            at = _SPACES.match(text, at + 1).end()  # type: ignore[union-attr]
        end = value_end(text, at)
        yield text[at:end]
        at = end


def _member(text: str, key: str) -> str | None:
    """The last one with that key."""
    found = None
    if kind(text) == "object":
        for name, value in members(text):
            if name == key:
                found = value
    return found


def at_index(items: Sequence[Json] | Sequence[str], index: int) -> tuple[Json] | None:
    """An element, from the end if the index is below zero; in a tuple, for it may be null."""
    return (items[index],) if -len(items) <= index < len(items) else None


def text_of(value: Json) -> str | None:
    """As `->>` shows it: a string without its quotes, and NULL for null."""
    return None if value is None else value if isinstance(value, str) else write(value)


def text_of_json(text: str | None) -> str | None:
    if text is None or kind(text) == "null":
        return None
    return decode_string(text.strip(" \t\n\r")) if kind(text) == "string" else text


# A lookup finds a member or an element, or None, of a json text; and its twin of jsonb gives it in a tuple.


def _json_element(text: str, index: int) -> str | None:
    found = at_index(list(elements(text)), index) if kind(text) == "array" else None
    return None if found is None else str(found[0])


def _json_path(text: str, path: bytes) -> str | None:
    found: str | None = text.strip(" \t\n\r")
    for step in interrupts.checked(unpack(path)[1]):
        if step is None or found is None:
            return None
        if kind(found) == "object":
            found = _member(found, str(step))
        elif kind(found) == "array" and _INDEX.fullmatch(str(step)):
            found = _json_element(found, int(step))
        else:
            return None
    return found


def _jsonb_field(document: Json, key: str) -> tuple[Json] | None:
    return (document[key],) if isinstance(document, dict) and key in document else None


def _jsonb_element(document: Json, index: int) -> tuple[Json] | None:
    # A scalar alone counts as an array of it: that is how PostgreSQL stores one.
    items = [document] if not isinstance(document, list | dict) else document
    return at_index(items, index) if isinstance(items, list) else None


def _jsonb_path(document: Json, path: bytes) -> tuple[Json] | None:
    found: tuple[Json] | None = (document,)
    for step in interrupts.checked(unpack(path)[1]):
        if step is None or found is None:
            return None
        if isinstance(found[0], list):
            found = _jsonb_element(found[0], int(step)) if _INDEX.fullmatch(str(step)) else None
        else:
            found = _jsonb_field(found[0], str(step))
    return found


def _add(name: str, of_json: Callable[..., str | None], of_jsonb: Callable[..., tuple[Json] | None]) -> None:
    """The four functions of a lookup: of json and jsonb, as JSON and as text."""

    def as_jsonb(document: str, where: Value) -> str | None:
        found = of_jsonb(parsed(document), where)
        return None if found is None else write(found[0])

    def as_text(document: str, where: Value) -> str | None:
        found = of_jsonb(parsed(document), where)
        return None if found is None else text_of(found[0])

    LIBRARY.add(f"json_{name}", Scalar(of_json))
    if name != "object_field":  # which has a shorter way
        LIBRARY.add(f"json_{name}_text", Scalar(lambda document, where: text_of_json(of_json(document, where))))
    LIBRARY.add(f"jsonb_{name}", Scalar(as_jsonb))
    LIBRARY.add(f"jsonb_{name}_text", Scalar(as_text))


_add("object_field", _member, _jsonb_field)


@lru_cache(maxsize=16)
def _scalars(text: str) -> dict[str, str | None]:
    """The members of an object that are no objects or arrays, as `->>` shows them."""
    found = _AS_WRITTEN.decode(text)
    if not isinstance(found, dict):
        return {}
    shown = {True: "true", False: "false", None: None}
    return {
        key: value if isinstance(value, str) else shown[value]
        for key, value in interrupts.checked(found.items())
        if not isinstance(value, dict | list)
    }


_AS_WRITTEN = JSONDecoder(parse_int=str, parse_float=str)


@LIBRARY.scalar("json_object_field_text")
def member_text(document: str, key: str) -> str | None:
    """Most members that are asked for are scalars of a short document, and several of the same one."""
    if len(document) < 10_000 and "\\u" not in document and key in (known := _scalars(document)):
        return known[key]
    return text_of_json(_member(document, key))


_add("array_element", _json_element, _jsonb_element)
_add("extract_path", _json_path, _jsonb_path)


@LIBRARY.scalar("json_typeof", "jsonb_typeof")
def typeof(document: str) -> str:
    return kind(document)


def _refused(document: str, array: str, scalar: str, object_: str = "") -> SqlError:
    """In the words for what the document is."""
    return SqlError("22023", {"array": array, "object": object_ or array}.get(kind(document), scalar))


@LIBRARY.scalar("json_array_length", "jsonb_array_length")
def array_length(document: str) -> int:
    if kind(document) != "array":
        raise _refused(document, "cannot get array length of a non-array", "cannot get array length of a scalar")
    return sum(1 for _ in elements(document))


def _keys(name: str) -> Callable[[str], Iterator[tuple[Value]]]:
    def keys(document: str) -> Iterator[tuple[Value]]:
        if kind(document) != "object":
            raise _refused(document, f"cannot call {name} on an array", f"cannot call {name} on a scalar")
        return ((key,) for key, _ in members(document))

    return keys


def _json_elements(name: str, shown: Callable[[str], str | None]) -> Callable[[str], Iterator[tuple[Value]]]:
    def rows(document: str) -> Iterator[tuple[Value]]:
        if kind(document) != "array":
            raise _refused(document, f"cannot call {name} on a non-array", f"cannot call {name} on a scalar")
        return ((shown(element),) for element in elements(document))

    return rows


def _jsonb_elements(shown: Callable[[Json], str | None]) -> Callable[[str], Iterator[tuple[Value]]]:
    def rows(document: str) -> Iterator[tuple[Value]]:
        items = parsed(document)
        if not isinstance(items, list):
            words = "cannot extract elements from an object", "cannot extract elements from a scalar"
            raise _refused(document, *words)
        return ((shown(element),) for element in items)

    return rows


def _json_each(shown: Callable[[str], str | None]) -> Callable[[str], Iterator[tuple[Value, Value]]]:
    def rows(document: str) -> Iterator[tuple[Value, Value]]:
        if kind(document) != "object":
            raise _refused(document, "cannot deconstruct an array as an object", "cannot deconstruct a scalar")
        return ((key, shown(value)) for key, value in members(document))

    return rows


def _jsonb_each(name: str, shown: Callable[[Json], str | None]) -> Callable[[str], Iterator[tuple[Value, Value]]]:
    def rows(document: str) -> Iterator[tuple[Value, Value]]:
        found = parsed(document)
        if not isinstance(found, dict):
            raise SqlError("22023", f"cannot call {name} on a non-object")
        return ((key, shown(value)) for key, value in found.items())

    return rows


for _type in ("json", "jsonb"):
    LIBRARY.add(f"{_type}_object_keys", Rows(_keys(f"{_type}_object_keys"), columns=(f"{_type}_object_keys",)))
_WAYS: dict[str, Callable[[str], str | None]] = {"": str, "_text": text_of_json}
for _name, _shown in _WAYS.items():
    LIBRARY.add(
        f"json_array_elements{_name}", Rows(_json_elements(f"json_array_elements{_name}", _shown), columns=("value",))
    )
    LIBRARY.add(f"json_each{_name}", Rows(_json_each(_shown), columns=("key", "value")))
for _name, _written in {"": write, "_text": text_of}.items():
    LIBRARY.add(f"jsonb_array_elements{_name}", Rows(_jsonb_elements(_written), columns=("value",)))
    LIBRARY.add(f"jsonb_each{_name}", Rows(_jsonb_each(f"jsonb_each{_name}", _written), columns=("key", "value")))


def same(first: Json, second: Json) -> bool:
    """Equal as JSON: 1 is 1.0, and not true."""
    if isinstance(first, list) and isinstance(second, list):
        return len(first) == len(second) and all(map(same, interrupts.checked(first), second, strict=False))
    if isinstance(first, dict) and isinstance(second, dict):
        return first.keys() == second.keys() and all(
            same(value, second[key]) for key, value in interrupts.checked(first.items())
        )
    numbers = (int, Decimal)
    if isinstance(first, numbers) and isinstance(second, numbers):
        return isinstance(first, bool) == isinstance(second, bool) and first == second
    return type(first) is type(second) and first == second


def contains(whole: Json, part: Json) -> bool:
    """Whether all that is in a document is in another one at its place; the order in arrays doesn't matter."""
    if isinstance(part, dict):
        return isinstance(whole, dict) and all(
            key in whole and contains(whole[key], part[key]) for key in interrupts.checked(part)
        )
    if isinstance(part, list):
        return isinstance(whole, list) and all(
            any(contains(item, wanted) for item in interrupts.checked(whole)) for wanted in interrupts.checked(part)
        )
    return same(whole, part)


@LIBRARY.scalar("jsonb_contains")
def jsonb_contains(whole: str, part: str) -> int:
    one, other = parsed(whole), parsed(part)
    if isinstance(one, list) and not isinstance(other, list | dict):
        return int(
            any(same(item, other) for item in interrupts.checked(one))
        )  # a scalar alone counts as an array of it
    return int(contains(one, other))


LIBRARY.add("jsonb_contained", Scalar(lambda part, whole: jsonb_contains(whole, part)))


def _has(document: Json, key: Value) -> bool:
    if isinstance(document, dict | list):
        return (
            key in document if isinstance(document, dict) else any(item == key for item in interrupts.checked(document))
        )
    return isinstance(document, str) and document == key


LIBRARY.add("jsonb_exists", Scalar(lambda document, key: int(_has(parsed(document), key))))


def _has_several(test: Callable[[Iterator[bool]], bool]) -> Scalar:
    def exists(document: str, keys: bytes) -> int:
        found = parsed(document)
        return int(test(_has(found, key) for key in interrupts.checked(unpack(keys)[1]) if key is not None))

    return Scalar(exists)


LIBRARY.add("jsonb_exists_any", _has_several(any))
LIBRARY.add("jsonb_exists_all", _has_several(all))
