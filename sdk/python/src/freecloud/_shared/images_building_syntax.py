# Generated from daemon/apps/images/building_syntax.py by `make docs`. Do not edit.
"""Splits a Dockerfile into instructions, and expands variables in their words.

Source: the Dockerfile reference, and BuildKit's `frontend/dockerfile/parser` and `shell` packages.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import NamedTuple

from freecloud._shared.text_files import decode_text
from freecloud.errors import UsageError

INVALID = "build.dockerfile"
BYTES_MAX = 512 << 10
VALUE_CHARACTERS_MAX = 8192
NESTING_MAX = 16

KEYWORDS = frozenset({
    "ADD", "ARG", "CMD", "COPY", "ENTRYPOINT", "ENV", "EXPOSE", "FROM", "HEALTHCHECK", "LABEL", "MAINTAINER", "ONBUILD",
    "RUN", "SHELL", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR",
})  # fmt: skip

_DIRECTIVE = re.compile(r"#\s*(syntax|escape|check)\s*=(.*)", re.IGNORECASE)
_WORD = re.compile(r"""(?:[^\s"'\\]++|\\.?|"(?:[^"\\]++|\\.)*+"?|'[^']*+'?)++""")
_HEREDOC = re.compile(r"\d*<<(-?)([^<]*)")
_NAME = re.compile(r"\w+")
_OPERATOR = re.compile(r":?[-+?]|##?|%%?|//?")


class Instruction(NamedTuple):
    line: int
    keyword: str  # upper case
    flags: tuple[str, ...]  # such as "--from=build"
    rest: str  # after the flags, with continued lines joined
    heredocs: tuple[str, ...]  # the lines of its heredocs, including their last ones
    written: tuple[str, ...]  # its other lines

    @property
    def text(self) -> str:
        return " ".join(filter(None, (self.keyword, *self.flags, self.rest)))

    def flag(self, name: str) -> str | None:
        """Return the value of the first flag of this name, or None."""
        parts = (flag.partition("=") for flag in self.flags)
        return next((value for key, _, value in parts if key == f"--{name}"), None)

    def arguments(self) -> list[str]:
        """Return the items of a JSON list, or else the words with their quotes."""
        return _json_list(self.rest) or words_of(self.rest)


class Script(NamedTuple):
    """A parsed Dockerfile."""

    name: str
    directives: dict[str, str]
    instructions: list[Instruction]

    def mistake(self, line: int, what: str, hint: str = "") -> UsageError:
        return UsageError(f"{self.name}:{line}: {what}", hint=hint, code=INVALID)


def parse_script(name: str, content: bytes) -> Script:
    """Parse a Dockerfile in UTF-8 or UTF-16, with any line endings.

    Raises:
        UsageError: It is too large or not text, or has an unknown instruction or an unfinished heredoc.
    """
    if len(content) > BYTES_MAX:
        raise UsageError(f"{name} is larger than {BYTES_MAX >> 10} KiB", code=INVALID)
    try:
        lines = decode_text(content).replace("\r\n", "\n").split("\n")
    except ValueError as error:
        raise UsageError(f"cannot read {name}", why=str(error), code=INVALID) from error
    script, at = Script(name, {}, []), 0
    while at < len(lines) and (found := _DIRECTIVE.fullmatch(lines[at].strip())):
        script.directives[found[1].lower()] = found[2].strip()
        at += 1
    if script.directives.get("escape", "\\") not in ("\\", "`"):
        raise script.mistake(1, "the escape character must be \\ or `")
    last_use = {line.lstrip("\t"): number for number, line in enumerate(lines)}
    while at < len(lines):
        if _is_empty(lines[at]):
            at += 1
        else:
            at = _read_instruction(script, lines, at, last_use)
    return script


def _is_empty(line: str) -> bool:
    return line.lstrip()[:1] in ("", "#")


def _read_instruction(script: Script, lines: list[str], start: int, last_use: Mapping[str, int]) -> int:
    """Add the instruction that begins at this index, and return the index of the line after it."""
    escape, parts, at = script.directives.get("escape", "\\"), [], start
    while at < len(lines):
        line, at = lines[at], at + 1
        if not _is_empty(line):
            is_continued = line.rstrip(" \t").endswith(escape)
            parts.append(line.rstrip(" \t")[:-1] if is_continued else line)
            if not is_continued:
                break
    written, joined = tuple(lines[start:at]), "".join(parts).strip()
    keyword = joined.split(None, 1)[0] if joined else escape
    if keyword.upper() not in KEYWORDS:
        raise script.mistake(start + 1, f"unknown instruction {keyword[:40]!r}")
    flags, rest = [], ""
    for flag in _WORD.finditer(joined, len(keyword)):
        if not flag[0].startswith("--"):
            rest = joined[flag.start() :]
            break
        flags.append(flag[0])
    body = at
    if keyword.upper() in ("RUN", "COPY", "ADD", "ONBUILD") and "<<" in rest and not _json_list(rest):
        words = words_of(rest)
        for word, following in zip(words, [*words[1:], ""], strict=True):
            if found := _HEREDOC.fullmatch(word):
                end = re.sub(r"""["'\\]""", "", found[2] or following)
                if found[2] or (end and last_use.get(end, -1) >= at):  # `1 << 2` is arithmetic
                    at = _skip_heredoc(script, lines, at, end, "\t" if found[1] else "")
    heredocs = tuple(lines[body:at])
    script.instructions.append(Instruction(start + 1, keyword.upper(), tuple(flags), rest, heredocs, written))
    return at


def _skip_heredoc(script: Script, lines: list[str], start: int, end: str, indent: str) -> int:
    for at in range(start, len(lines)):
        if lines[at].lstrip(indent) == end:
            return at + 1
    raise script.mistake(start, f"the heredoc has no last line {end[:40]!r}")


def words_of(text: str) -> list[str]:
    """Split at white space outside quotes. The words keep their quotes."""
    return _WORD.findall(text)


def _json_list(text: str) -> list[str]:
    if not text.startswith("["):
        return []
    try:
        items = json.loads(text)
    except ValueError, RecursionError:
        return []
    return items if all(isinstance(item, str) for item in items) else []


def expand(word: str, variables: Mapping[str, str]) -> str:
    """Remove a word's quotes and replace its variables.

    Raises:
        ValueError: A `${...}` is malformed or requires a missing variable, or the result is too long.
    """
    return _Expansion(word, variables).until("", 0)


class _Expansion:
    def __init__(self, word: str, variables: Mapping[str, str]) -> None:
        self._word, self._variables, self._at = word, variables, 0

    def until(self, ends: str, depth: int) -> str:
        """Read up to the first unquoted character of `ends`."""
        if depth > NESTING_MAX:
            raise ValueError("variables are nested too deeply")
        result, quote = "", ""
        while (character := self._peek()) and (quote or character not in ends):
            self._at += 1
            if character in "\"'" and quote in ("", character):
                quote = "" if quote else character
            elif character == "\\" and (not quote or (quote == '"' and self._peek() in ('"', "$", "\\"))):
                result, self._at = result + self._peek(), self._at + 1
            else:
                result += self._variable(depth) if character == "$" and quote != "'" else character
            if len(result) > VALUE_CHARACTERS_MAX:
                raise ValueError(f"a value is longer than {VALUE_CHARACTERS_MAX} characters")
        return result

    def _peek(self) -> str:
        return self._word[self._at : self._at + 1]

    def _take(self, pattern: re.Pattern[str] | str) -> str:
        found = re.compile(pattern).match(self._word, self._at)
        self._at = found.end() if found else self._at
        return found[0] if found else ""

    def _variable(self, depth: int) -> str:
        if not self._take("{"):
            return self._variables.get(name, "") if (name := self._take(_NAME)) else "$"
        name, operator = self._take(_NAME), self._take(_OPERATOR)
        is_replacement = operator.startswith("/")
        operand = self.until("/}" if is_replacement else "}", depth + 1) if operator else ""
        replacement = self.until("}", depth + 1) if is_replacement and self._take("/") else ""
        if not name or not self._take("}"):
            raise ValueError(f"invalid variable in {self._word[:80]!r}")
        value = self._variables.get(name, "")
        is_set = bool(value) if operator.startswith(":") else name in self._variables
        if operator.endswith("?") and not is_set:
            raise ValueError(f"{name}: {operand or 'the build argument is not set'}")
        if operator.endswith("-"):
            return value if is_set else operand
        if operator.endswith("+"):
            return operand if is_set else ""
        return _edited(value, operator, operand, replacement) if operator[:1] in ("#", "%", "/") else value


def _edited(value: str, operator: str, pattern: str, replacement: str) -> str:
    """Apply the shell's `#`, `%` or `/`, or their doubled forms."""
    from freecloud import _re2 as re2

    star = ".*?" if operator in ("#", "%") else ".*"
    parts = [{"*": star, "?": "."}.get(character) or re2.escape(character) for character in pattern]
    if operator.startswith("%"):
        return str(re2.sub("^" + "".join(reversed(parts)), "", value[::-1], count=1))[::-1]
    if operator.startswith("#"):
        return str(re2.sub("^" + "".join(parts), "", value, count=1))
    return str(re2.sub("".join(parts), lambda found: replacement, value, count=int(operator == "/")))
