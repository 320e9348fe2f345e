"""Infers each CSV column's SQL type and number or date format from all its values, and rejects ambiguous ones."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Sequence
from functools import partial

from daemon.sql.importing.values import has_short_year, read_boolean, read_moment, read_number
from mesh.errors import UsageError

NAME_BYTES_MAX = 63
BIGINT_DIGITS = 18
NULLS = frozenset(("na", "n/a", "#n/a", "null", "nan", "-", "\\n"))
"""Spellings of a missing value. They count only in a column of numbers, dates or booleans."""

SPECIAL = frozenset(("nan", "infinity", "-infinity"))
POINTS, ORDERS = (".", ","), ("dmy", "mdy")
NUMERIC_TYPES = ("smallint", "integer", "bigint", "numeric", "real", "double precision")
DATE_TYPES = ("date", "timestamp without time zone", "timestamp with time zone")

Reader = Callable[[str], str | None]


def plain_name(text: str) -> str:
    """Turn a heading into a lower-case name: `Unit Price (€)` becomes `unit_price`."""
    kept = [char if unicodedata.category(char)[0] in "LMN" else " " for char in unicodedata.normalize("NFC", text)]
    return "_".join("".join(kept).lower().split()).encode()[:NAME_BYTES_MAX].decode(errors="ignore")


class Column:
    """Infers one CSV column's SQL type and format, by tracking which formats fit all of its values so far.

    Args:
        known_type: The type of the table's column, or "" if the table is new.
        point, order: The user's choice of decimal separator and of date order, if any.
    """

    def __init__(self, name: str, known_type: str, point: str | None, order: str | None) -> None:
        self.name, self._known_type = name, known_type
        self._readers: dict[str, Reader] = {} if known_type else {"boolean": read_boolean}
        if known_type in ("", *NUMERIC_TYPES):
            points = [point] if point else POINTS
            self._readers |= {each: partial(read_number, point=each, is_known=bool(known_type)) for each in points}
        if known_type in ("", *DATE_TYPES):
            self._readers |= {each: partial(read_moment, order=each) for each in ([order] if order else ORDERS)}
        self.is_empty = True
        self.notes: list[str] = []
        self._first_note = ""
        self._count = 0  # of values that were read
        self._null = self._short_year = ""  # an example of each
        self._ambiguous: tuple[int, str] | None = None
        self._fractional: set[str] = set()  # the decimal separators under which some value does not fit a bigint
        self._parts = 1  # the most that a date had: the day, a time, a zone

    def take(self, line: int, cell: str) -> None:
        """Drop the readings that this value rules out. Raises UsageError if it does not fit the table's column."""
        text = cell.strip()
        self.is_empty = self.is_empty and not text
        if text and self._first_note:  # the first value was text; that is worth a note if the second is not
            self.notes += [self._first_note] * (read_number(text, ".") is not None or bool(read_moment(text, "dmy")))
            self._first_note = ""
        if not text or not self._readers or (self._known_type and text.lower() in SPECIAL):
            return
        if text.lower() in NULLS:
            self._null = text
            return
        found = {name: value for name, read in self._readers.items() if (value := read(text)) is not None}
        if not found:
            self._give_up(line, text)
            return
        if len(found) < len(self._readers):
            self._readers = {name: self._readers[name] for name in found}
        for name, value in found.items():
            if name in ORDERS:
                self._parts = max(self._parts, value.count(" ") + 1)
            elif len(value) > BIGINT_DIGITS or not value.lstrip("-").isdigit():
                self._fractional.add(name)
        first, *others = found.values()
        if others and others[0] != first and self._ambiguous is None:
            self._ambiguous = line, text
        if not self._count and not found.keys().isdisjoint(ORDERS) and has_short_year(text):
            self._short_year = text
        self._count += 1

    def _give_up(self, line: int, text: str) -> None:
        if self._known_type:
            why = f"{text[:80]!r} is not a valid {self._known_type}, or is spelt unlike the values above it"
            raise UsageError(f"cannot read column {self.name} in line {line}", why=why, hint="nothing was imported")
        note = f"column {self.name} is text, because line {line} has {text[:80]!r}"
        if self._count:
            self.notes.append(note)
        else:
            self._first_note = note
        self._readers = {}

    def evidence(self) -> str | None:
        """Return the one spelling that fits all values, if only one does."""
        return next(iter(self._readers)) if self._count and len(self._readers) == 1 else None

    def decide(self, evidence: set[str | None], delimiter: str) -> None:
        """Settle on one reading. `evidence` has the spellings of the file's other columns.

        Raises:
            UsageError: Two readings give different values.
        """
        if not self._count and not self._known_type:
            self._readers = {}
        if len(self._readers) > 1 and self._ambiguous is not None:
            chosen = self._choose(*self._ambiguous, evidence & self._readers.keys(), delimiter)
            self._readers = {chosen: self._readers[chosen]}
        self._readers = dict(list(self._readers.items())[:1])
        if self._readers and self._null:
            self.notes.append(f"{self._null!r} in column {self.name} is imported as NULL")
        if self._readers and self._short_year:
            self.notes.append(f"two-digit years in column {self.name} are read as 1930 to 2029")

    def _choose(self, line: int, text: str, evidence: set[str | None], delimiter: str) -> str:
        if len(evidence) == 1 and evidence != {delimiter}:  # between commas, "1,2" is more often a list
            return str(next(iter(evidence)))
        if "dmy" in self._readers:
            if re.match(r"\d+\.", text):  # no locale writes the month first with dots
                return "dmy"
            why, hint = "the day or the month may come first", "use --dates dmy or --dates mdy"
        else:
            if delimiter == "," and "." in text and not evidence:  # a decimal comma would have changed the delimiter
                return "."
            why, hint = "its separator may mark decimals or thousands", "use --decimal . or --decimal ,"
        raise UsageError(f"{text!r} in line {line}, column {self.name}, is ambiguous", why=why, hint=hint)

    def convert(self, cell: str) -> str | None:
        """Return a value in PostgreSQL's spelling, or None for NULL."""
        for read in self._readers.values():
            text = cell.strip()
            if self._known_type and text.lower() in SPECIAL:
                return text
            return None if not text or text.lower() in NULLS else read(text)
        return cell or None

    def new_type(self) -> str:
        spelling = next(iter(self._readers), "text")
        if spelling in POINTS:
            return "numeric" if spelling in self._fractional else "bigint"
        if spelling in ORDERS:
            return ("date", "timestamp", "timestamptz")[self._parts - 1]
        return spelling


def unique_names(header: Sequence[str]) -> list[str]:
    """Name the columns of a new table."""
    names: list[str] = []
    for number, heading in enumerate(header, 1):
        name = plain_name(heading) or f"column_{number}"
        while name in names:
            name = f"{name.encode()[: NAME_BYTES_MAX - 8].decode(errors='ignore')}_{number}"
            number += 1
        names.append(name)
    return names
