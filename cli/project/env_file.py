"""Reads the values of `--env-file`, with the meaning that Docker Compose and the dotenv libraries share.

No shell runs, and the user's own environment is not read. Messages give line numbers and never quote a value.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

from cli import output
from daemon.base.dotenv import NO_ASSIGNMENT, Entry, read_entries
from mesh.errors import UsageError
from mesh.text_files import STRAY_BYTE, read_text

FILE_BYTES_MAX = 256 * 1024
NAME_LENGTH_MAX = 128

_NAME = re.compile(r"[A-Za-z0-9_]+")
_REFERENCE = r"\$\{(?P<name>\w+)(?:(?P<operator>:?-)(?P<default>[^${}]*))?\}|\$(?P<bare>\w+)"
_IN_PLAIN = re.compile(_REFERENCE)
_IN_DOUBLE_QUOTES = re.compile(rf"\\(?P<escaped>.)|{_REFERENCE}", re.DOTALL)
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t", "\\": "\\", '"': '"', "'": "'", "$": "$", "\n": ""}


class EnvFile(NamedTuple):
    """The variables parsed from one `.env` file, and the parser's warnings."""

    values: dict[str, str]
    warnings: list[str]


def read_env_file(path: Path) -> EnvFile:
    """Read and parse a file.

    Raises:
        UsageError: The file is unreadable, or has a mistake. The message starts with `FILE:LINE:`.
    """
    return parse_env(read_text(path, FILE_BYTES_MAX, "surrogateescape"), str(path))


def parse_env(text: str, file_name: str) -> EnvFile:
    """Parse the text of a file; see `read_env_file`."""
    return _Reader(file_name).read(text)


class _Reader:
    def __init__(self, file_name: str) -> None:
        self._file_name = file_name
        self._line = 1
        self._size = 0
        self._values: dict[str, str] = {}
        self._warnings: list[str] = []

    def read(self, text: str) -> EnvFile:
        for entry in read_entries(text, quotes="'\"`"):
            self._line = entry.line
            if entry.mistake:
                raise self._error(*entry.mistake)
            if entry.sign == "=":
                self._assign(entry)
            elif entry.sign or entry.name not in self._values:  # `export NAME` may follow its assignment
                raise self._error(*NO_ASSIGNMENT)
        return EnvFile(self._values, self._warnings)

    def _assign(self, entry: Entry) -> None:
        name = entry.name
        if not _NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
            hint = f"use up to {NAME_LENGTH_MAX} letters, digits and underscores"
            raise self._error("invalid variable name before the =", hint)
        if "\0" in entry.value:
            raise self._error("the line contains a NUL character", "save the file as UTF-8 text")
        value = self._value(entry)
        if STRAY_BYTE.search(value):
            raise self._error(f"the value of {name} is not valid UTF-8", "save the file as UTF-8")
        if name[0].isdigit():
            self._warn("the name starts with a digit, so a shell may drop it; its value is also in $SECRETS_DIR")
        if self._values.get(name, value) != value:
            self._warn(f"{name} is set again; the last value is used")
        self._values[name] = value

    def _value(self, entry: Entry) -> str:
        name = entry.name
        if entry.quote == '"':
            return self._expand(name, entry.value, _IN_DOUBLE_QUOTES)
        if entry.quote == "`":
            self._warn(f"the value of {name} is in backticks; it is stored as text and not run as a command")
        if entry.quote:
            return entry.value
        value = re.split(r"\s#", entry.value, maxsplit=1)[0].strip()
        if value[:1] in ("“", "‘", "„") and value[-1] in "”’“":
            raise self._error(f"the value of {name} is in typographic quotes", "use \" or ' instead")
        if value.startswith("-----BEGIN ") and "-----END " not in value:
            raise self._error(f"the value of {name} spans several lines without quotes", "put it in double quotes")
        return self._expand(name, value, _IN_PLAIN)

    def _expand(self, name: str, value: str, pattern: re.Pattern[str]) -> str:
        """Replace escapes, and `${NAME}` with the value from an earlier line."""
        if re.search(r"(?<!\\)\$\(.{1,200}\)", value):
            self._warn(f"the value of {name} contains $(...); it is stored as text and not run as a command")

        def replacement(found: re.Match[str]) -> str:
            if escaped := found.groupdict().get("escaped"):
                return _ESCAPES.get(escaped, found[0])
            if found["bare"]:  # the libraries disagree about $NAME, and passwords often contain a $
                if found["bare"] in self._values:
                    self._warn(f"$NAME in the value of {name} is stored as text; write ${{NAME}} to insert a variable")
                return found[0]
            known = self._values.get(found["name"])
            if found["operator"] and (known is None or (not known and found["operator"] == ":-")):
                return found["default"]
            if known is None:
                self._warn(
                    f"${{...}} in the value of {name} names no variable of an earlier line; it is stored as text"
                )
                return found[0]
            self._size += len(known)
            if self._size > FILE_BYTES_MAX:
                raise self._error(f"the variables expand to more than {FILE_BYTES_MAX >> 10} KiB", "")
            return known

        return pattern.sub(replacement, value)

    def _warn(self, text: str) -> None:
        warning = f"{self._file_name}:{self._line}: {text}"
        if warning not in self._warnings[-3:]:
            self._warnings.append(warning)

    def _error(self, cause: str, hint: str) -> UsageError:
        return UsageError(f"{self._file_name}:{self._line}: {cause}", hint=hint)


def read_env_files(paths: list[Path]) -> dict[str, str]:
    """Merge the files; later ones win."""
    values: dict[str, str] = {}
    for path, file in [(path, read_env_file(path)) for path in paths]:
        values |= file.values
        for warning in file.warnings if file.values else [f"{path} sets no variables"]:
            output.warn(warning)
    return values
