"""Splits a `.env` file into its entries. The caller gives escapes, `$` and the comment after a plain value a meaning.

Source: the package `dotenv` of compose-go.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

_SKIPPED = re.compile(r"(?:[\s\ufeff]++|#[^\n]*+)*+")  # concatenated files have byte order marks inside
_NAME = re.compile(r"(?:export[^\S\n]++)?([\w.\[\]-]++)[^\S\n]*+(?:([=:])[^\S\n]*+|(?=\n)|(?<=\s)(?=#))")
_QUOTED = {
    '"': re.compile(r'"((?:[^"\\]++|\\.)*+)"', re.DOTALL),
    # A backslash escapes a quote unless that quote ends the line, as in 'C:\data\'.
    "'": re.compile(r"'((?:[^'\\]++|\\'(?![^\S\n]*\n|[^\S\n]+#)|\\)*+)'"),
    "`": re.compile(r"`([^`]*+)`"),
}
_LINE_END = re.compile(r"[^\S\n]*+(?:#[^\n]*+)?(?=\n)")

NO_ASSIGNMENT = (
    "expected NAME=VALUE",
    "put a value that spans several lines in quotes, and start a comment with #",
)


class Entry(NamedTuple):
    """A variable, or a line with a mistake."""

    line: int
    name: str = ""
    sign: str = ""  # "=", ":", or "" for a name alone
    quote: str = ""
    value: str = ""  # the text between the quotes, or else all that follows the sign on its line
    mistake: tuple[str, str] | None = None  # the cause and a hint, which never quote a value


def read_entries(text: str, quotes: str = "'\"") -> Iterator[Entry]:
    """Yield the entries of a file. After a mistake, continue with the next line."""
    text, end, start, line = re.sub(r"\r\n?", "\n", text) + "\n", 0, 0, 1
    while (skipped := _SKIPPED.match(text, end)) and skipped.end() < len(text):
        line += text.count("\n", start, skipped.end())
        start, end = skipped.end(), text.index("\n", skipped.end())
        found = _NAME.match(text, start)
        if found is None:
            yield Entry(line, mistake=NO_ASSIGNMENT)
        elif not found[2]:
            yield Entry(line, found[1])
        else:
            entry = Entry(line, found[1], found[2], value=text[found.end(2) : end])
            if text[found.end()] in quotes:
                entry, end = _quoted(entry, text, found.end(), end)
            yield entry


def _quoted(entry: Entry, text: str, start: int, line_end: int) -> tuple[Entry, int]:
    """Read a value that starts with a quote. Return the entry and its end."""
    quote = text[start]
    found = _QUOTED[quote].match(text, start)
    if found and (rest := _LINE_END.match(text, found.end())):
        value = found[1].replace("\\'", "'") if quote == "'" else found[1]
        return entry._replace(quote=quote, value=value), rest.end()
    if found is None or "\n" in found[1]:
        mistake = f"the value of {entry.name} has no closing quote", f"end the value with {quote}"
    else:
        hint = f"write a quote inside the value as \\{quote}, or enclose the value in another kind of quote"
        mistake = f"the value of {entry.name} continues after its closing quote", hint
    return entry._replace(mistake=mistake), line_end
