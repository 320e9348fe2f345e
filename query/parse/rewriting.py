"""Walk and rewrite syntax trees."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import cast


def fields_of(found: object) -> tuple[str, ...]:
    """Of a node of a tree; (): it is none."""
    if not type(found).__module__.startswith("query.parse"):
        return ()
    return tuple(type(found).__slots__)  # type: ignore[attr-defined]  # all nodes have them


def nodes(found: object) -> Iterator[object]:
    """All nodes of a tree, each before what it holds."""
    waiting = [found]
    while waiting:
        node = waiting.pop()
        if isinstance(node, tuple):
            waiting.extend(reversed(node))
        elif names := fields_of(node):
            yield node
            waiting.extend(getattr(node, name) for name in reversed(names))


def rewritten[T](found: T, change: Callable[[object], object]) -> T:
    """The same tree with another node instead of each; `change` gets a node whose inner ones are changed already."""
    if isinstance(found, tuple):
        return cast(T, tuple(rewritten(item, change) for item in found))
    changes = {}
    for name in fields_of(found):
        before = getattr(found, name)
        now = rewritten(before, change)
        if now is not before and now != before:
            changes[name] = now
    if changes:
        found = replace(found, **changes)  # type: ignore[type-var]  # a node is a dataclass
    return cast(T, change(found)) if fields_of(found) else found
