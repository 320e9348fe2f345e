# Generated from daemon/apps/images/building_patterns.py by `make docs`. Do not edit.
"""Docker's path patterns, as in `.dockerignore` and in the sources of COPY.

Unlike git's, every pattern starts at the top of the context, and an exception can bring back a file of an excluded
folder. Source: the Docker manual's "Build context", and moby/patternmatcher.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from freecloud import _re2 as re2
from freecloud._shared.images_building_syntax import BYTES_MAX, INVALID
from freecloud._shared.text_files import decode_text
from freecloud.errors import UsageError

PATTERNS_MAX = 2000

_TOKEN = re.compile(r"\*\*/?|\[\^?(?:\\.|[^\]\\\[]|\[)++\]|\\.|.", re.DOTALL)
_WILDCARD = re.compile(r"[*?\[\\]")
_OPTIONS = re2.Options()
_OPTIONS.log_errors, _OPTIONS.dot_nl = False, True


class Pattern(NamedTuple):
    text: str  # normalised; "" is the whole context
    is_exception: bool
    covers: Any  # matches the paths that the text names, and all below them

    def may_match_below(self, folder: str) -> bool:
        start = _WILDCARD.split(self.text, 1)[0]
        if start == self.text:
            return start.startswith(f"{folder}/")
        is_deep = "**" in self.text or self.text.count("/") > folder.count("/")
        return is_deep and (start.startswith(f"{folder}/") or f"{folder}/".startswith(start))


class Patterns:
    """A list of patterns, of which the last that matches decides. Paths are relative and use slashes."""

    def __init__(self, patterns: Iterable[Pattern] = ()) -> None:
        self.patterns = list(patterns)

    def deciding(self, path: str) -> Pattern | None:
        text = path.encode(errors="replace")
        return next((pattern for pattern in reversed(self.patterns) if pattern.covers.fullmatch(text)), None)

    def matches(self, path: str) -> bool:
        pattern = self.deciding(path)
        return pattern is not None and not pattern.is_exception

    def may_match_below(self, folder: str, *, exceptions: bool) -> bool:
        """Check whether an exception, or else an ordinary pattern, could name something inside a folder."""
        return any(one.may_match_below(folder) for one in self.patterns if one.is_exception == exceptions)


def parse_ignore_file(name: str, content: bytes) -> Patterns:
    """Parse a `.dockerignore`.

    Raises:
        UsageError: It is too large or not text, or has an invalid pattern.
    """
    if len(content) > BYTES_MAX:
        raise UsageError(f"{name} is larger than {BYTES_MAX >> 10} KiB", code=INVALID)
    try:
        lines = decode_text(content).split("\n")
    except ValueError as error:
        raise UsageError(f"cannot read {name}", why=str(error), code=INVALID) from error
    patterns = []
    for number, line in enumerate(lines, 1):
        if line.startswith("#") or not (text := line.strip()):
            continue
        try:
            pattern = compile_pattern(text.removeprefix("!").strip(), is_exception=text.startswith("!"))
        except ValueError as error:
            raise UsageError(f"{name}:{number}: invalid pattern {text[:80]!r}", code=INVALID) from error
        if pattern.text:  # Docker ignores "." and "/"
            patterns.append(pattern)
        if len(patterns) > PATTERNS_MAX:
            raise UsageError(f"{name} has more than {PATTERNS_MAX} patterns", code=INVALID)
    return Patterns(patterns)


def source_patterns(sources: Iterable[str]) -> Patterns:
    """Compile the sources of COPY. One that is not a valid pattern stands for the whole context."""
    patterns = []
    for source in dict.fromkeys(sources):
        try:
            patterns.append(compile_pattern(posixpath.normpath(f"/{source}")))
        except ValueError:
            patterns.append(compile_pattern("."))
    return Patterns(patterns)


def compile_pattern(written: str, *, is_exception: bool = False) -> Pattern:
    """Raises ValueError if the pattern is malformed."""
    text = posixpath.normpath(written).lstrip("/")
    text = "" if text == "." else text
    if not written or len(text) > 4096:
        raise ValueError("the pattern is empty or too long")
    parts = [_translate(token) for token in _TOKEN.findall(text)]
    if text.endswith("**"):
        parts[-1] = ".*"
    elif text.startswith("**") and not text.startswith("**/") and not _WILDCARD.search(text, 2):
        parts[0] = ".*"  # Docker compares only the end of the path with a pattern such as **.log
    try:
        expression = f"{''.join(parts)}(/.*)?" if text else ".*"
        return Pattern(text, is_exception, re2.compile(expression.encode(errors="replace"), _OPTIONS))
    except re2.error as error:
        raise ValueError("the pattern has an invalid range") from error


def _translate(token: str) -> str:
    if token in ("[", "\\"):
        raise ValueError("the pattern is unfinished")
    if token.startswith("**"):
        return "(.*/)?"
    if token.startswith("["):
        return token
    return {"*": "[^/]*", "?": "[^/]"}.get(token) or str(re2.escape(token[-1]))
