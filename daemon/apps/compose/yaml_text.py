"""Parses the YAML of a compose file, with anchors, merge keys and the two tags of Compose.

The tree is built from the parser's events, because `yaml.compose` refuses an anchor that is defined again.
Scalars stay text, which keeps `22:22` and `no` from becoming a number and a flag. Messages never quote the file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

import yaml

from daemon.apps.compose.nodes import OVERRIDE, RESET, Budget, Node
from daemon.apps.compose.problems import ComposeError, Place, refusal
from mesh.text_files import STRAY_BYTE, decode_text
from scheduler.manifest.yaml_reader import YamlMistake, read_events

DEPTH_MAX = 32

_STANDARD = "tag:yaml.org,2002:"
_TAGS = (RESET, OVERRIDE, "!", *(_STANDARD + name for name in ("str", "int", "float", "bool", "null", "map", "seq")))
_NULLS = ("", "~", "null", "Null", "NULL")
_STRAY = "\U0010fffd"  # stands for a byte that is not UTF-8, which only a comment may contain
_ANCHOR = re.compile(r"(?<![^\s\[{,])[&*][\w./@+-]+", re.ASCII)
_ESCAPES = {ord(char): f"-0nchor{ord(char)}-" for char in "./@+"}
_ESCAPED = re.compile(r"-0nchor(43|46|47|64)-")
"""libyaml allows fewer characters in an anchor than YAML does. Whatever looks like one is escaped for the parser."""


def decode(content: bytes, file: str) -> str:
    """Return the text of a UTF-8 or UTF-16 file, with Unix line ends. It may contain a `STRAY_BYTE`."""
    try:
        return re.sub(r"\r\n?", "\n", decode_text(content, "surrogateescape"))
    except ValueError as error:
        raise refusal(Place(file, 1), "", str(error)) from None


def parse_documents(text: str, file: str, budget: Budget) -> list[Node]:
    """Return the documents of a file that are not empty."""
    escaped = text if _ESCAPED.search(text) else _ANCHOR.sub(lambda found: found[0].translate(_ESCAPES), text)
    events = read_events(STRAY_BYTE.sub(_STRAY, escaped), DEPTH_MAX)
    events = events if escaped == text else map(_unescaped, events)
    builder = _Builder(events, file, budget)
    try:
        documents = [builder.node(event) for event in events if isinstance(event, yaml.NodeEvent)]
    except YamlMistake as error:
        raise refusal(Place(file, error.line), "", str(error), error.hint) from None
    return [document for document in documents if document.value is not None]


def _unescaped(event: yaml.Event) -> yaml.Event:
    if isinstance(event, yaml.ScalarEvent):
        event.value = _ESCAPED.sub(lambda found: chr(int(found[1])), event.value)
    return event


class _Builder:
    def __init__(self, events: Iterator[yaml.Event], file: str, budget: Budget) -> None:
        self._events = events
        self._file = file
        self._budget = budget
        self._anchors: dict[str, Node] = {}

    def node(self, event: yaml.Event) -> Node:
        assert isinstance(event, yaml.NodeEvent) and event.start_mark is not None
        place = Place(self._file, event.start_mark.line + 1)
        self._budget.spend(place)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise refusal(place, "", "the alias has no anchor before it", "put text that starts with * in quotes")
            return self._anchors[event.anchor]
        assert isinstance(event, yaml.ScalarEvent | yaml.CollectionStartEvent)
        if event.tag is not None and event.tag not in _TAGS:
            raise refusal(place, "", "the only tags are !reset and !override", "put text that starts with ! in quotes")
        tag = event.tag if event.tag in (RESET, OVERRIDE) else ""
        if isinstance(event, yaml.ScalarEvent):
            is_plain = not event.style and event.tag != _STANDARD + "str"
            if "\0" in event.value:
                raise refusal(place, "", "text cannot contain a NUL character")
            if _STRAY in event.value:
                raise refusal(place, "", "the text is not valid UTF-8", "save the file with that encoding")
            node = Node(None if is_plain and event.value in _NULLS else event.value, place, "", is_plain, tag)
        elif isinstance(event, yaml.SequenceStartEvent):
            node = Node(list(self._children()), place, tag=tag)
        else:
            node = Node(self._entries(), place, tag=tag)
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        return node

    def _children(self) -> Iterator[Node]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield self.node(event)

    def _entries(self) -> dict[str, Node]:
        own: dict[str, Node] = {}
        inherited: dict[str, Node] = {}
        children = self._children()
        for key, value in zip(children, children, strict=True):
            if not isinstance(key.value, str):
                raise refusal(key.place, "", "a key must be text", "put text that starts with { or [ in quotes")
            if key.value == "<<" and key.is_plain:
                for each in value.value if isinstance(value.value, list) else [value]:
                    if not isinstance(each.value, dict):
                        raise refusal(key.place, "<<", "only mappings can be merged")
                    for name, entry in each.value.items():
                        self._budget.spend(key.place)
                        inherited.setdefault(name, entry)
            elif key.value in own:
                raise refusal(key.place, key.value[:80], f"the key is already on line {own[key.value].place.line}")
            else:
                own[key.value] = replace(value, place=key.place)
        return inherited | own


def too_deep(place: Place) -> ComposeError:
    return refusal(place, "", f"the file is nested deeper than {DEPTH_MAX} levels")
