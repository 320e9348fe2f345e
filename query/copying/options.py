"""Parses and validates the options of COPY.

Source: PostgreSQL 15, `ProcessCopyOptions` in `src/backend/commands/copy.c`.
"""

from __future__ import annotations

from collections.abc import Sequence

from mesh.dataclass import dataclass
from query.bind.coercions import located
from query.errors import POSTGRES_HINT, SqlError

TRUE = frozenset(("true", "on", "1"))
FALSE = frozenset(("false", "off", "0"))
NOT_DELIMITERS = frozenset("\\.abcdefghijklmnopqrstuvwxyz0123456789")
UTF8 = frozenset(("utf8", "utf-8", "unicode"))

TEXTS = frozenset(("delimiter", "null", "quote", "escape", "encoding"))
FORCED = ("force_quote", "force_not_null", "force_null")

Given = str | tuple[str, ...] | None
"""What a statement says of an option: a word, names in brackets (`*`: all), or nothing, which means yes."""


@dataclass(frozen=True, slots=True)
class CopyOptions:
    """The effective options of a COPY statement, named as in PostgreSQL."""

    format: str = "text"  # text, csv, binary
    delimiter: str = "\t"
    null: str = "\\N"
    header: bool = False
    matches: bool = False  # the header has to name the columns
    quote: str = '"'
    escape: str = '"'
    force_quote: tuple[str, ...] = ()  # names of columns, or *
    force_not_null: tuple[str, ...] = ()
    force_null: tuple[str, ...] = ()


def read_options(given: Sequence[tuple[str, Given]], *, is_from: bool, places: Sequence[int] = ()) -> CopyOptions:
    """The options of a statement; `places` are where they stand in it, if that is known.

    Raises:
        SqlError: There is no such one, or it does not go with the others.
    """
    found = dict(given)
    for number, (name, value) in enumerate(given):
        with located(places[number] if number < len(places) else -1):
            _check_alone(name, value, is_from=is_from)
    style = str(found.get("format") or "text")
    is_csv = style == "csv"
    header = found.get("header", "false")
    quote = str(found.get("quote", '"'))
    options = CopyOptions(
        style,
        str(found.get("delimiter", "," if is_csv else "\t")),
        str(found.get("null", "" if is_csv else "\\N")),
        header is None or str(header).lower() in (*TRUE, "match"),
        header == "match",
        quote,
        str(found.get("escape", quote)),
        *(tuple(found.get(name) or ()) for name in FORCED),
    )
    _check(options, found, is_from=is_from)
    if str(found.get("encoding", "utf8")).lower() not in UTF8:
        raise SqlError("0A000", f"COPY with encoding {found['encoding']} is not supported", hint=POSTGRES_HINT)
    return options


def _check_alone(name: str, value: Given, *, is_from: bool) -> None:
    """Is there such an option, and may it be this?"""
    word = "true" if value is None else str(value).lower()
    if name == "format":
        if value not in ("text", "csv", "binary"):
            raise SqlError("22023", f'COPY format "{value}" not recognized')
    elif name == "freeze":
        if word not in TRUE | FALSE:
            raise SqlError("42601", "freeze requires a Boolean value")
    elif name == "header":
        if word == "match" and not is_from:
            raise SqlError("0A000", 'cannot use "match" with HEADER in COPY TO')
        if word not in TRUE | FALSE | {"match"}:
            raise SqlError("42601", 'header requires a Boolean value or "match"')
    elif name in FORCED:
        if not isinstance(value, tuple):
            raise SqlError("22023", f'argument to option "{name}" must be a list of column names')
    elif name not in TEXTS:
        raise SqlError("42601", f'option "{name}" not recognized')
    elif not isinstance(value, str):
        raise SqlError("42601", f"{name} requires a parameter")


def _check(options: CopyOptions, found: dict[str, Given], *, is_from: bool) -> None:
    """Do they go together? In PostgreSQL's order."""
    delimiter, null, quote, escape = options.delimiter, options.null, options.quote, options.escape
    is_csv = options.format == "csv"
    if options.format == "binary":
        for name in ("delimiter", "null"):
            if name in found:
                raise SqlError("42601", f"cannot specify {name.upper()} in BINARY mode")
    if len(delimiter.encode()) != 1:
        raise SqlError("0A000", "COPY delimiter must be a single one-byte character")
    if delimiter in "\r\n":
        raise SqlError("22023", "COPY delimiter cannot be newline or carriage return")
    if "\r" in null or "\n" in null:
        raise SqlError("22023", "COPY null representation cannot use newline or carriage return")
    if not is_csv and delimiter in NOT_DELIMITERS:
        raise SqlError("22023", f'COPY delimiter cannot be "{delimiter}"')
    if options.format == "binary" and options.header:
        raise SqlError("0A000", "cannot specify HEADER in BINARY mode")
    for name, value in (("quote", quote), ("escape", escape)):
        if not is_csv and name in found:
            raise SqlError("0A000", f"COPY {name} available only in CSV mode")
        if is_csv and len(value.encode()) != 1:
            raise SqlError("0A000", f"COPY {name} must be a single one-byte character")
        if is_csv and name == "quote" and delimiter == quote:
            raise SqlError("22023", "COPY delimiter and quote must be different")
    for name, is_of_from in (("force_quote", False), ("force_not_null", True), ("force_null", True)):
        words = name.replace("_", " ")
        if name in found and not is_csv:
            raise SqlError("0A000", f"COPY {words} available only in CSV mode")
        if name in found and is_of_from != is_from:
            raise SqlError("0A000", f"COPY {words} only available using COPY {'FROM' if is_of_from else 'TO'}")
    if delimiter in null:
        raise SqlError("0A000", "COPY delimiter must not appear in the NULL specification")
    if is_csv and quote in null:
        raise SqlError("0A000", "CSV quote character must not appear in the NULL specification")
