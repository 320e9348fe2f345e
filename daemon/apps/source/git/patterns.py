"""Git's glob patterns and the lines of an ignore file. Patterns match bytes, as they do in git.

Source: gitignore(5).
"""

from __future__ import annotations

import re
from typing import NamedTuple

from dulwich.wildmatch import MalformedPattern, translate

_NOTHING = re.compile(rb"(?!)")
_SPELLINGS = re.compile(rb"(?<![^/])(?P<folders>\*{2,}\\/)|(?P<stars>\*{3,})|\\(?P<escaped>.?)", re.DOTALL)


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
    try:
        expression = translate(_SPELLINGS.sub(_usual_spelling, pattern))
    except MalformedPattern:
        return _NOTHING
    return re.compile(expression, re.DOTALL | (re.IGNORECASE if ignore_case else 0))


def is_malformed(glob: re.Pattern[bytes]) -> bool:
    """Return whether `compile_glob` made this expression from a malformed glob."""
    return glob is _NOTHING


def _usual_spelling(found: re.Match[bytes]) -> bytes:
    """Rewrite what dulwich reads otherwise than git: three asterisks, an escaped slash and a final backslash."""
    if found["folders"]:
        return b"*/**/"
    if found["stars"]:
        return b"**"
    if not found["escaped"]:
        raise MalformedPattern(found.string)
    return b"/" if found["escaped"] == b"/" else found[0]
