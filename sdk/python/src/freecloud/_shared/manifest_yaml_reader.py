# Generated from scheduler/manifest/yaml_reader.py by `make docs`. Do not edit.
"""Reads YAML to a bounded depth, and explains syntax errors. No tag constructs an object, and no error quotes the text.

Source: YAML 1.1 as libyaml implements it; positions are counted from 1, as editors do.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any

import yaml
from yaml.constructor import BaseConstructor

_UNPRINTABLE = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ud800-\udfff\ufffe\uffff]")
_NO_BREAK_SPACE = "\N{NO-BREAK SPACE}"


class YamlMistake(Exception):
    """A mistake in a YAML text. Each kind of file turns it into an error of its own."""

    def __init__(self, what: str, position: tuple[int, int], *, why: str = "", hint: str = "") -> None:
        super().__init__(f"{what}: {why}" if why else what)
        self.what, self.why, self.hint = what, why, hint
        self.line, self.column = position


def position_of(mark: Any) -> tuple[int, int]:
    """Return the line and column of a mark. PyYAML and libyaml each have a class for marks."""
    return (1, 1) if mark is None else (mark.line + 1, mark.column + 1)


def normalized(text: str) -> str:
    """Return the text that the marks of events and nodes refer to."""
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def read_events(text: str, depth_max: int) -> Iterator[yaml.Event]:
    """Yield the parser's events. Raises YamlMistake."""
    text, depth = normalized(text), 0
    if found := _UNPRINTABLE.search(text):
        lines = text[: found.start()].split("\n")
        raise YamlMistake("control characters are not allowed", (len(lines), len(lines[-1]) + 1))
    try:
        for event in yaml.parse(text, yaml.CSafeLoader):
            depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
            if depth > depth_max:
                raise YamlMistake(f"the file is nested deeper than {depth_max} levels", position_of(event.start_mark))
            yield event
    except yaml.MarkedYAMLError as error:
        if error.problem_mark and "nesting depth" in str(error.problem):  # libyaml looks ahead, and met its own limit
            list(read_events(text[: error.problem_mark.index], depth_max))
        raise _syntax_mistake(error, text) from None
    except UnicodeError:
        raise YamlMistake("invalid YAML", (1, 1), why="a tag is not valid UTF-8") from None


def read_documents(text: str, depth_max: int, check: Callable[[yaml.Event], None] | None = None) -> list[yaml.Node]:
    """Compose the documents, after `check` has seen every event. Raises YamlMistake."""
    for event in read_events(text, depth_max):  # without the bound, libyaml's composer would overflow the stack
        if check is not None:
            check(event)
    try:
        return list(yaml.compose_all(normalized(text), yaml.CSafeLoader))
    except yaml.MarkedYAMLError as error:
        raise _syntax_mistake(error, text) from None


def read_values(text: str, depth_max: int) -> list[Any]:
    """Return the documents as dicts, lists and strings. Raises YamlMistake."""
    try:
        return [BaseConstructor().construct_document(document) for document in read_documents(text, depth_max)]
    except yaml.MarkedYAMLError as error:
        raise _syntax_mistake(error, text) from None


def _syntax_mistake(error: yaml.MarkedYAMLError, text: str) -> YamlMistake:
    """Place an error of PyYAML, and name what an editor or a copy from a web page may have left there."""
    lines = normalized(text).removesuffix("\n").split("\n")
    line, column = position_of(error.problem_mark or error.context_mark)
    if line > len(lines) and error.context_mark:  # an unclosed quote or bracket is noticed at the end
        line, column = position_of(error.context_mark)
    if line > len(lines):
        line, column = len(lines), len(lines[-1]) + 1
    own, nearby, hint = lines[line - 1], lines[max(line - 2, 0) : line], ""
    if re.match(r" *\t", own) or own[column - 1 : column] == "\t":
        hint = "indent with spaces, not tabs"
    elif any(each.startswith("```") for each in nearby):
        hint = "remove the Markdown code fence"
    elif any(_NO_BREAK_SPACE in each for each in nearby):
        hint = "replace the non-breaking space on this line or the previous one with a normal space"
    elif earlier := [number for number, each in enumerate(lines[:line], 1) if f":{_NO_BREAK_SPACE}" in each]:
        hint = f"replace the non-breaking space on line {earlier[-1]} with a normal one"
    return YamlMistake("invalid YAML", (line, column), why=error.problem or "syntax error", hint=hint)
