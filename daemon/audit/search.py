"""Finds the newest entries of the audit log that match a filter."""

from __future__ import annotations

import json
from collections.abc import Iterator

from daemon.audit.segments import Segments
from daemon.documents.audit import AuditEntry
from mesh.dataclass import dataclass

LINE_START = b'{"id":"'
ID_DIGITS = 26
"""An id starts with its time in hexadecimal, so most lines are skipped without being parsed."""


@dataclass(frozen=True, slots=True)
class Filter:
    since_ms: int = 0
    before: str = ""  # an id
    kinds: frozenset[str] = frozenset()
    who: str = ""
    words: tuple[str, ...] = ()

    def matches(self, entry: AuditEntry) -> bool:
        if self.kinds and entry["kind"] not in self.kinds:
            return False
        if self.who and not _is_by(entry, self.who.casefold()):
            return False
        caller = f"{entry['who']} {entry['user'] or ''} {entry['token_id'] or ''}"
        texts = (entry["address"], entry["node"], entry["action"], entry["summary"], entry["target"])
        text = " ".join((caller, *texts, *entry["details"].values())).casefold()
        return all(word.casefold() in text for word in self.words)


def _is_by(entry: AuditEntry, name: str) -> bool:
    """Match a whole name or id. A caller that has neither, such as the local owner, matches by whole words."""
    who = entry["who"].casefold()
    if name in (who, entry["user"], entry["token_id"]) or repr(name) in who:
        return True
    return not entry["user"] and not entry["token_id"] and f" {name} " in f" {who} "


def search(segments: Segments, wanted: Filter, limit: int) -> tuple[list[AuditEntry], int]:
    """Return the newest matches, and the number of damaged lines that were met. It blocks."""
    found: dict[str, AuditEntry] = {}
    floor, damaged = f"{wanted.since_ms:012x}", 0
    for name in sorted(segments.sizes(), key=lambda name: name.partition("-")[2], reverse=True):
        for entry_id, line in _lines(segments.read(name)):
            if entry_id and (entry_id < floor or entry_id >= (wanted.before or "~")):
                continue
            try:
                entry: AuditEntry = json.loads(line)
                if not isinstance(entry["id"], str):
                    raise TypeError("the id is not a text")
                # A long request is written twice, and its outcome replaces "started".
                if wanted.matches(entry) and (entry["outcome"] != "started" or entry["id"] not in found):
                    found[entry["id"]] = entry
            except ValueError, LookupError, TypeError, AttributeError, RecursionError:
                damaged += 1
        if len(found) >= limit:
            found = dict(sorted(found.items())[-limit:])
            floor = min(found)
    return [found[entry_id] for entry_id in sorted(found, reverse=True)], damaged


def _lines(content: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the complete lines, each with its id, which is "" for a damaged one."""
    for line in content.split(b"\n")[:-1]:
        entry_id = line[len(LINE_START) : len(LINE_START) + ID_DIGITS] if line.startswith(LINE_START) else b""
        yield entry_id.decode("latin-1"), line
