"""Tells numbers from codes and lists, and finds a file's decimal separator.

Few values have only one reading: `1.250` is a fraction or a thousand, `1.10` a price or a position, and `1,2` a
fraction or a list. Such a value proves nothing about another column.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from daemon.sql.importing.values import read_number

POINTS = (".", ",")

CODE_HEADING = re.compile(
    r"(.+_)?(ids?|codes?|sku|ref|version|nr|tags|wbs)|.+(_no|nummer)|(art|artikel|pos)nr"
    r"|(pos|position|release|section|chapter|article|artikel|item|part|account|konto)(_number)?"
)
"""Names of columns in which a point or a comma belongs to a code or a list."""

QUANTITY_HEADING = re.compile(
    r"(^|_)(price|cost|amount|total|salary|weight|qty|quantity|lon|lng|longitude)($|_)|preis|betrag|menge"
)
"""Names of columns that hold no codes, whatever their values look like."""

PHONE_HEADING = re.compile(r"(.+_)?(tel|telefon|(tele)?phone|fax)(_number|_no|nummer)?")

AMOUNT = re.compile(r"-?[€$£¥₽₹]\s?(.{1,30})|(.{1,30}?)\s?(?:[€$£¥₽₹%]|EUR|USD|CHF|kr|zł|Kč)")

PAIR = re.compile(r"(\d{1,9}),(\d{1,9})")

PATTERNS = {
    "code": r"\d+(?:\.\d{1,3})*|\d+(?:,\d+)*",
    "triples": r"\d{3}(?:[., ]\d{3})*|\d{1,3}(?:\.\d{3}){3}",  # an article number, a list of ids, an IP address
    "round thousand": r".*[., ]000\b.*",
    "ends in 0": r".*\.\d\d0",
    "outline": r"\d{1,4}(?:\.(?:0|[1-9]\d?))?",  # a position or a version
    "month": r"(?:1[0-2]|[1-9])\.(?:19|20)\d\d|(?:19|20)\d\d\.(?:0[1-9]|1[0-2])",
    "phone": r"\d+(?:[. ]\d{3,})*",
    "whole float": r"\d+(?:\.0)?",  # as pandas writes a column of ids with gaps
    "below tenth": r"\d+\.\d",
    "tenth": r"\d+\.10",
    "cents": r"-?\d+(?:,\d\d)?",
    "whole": r"-?[1-9]\d{0,2}",
    "separator": r".*\d[^\d]\d.*",
    "several groups": r".*[.,]\d{3}[.,]\d{3}",
    # No code or list has a sign, an exponent, two kinds of separator, or zeros like those of a fraction.
    "quantity": r"[^\d].*|.*[^\d]|.*[eE].*|.*\..*,.*|.*,.*\..*|0[.,]\d\d+|0,\d|\d+,0\d*|\d{1,3}\.\d{4,}",
}
SHAPES = {name: re.compile(pattern) for name, pattern in PATTERNS.items()}


class Shapes:
    """Records which of the `SHAPES` every number of a column has, and which some number has."""

    def __init__(self) -> None:
        self.every, self.some = set(SHAPES), set[str]()
        self._widths: set[int] = set()
        self._integer_widths: set[int] = set()
        self._is_ascending = True  # as a list such as 3,4 is, and few columns of fractions are throughout

    def take(self, text: str) -> None:
        if text.isdigit():
            if len(text) in self._integer_widths:  # it has the same shapes as the other
                return
            self._integer_widths.add(len(text))
        self.every = {name for name in self.every if SHAPES[name].fullmatch(text)}
        self.some.update([name for name in SHAPES.keys() - self.some if SHAPES[name].fullmatch(text)])
        self._widths.add(len(text))
        if self._is_ascending and (pair := PAIR.fullmatch(text)):
            self._is_ascending = int(pair[1]) < int(pair[2])

    def may_be_lists(self, heading: str) -> bool:
        return self._is_ascending and not QUANTITY_HEADING.search(heading)

    def is_code(self, heading: str, *, is_fraction_after_point: bool) -> bool:
        """Check whether the values may be codes or lists, which a numeric type would alter."""
        if "separator" not in self.some or "whole float" in self.every:
            return False
        if "phone" in self.every and PHONE_HEADING.fullmatch(heading):
            return True
        if "code" in self.every and CODE_HEADING.fullmatch(heading):
            return True
        if QUANTITY_HEADING.search(heading):
            return False
        if "month" in self.every:
            return True
        if "outline" in self.every and {"below tenth", "tenth"} <= self.some:  # 1.9 and 1.10
            return True
        if "triples" not in self.every or "round thousand" in self.some:
            return False
        return "ends in 0" in self.every or not is_fraction_after_point

    def has_one_width(self) -> bool:
        return len(self._widths) == 1

    def looks_grouped(self) -> bool:
        """Check for values such as 40 and 1.250. A program that pads fractions with zeros would write 40.000."""
        return {"whole", "ends in 0"} <= self.some

    def is_proof(self, delimiter: str) -> bool:
        """Check whether the values, which fit only one decimal separator, can be nothing but numbers."""
        if "quantity" in self.some or ("several groups" in self.some and not self.has_one_width()):
            return True
        return delimiter == ";" and "cents" in self.every


class Evidence(NamedTuple):
    """The evidence of all columns on the file's notation."""

    delimiter: str
    proven: frozenset[str]
    """The decimal separators and date orders of values that have no other reading."""

    suggested: frozenset[str]
    """The decimal separators of columns that may also hold codes or lists."""

    def only(self, spellings: Iterable[str]) -> str | None:
        """Return the one of these spellings that is proven, if only one is."""
        found = self.proven.intersection(spellings)
        return next(iter(found)) if len(found) == 1 else None

    def has(self, point: str) -> bool:
        return point in self.proven or point in self.suggested


def points_of_amount(text: str) -> list[str]:
    """Return the decimal separators that fit an amount such as `0,12 €`. Other text fits none."""
    found = AMOUNT.fullmatch(text)
    return [point for point in POINTS if found and read_number(found[1] or found[2], point)]
