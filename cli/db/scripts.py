"""Splits a SQL script into statements at semicolons outside strings, quoted identifiers, comments and routines."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise

LETTER = r"[^\x00-@\[-^`{-\x7f]"
"""A to Z, the underscore, and all beyond ASCII."""

TOKEN = re.compile(rf"--[^\r\n]*|/\*|[eE]'|\$(?:{LETTER}(?:{LETTER}|\d)*)?\$|{LETTER}(?:{LETTER}|[\d$])*|\S")
WITHIN = {"/*": r"/\*|\*/", "e'": r"\\.|''|'", "E'": r"\\.|''|'"}
"""What has a meaning behind these; behind other quotes only the same again has."""

GUARDS = ("\\restrict ", "\\unrestrict ")
"""Lines by which `pg_dump` speaks to `psql` alone."""


@dataclass(frozen=True, slots=True)
class Statement:
    """One statement of a SQL script with its leading comments. Joining all statements reproduces the script."""

    text: str  # from the end of the one before, so with its comments
    words: tuple[str, ...]  # and signs, in small letters; of what is quoted only the first quote

    @property
    def begins(self) -> bool:
        """Whether it begins a transaction."""
        return self.words[:1] == ("begin",) or self.words[:2] == ("start", "transaction")

    @property
    def commits(self) -> bool:
        return self.words[:1] in (("commit",), ("end",)) and {"and", "no", "chain"}.issuperset(self.modes)

    @property
    def rolls_back(self) -> bool:
        """Whether it gives up a whole transaction."""
        return self.words[:1] in (("rollback",), ("abort",)) and "to" not in self.words

    @property
    def modes(self) -> tuple[str, ...]:
        """What is said behind BEGIN or COMMIT."""
        return tuple(word for word in self.words[1:] if word not in ("work", "transaction"))


def statements_in(lines: Iterable[str]) -> Iterator[Statement]:
    """Each as soon as its last line was read, and at last what follows the last semicolon."""
    pieces: list[str] = []
    words: list[str] = []
    opened: list[str] = []
    for line in lines:
        if not (words or opened) and line.startswith(GUARDS):
            line = " " * (len(line) - 1) + "\n"
        start = at = 0
        while found := TOKEN.search(line, _behind(opened, line, at)):
            token, at = found[0], found.end()
            if token == ";" and not _is_in_routine(words):
                yield Statement("".join(pieces) + line[start:at], tuple(words))
                pieces, words, start = [], [], at
            elif not token.startswith(("--", "/*")):
                words.append(token.lower())
            if token in ("'", '"', *WITHIN) or (token[0] == "$" and len(token) > 1):
                opened.append(token)
        pieces.append(line[start:])
    yield Statement("".join(pieces), (*words, *opened))


def _is_in_routine(words: list[str]) -> bool:
    """Return whether a statement ends inside the BEGIN ATOMIC body of a function or a procedure."""
    if words[:1] != ["create"] or ("begin", "atomic") not in pairwise(words):
        return False
    return words[-2:] not in ([";", "end"], ["atomic", "end"]) and not {"function", "procedure"}.isdisjoint(words[1:4])


def _behind(opened: list[str], line: str, at: int) -> int:
    """Where the quotes or comments end that are open, or else the line; those that end are taken off."""
    while opened:
        found = re.compile(WITHIN.get(opened[-1]) or re.escape(opened[-1])).search(line, at)
        if found is None:
            return len(line)
        at = found.end()
        if found[0] == "/*":
            opened.append("/*")
        elif found[0] in ("*/", "'", opened[-1]):
            opened.pop()
    return at
