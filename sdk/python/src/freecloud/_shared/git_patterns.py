# Generated from daemon/apps/source/git/patterns.py by `make docs`. Do not edit.
"""Git's glob patterns and the lines of an ignore file. Patterns match bytes, as they do in git.

Source: gitignore(5).
"""

from __future__ import annotations

import re
from typing import NamedTuple

_NOTHING = rb"(?!)"
_CLASSES = {
    b"alnum": rb"0-9A-Za-z",
    b"alpha": rb"A-Za-z",
    b"blank": rb" \t",
    b"cntrl": rb"\x00-\x1f\x7f",
    b"digit": rb"0-9",
    b"graph": rb"!-~",
    b"lower": rb"a-z",
    b"print": rb" -~",
    b"punct": rb"!-/:-@\[-`{-~",
    b"space": rb" \t\n\r",
    b"upper": rb"A-Z",
    b"xdigit": rb"0-9A-Fa-f",
}
_MEMBER = re.compile(rb"\[:(?P<name>[^\]]*):\]|(?P<low>\\.|[^\\])(?:-(?P<high>\\.|[^\]\\]))?", re.DOTALL)


class Rule(NamedTuple):
    """One line of an ignore file."""

    base: bytes  # the file's folder relative to the top of the work tree: empty, or ending in a slash
    glob: re.Pattern[bytes]
    negated: bool
    folders_only: bool
    anchored: bool

    def matches(self, path: bytes, is_folder: bool) -> bool:
        """Match a path that is relative to the top and lies below `base`. Its parent folders are not considered."""
        if self.folders_only and not is_folder:
            return False
        return self.glob.fullmatch(path[len(self.base) :] if self.anchored else path.rpartition(b"/")[2]) is not None

    def matches_any_name_in(self, folder: bytes) -> bool:
        """Return whether this is a catch-all for the folder's entries, such as `*` or `dist/**`."""
        return self.matches(folder + b"\0" * 16, is_folder=True)


def parse_rules(content: bytes, base: bytes = b"", *, ignore_case: bool = False) -> list[Rule]:
    """Parse an ignore file."""
    rules = []
    for line in content.split(b"\n"):
        whole = line.removesuffix(b"\r")
        text = whole.rstrip(b" ")
        if (len(text) - len(text.rstrip(b"\\"))) % 2:  # the first trailing space is escaped
            text = whole[: len(text) + 1]
        if not text or text.startswith(b"#"):
            continue
        pattern = text.removeprefix(b"!").removesuffix(b"/")
        glob = compile_glob(pattern.removeprefix(b"/"), ignore_case=ignore_case)
        rules.append(Rule(base, glob, text.startswith(b"!"), text.endswith(b"/"), b"/" in pattern))
    return rules


def compile_glob(pattern: bytes, *, ignore_case: bool = False) -> re.Pattern[bytes]:
    """Translate a glob into a regular expression. A malformed glob matches nothing, as in git."""
    expression, position = b"", 0
    while position < len(pattern):
        char = pattern[position : position + 1]
        if char == b"*":
            part, position = _stars(pattern, position)
        elif char == b"[":
            part, position = _bracket(pattern, position + 1)
        elif char == b"\\":
            part, position = re.escape(pattern[position + 1 : position + 2]) or _NOTHING, position + 2
        else:
            part, position = rb"[^/]" if char == b"?" else re.escape(char), position + 1
        expression += part
    return re.compile(expression, re.DOTALL | (re.IGNORECASE if ignore_case else 0))


def _stars(pattern: bytes, start: int) -> tuple[bytes, int]:
    """Translate a run of asterisks. Two or more cross folders only if they are a whole path component."""
    rest = pattern[start:].lstrip(b"*")
    end = len(pattern) - len(rest)
    if end - start > 1 and pattern[:start][-1:] in (b"", b"/"):
        if rest.startswith(b"/"):
            return rb"(?:.*/)?", end + 1
        if not rest or rest.startswith(b"\\/"):
            return rb".*", end
    return rb"[^/]*", end


def _bracket(pattern: bytes, start: int) -> tuple[bytes, int]:
    """Translate the bracket expression whose content begins at `start`."""
    negated = pattern[start : start + 1] in (b"!", b"^")
    members, position = b"", start + negated
    while not members or pattern[position : position + 1] != b"]":
        member = _MEMBER.match(pattern, position)
        if member is None or (member["name"] is not None and member["name"] not in _CLASSES):
            return _NOTHING, len(pattern)
        position = member.end()
        if member["name"] is not None:
            members += _CLASSES[member["name"]]
        else:
            low, high = member["low"][-1], (member["high"] or member["low"])[-1]
            members += rb"\x%02x-\x%02x" % (low, max(low, high))
    return rb"(?!/)[" + b"^" * negated + members + b"]", position + 1
