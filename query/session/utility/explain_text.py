"""What EXPLAIN shows: the steps of a plan, in the format that was asked for.

Source: PostgreSQL 15, `src/backend/commands/explain.c`: the names of the fields, and how they are nested.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from xml.sax.saxutils import escape

from mesh.dataclass import dataclass

FORMATS = ("text", "json", "yaml", "xml")


@dataclass(frozen=True, slots=True)
class Step:
    """One node of a plan in EXPLAIN's output.

    Args:
        depth: The nesting level; 0 at the top.
        details: Further fields, by name.
    """

    depth: int
    text: str
    details: tuple[tuple[str, str], ...] = ()


Nested = dict[str, object]


def lines(steps: Sequence[Step], results: Sequence[tuple[str, str]], form: str) -> list[str]:
    """Format a plan as EXPLAIN's output rows. JSON, YAML and XML give a single row.

    Args:
        results: Summary fields, such as the measurements of ANALYZE, by name.
    """
    if form == "text":
        return [*(line for step in steps for line in _text(step)), *(f"{name}: {text}" for name, text in results)]
    query: Nested = {"Plan": {"Node Type": "Query", "Plans": _nested(steps)}, **dict(results)}
    if form == "json":
        return [json.dumps([query], indent=2, ensure_ascii=False)]
    if form == "yaml":
        return ["\n".join(_yaml([query], ""))]
    body = "\n".join(_xml("Query", query, "  "))
    return [f'<explain xmlns="http://www.postgresql.org/2009/explain">\n{body}\n</explain>']


def _text(step: Step) -> Iterator[str]:
    yield f"{'      ' * (step.depth - 1)}{'  ->  ' * (step.depth > 0)}{step.text}"
    yield from (f"{'      ' * step.depth}  {name}: {text}" for name, text in step.details)


def _nested(steps: Iterable[Step]) -> list[Nested]:
    top: list[Nested] = []
    within = {0: top}  # the list that a step of this depth belongs to
    for step in steps:
        plans: list[Nested] = []
        within[step.depth].append({"Node Type": step.text, **dict(step.details), "Plans": plans})
        within[step.depth + 1] = plans
    return top


def _yaml(found: Iterable[Nested], indent: str) -> Iterator[str]:
    for each in found:
        begin = f"{indent}- "
        for name, value in each.items():
            if isinstance(value, dict):
                yield f"{begin}{name}:"
                yield from (f"{indent}    {line[2:]}" for line in _yaml([value], ""))
            elif isinstance(value, list) and value:
                yield f"{begin}{name}:"
                yield from _yaml(value, f"{indent}    ")
            else:
                yield f"{begin}{name}: {json.dumps(value, ensure_ascii=False)}"
            begin = f"{indent}  "


def _xml(name: str, value: object, indent: str) -> Iterator[str]:
    tag = name.replace(" ", "-")
    if isinstance(value, str):
        yield f"{indent}<{tag}>{escape(value)}</{tag}>"
        return
    yield f"{indent}<{tag}>"
    parts = value.items() if isinstance(value, dict) else (("Plan", each) for each in value)  # type: ignore[attr-defined]
    for inner, each in parts:
        yield from _xml(inner, each, f"{indent}  ")
    yield f"{indent}</{tag}>"
