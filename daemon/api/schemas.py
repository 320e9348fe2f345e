"""Generates JSON schemas (2020-12) from the type hints and field comments in `daemon.documents`."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterable
from types import NoneType, UnionType
from typing import Any, Literal, NotRequired, Union, get_args, get_origin, get_type_hints, is_typeddict

PLAIN: dict[Any, str] = {str: "string", int: "integer", float: "number", bool: "boolean", NoneType: "null"}

CLASS = r"^class {name}\(([\w, ]+)\):\n((?:    .*\n|\n)*)"
FIELD = re.compile(r"^    (\w+): .+?  # (.+(?:\n    # .+)*)$", re.MULTILINE)

Schema = dict[str, Any]


def reference(kind: Any) -> Schema:
    """A schema that points to this document's own, which stands among the components."""
    return {"$ref": f"#/components/schemas/{kind.__name__}"}


def components(documents: Iterable[Any]) -> dict[str, Schema]:
    """The schemas of these documents and of all that they hold, by name."""
    found: dict[str, Schema] = {}
    known: dict[str, Any] = {}
    wanted = list(documents)
    while wanted:
        kind = wanted.pop(0)
        if known.setdefault(kind.__name__, kind) is not kind:
            raise TypeError(f"two response schemas are named {kind.__name__}")
        if kind.__name__ not in found:
            found[kind.__name__] = _document(kind, wanted)
    return found


def _document(kind: Any, parts: list[Any]) -> Schema:
    """An object whose fields are these. Others may come with later versions, so none is forbidden."""
    words, properties, required = _words(kind), {}, []
    for name, hint in get_type_hints(kind, include_extras=True).items():
        if get_origin(hint) is NotRequired:
            (hint,) = get_args(hint)
        else:
            required.append(name)
        properties[name] = _schema(hint, parts) | ({"description": words[name]} if name in words else {})
    return {"type": "object", "description": inspect.getdoc(kind), "properties": properties, "required": required}


def _schema(hint: Any, parts: list[Any]) -> Schema:
    """The schema of one value; the documents in it are added to `parts`."""
    if hint in PLAIN:
        return {"type": PLAIN[hint]}
    if is_typeddict(hint):
        parts.append(hint)
        return reference(hint)
    origin, inner = get_origin(hint), get_args(hint)
    if origin is Literal:
        return {"type": "string", "enum": list(inner)}
    if origin is list:
        return {"type": "array", "items": _schema(inner[0], parts)}
    if origin is dict:
        names = {} if inner[0] is str else {"propertyNames": _schema(inner[0], parts)}
        return {"type": "object", "additionalProperties": _schema(inner[1], parts)} | names
    if origin in (Union, UnionType):
        either = [_schema(each, parts) for each in inner]
        is_plain = all(each.keys() == {"type"} for each in either)
        return {"type": [each["type"] for each in either]} if is_plain else {"anyOf": either}
    raise TypeError(f"{hint} cannot be used in a response schema: it has no JSON type")


def _words(kind: Any) -> dict[str, str]:
    """What the comments beside its fields say; nothing where the program came without its source."""
    module = sys.modules[kind.__module__]
    try:
        written = re.search(CLASS.format(name=kind.__name__), inspect.getsource(module), re.MULTILINE)
    except OSError:
        return {}
    if written is None:
        return {}
    bases = filter(is_typeddict, (getattr(module, name) for name in written[1].split(", ")))
    inherited = {name: text for base in bases for name, text in _words(base).items()}
    return inherited | {name: text.replace("\n    #", "") for name, text in FIELD.findall(written[2])}
