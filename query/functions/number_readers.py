"""`to_number`, which parses text according to a numeric format pattern.

As in PostgreSQL, parsing continues when the input lacks an element of the pattern.

Source: PostgreSQL 15, `formatting.c`.
"""

from __future__ import annotations

from decimal import Decimal

from query.context import interrupts
from query.errors import unsupported
from query.functions.library import Library
from query.functions.number_pictures import DIGITS, Picture, picture
from query.functions.powers import power
from query.values.numerics import EXACT, fitted, parsed, printed

LIBRARY = Library()

OF_NUMBERS = frozenset("0123456789.,+-")


class Reader:
    """Parses the input of `to_number`, one element of the format pattern at a time."""

    def __init__(self, text: str, shown: Picture) -> None:
        self.text = text
        self.shown = shown
        self.at = 0
        self.sign = ""
        self.digits = ""
        self.before = self.behind = 0  # how many digits were read
        self.has_point = False

    @property
    def _next(self) -> str:
        return self.text[self.at : self.at + 1]

    def read(self) -> str:
        for pattern, character in interrupts.checked(self.shown.parts):
            if self.at >= len(self.text):
                break
            if character:
                self.at += 1
            elif pattern.upper() in DIGITS:
                self._digit(pattern in "90")
                self.at += 1
            else:
                self._other(pattern.upper())
        return self.sign + self.digits.removesuffix(".")

    def _other(self, pattern: str) -> None:
        signs = {"MI": "-", "PL": "+", "SG": "+-"}.get(pattern, "")
        if signs:
            if self._next in signs:
                self.sign = self._next
                self.at += 1
            else:
                self._skip(1)
        elif pattern in (",", "G"):
            self.at += self._next == "," and not self.shown.is_tight
        elif pattern == "L":
            self._skip(1)
        elif pattern == "TH" and not self.shown.has_point:
            self._skip(2)

    def _skip(self, count: int) -> None:
        """So many characters, but none that belongs to a number."""
        while count and self._next and self._next not in OF_NUMBERS:
            self.at += 1
            count -= 1

    def _digit(self, is_digit: bool) -> None:
        """Read one, or the point, whichever comes; the caller goes on behind it."""
        if self._next == " ":
            self.at += 1
        if is_digit and not self.sign and not self.before + self.behind:
            self._leading_sign()
        if not self._next:
            return
        is_read = False
        if self._next in "0123456789":
            if self.has_point and self.behind == self.shown.behind:
                return
            self.digits += self._next
            self.behind += self.has_point
            self.before += not self.has_point
            is_read = True
        elif self.shown.has_point and not self.has_point and self._next == ".":
            self.digits += "."
            self.has_point = is_read = True
        if not self.sign and self.before + self.behind:
            self._trailing_sign(is_read)

    def _leading_sign(self) -> None:
        if self._next in ("-", "+"):
            self.sign = self._next
            self.at += 1
        elif self._next == "<" and self.shown.has("PR"):
            self.sign = "-"
            self.at += 1

    def _trailing_sign(self, is_read: bool) -> None:
        """The sign of S stands right behind the last digit; that of the others where no digit is any more."""
        if self.shown.has("S") and is_read:
            following = self.text[self.at + 1 : self.at + 2]
            if following and following in "+-":
                self.sign = following
                self.at += 1
        elif not is_read and not self.shown.has("S") and self.shown.has("MI", "PL", "SG") and self._next in "+-":
            self.sign = self._next


@LIBRARY.scalar("numeric_to_number")
def to_number(text: str, format_text: str) -> str | None:
    if not format_text:
        return None
    shown = picture(format_text)
    for pattern in ("EEEE", "RN"):
        if shown.has(pattern):
            raise unsupported(f'"{pattern}" for input')
    reader = Reader(text, shown)
    number = parsed(reader.read())
    precision = shown.before + shown.shift + reader.behind
    number = fitted(number, (precision << 16 | reader.behind) + 4)
    if shown.has("V"):
        number = EXACT.multiply(number, power(Decimal(10), Decimal(-shown.shift)))
    return printed(number)
