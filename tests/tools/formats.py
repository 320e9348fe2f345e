"""Print the layout of every message as JSON, without what levels above the argument added.

The script runs in the checkout of any release, so it uses only what the previous one has too.
"""

from __future__ import annotations

import dataclasses
import json
import sys
import types
import typing
from enum import Enum
from typing import Any

from mesh import added_fields
from mesh.versioned import Codec
from tests.tools.declared import codecs


def layout_of(hint: Any, codec: Codec, level: int, parents: tuple[type, ...] = ()) -> Any:
    """Describe a type as a name, a list of fields, or `{"any": …}` with its alternatives."""
    while isinstance(hint, typing.NewType):
        hint = hint.__supertype__
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        present = [each for each in arguments if each is not types.NoneType]
        if len(present) == 1:
            return ["optional", layout_of(present[0], codec, level, parents)]
        entries = [codec._by_class[each] for each in present if each in codec._by_class]
        return {"any": [entry.kind for entry in entries if getattr(entry, "level", 0) <= level]}
    if origin is not None:
        return [layout_of(each, codec, level, parents) if each is not ... else "..." for each in arguments]
    if issubclass(hint, Enum):
        levels = getattr(added_fields, "_MEMBER_LEVELS", {}).get(hint, {})
        return {"any": [member.value for member in hint if levels.get(member.value, 0) <= level]}
    if not dataclasses.is_dataclass(hint):
        return hint.__name__
    if hint in parents:
        return "itself"
    hints = typing.get_type_hints(hint)
    fields = [field for field in dataclasses.fields(hint) if field.metadata.get("level", 0) <= level]
    return [layout_of(hints[field.name], codec, level, (*parents, hint)) for field in fields]


def layouts(level: int) -> list[dict[str, Any]]:
    return [
        {"module": cls.__module__, "kind": entry.kind, "layout": [entry.version, layout_of(cls, codec, level)]}
        for codec in codecs()
        for cls, entry in codec._by_class.items()
        if getattr(entry, "level", 0) <= level
    ]


if __name__ == "__main__":
    print(json.dumps(layouts(int(sys.argv[1]))))
