"""`to_char` for numbers.

The number is rounded to the format's precision and then written element by element. A number with too many digits is
shown as `#` characters.

Source: PostgreSQL 15, `formatting.c`; the signs are those of the C locale.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from decimal import Decimal

from query.context import interrupts
from query.functions.floats import Float, stored
from query.functions.integers import bounded, wrapped
from query.functions.library import Library, Scalar
from query.functions.number_pictures import DIGITS, Picture, picture
from query.functions.numerics import numeric_to_int4, rounded
from query.values.numbers import float8_text, invalid
from query.values.numerics import EXACT, printed

LIBRARY = Library()

ROMAN = {1000: "M", 900: "CM", 500: "D", 400: "CD", 100: "C", 90: "XC", 50: "L", 40: "XL", 10: "X", 9: "IX"} | {
    5: "V", 4: "IV", 1: "I"
}  # fmt: skip
ROMAN_WIDTH = 15


def roman(number: int) -> str:
    if not 1 <= number < 4000:
        return "#" * ROMAN_WIDTH
    found = ""
    for value, letters in ROMAN.items():
        count, number = divmod(number, value)
        found += letters * count
    return found


def ordinal(digits: str) -> str:
    """The ending of an English number: 1st, 2nd, 3rd, 11th."""
    if not digits[-1:].isdigit():
        raise invalid("numeric", digits)
    if digits[-2:-1] == "1":
        return "th"
    return {"1": "st", "2": "nd", "3": "rd"}.get(digits[-1], "th")


END = "\0"
"""What PostgreSQL writes where a number has run out of digits: the text ends there, whatever the picture has yet."""


def _until_end(pieces: Iterable[str]) -> str:
    return "".join(pieces).partition(END)[0]


class Writer:
    """Formats one number for `to_char`. `digits` includes the decimal point, and is left-padded with spaces."""

    def __init__(self, shown: Picture, digits: str, sign: str, before: int, behind: int) -> None:
        self.shown = shown
        self.behind = behind
        self.digits = digits
        self.sign = sign
        whole = digits.partition(".")[0]
        self.blanks = max(before - len(whole), 0)
        self.is_tight = shown.is_tight
        self.has_zeros = shown.first_zero > 0
        self.first_zero = shown.first_zero - 1 if shown.first_zero else 0
        self.in_brackets = shown.has("PR") and not (self.is_tight and sign == "+")
        self.sign_at = shown.sign
        if self.sign_at == "before" and before == shown.digits_before_sign:
            self.sign_at = "behind"
        # MI, PL and SG write the sign where they stand.
        if shown.has("MI", "PL", "SG"):
            self.has_sign = not (shown.has("PL") and not shown.has("MI", "SG"))
        else:
            self.has_sign = sign == "+" and self.is_tight and not shown.has("S")
        self.count = behind + before - 1
        self.last_needed = self._last_needed()
        if not self.has_sign and not self.blanks:
            self.count += 1
        self.at = 0  # in the digits
        self.place = 0  # in the picture's
        self.has_begun = False
        self.found: list[str] = []

    def _last_needed(self) -> int | None:
        """With FM zeros at the end are left out: the last digit that isn't, or the point; None: nothing is left out."""
        point = self.digits.find(".")
        if not (self.is_tight and self.shown.has_point) or point < 0:
            return None
        last = max(len(self.digits.rstrip("0")) - 1, point)
        if self.shown.last_zero > self.blanks:
            last = max(last, min(len(self.digits) - 1, self.shown.last_zero - self.blanks))
        return last

    def write(self) -> str:
        for pattern, character in interrupts.checked(self.shown.parts):
            if pattern.upper() in DIGITS:
                self._digit(pattern.upper())
            else:
                self.found.append(character or self._other(pattern))
        return _until_end(self.found)

    @property
    def _is_only_point_needed(self) -> bool:
        return self.last_needed is not None and self.digits[self.last_needed] == "."

    @property
    def _is_leading_zero(self) -> bool:
        """The one before a point, which only a 0 in the picture shows."""
        return not self.has_zeros and self.at == 0 and self.digits[:1] == "0" and self.behind != 0

    def _digit(self, pattern: str) -> None:
        self.has_begun = False
        is_reached = self.place >= self.blanks or (self.has_zeros and self.first_zero == self.place)
        if not self.has_sign and is_reached and (not self._is_leading_zero or self._is_only_point_needed):
            self._leading_sign()
        if self.place < self.blanks:
            if self.has_zeros and self.first_zero <= self.place:
                self.found.append("0")
                self.has_begun = True
            elif not self.is_tight:
                self.found.append(" ")
        else:
            self._number_digit(pattern)
            self.at = min(self.at + 1, len(self.digits))
        end = self.count + (self.blanks > 0) + self.shown.has_point
        if self.last_needed is not None and self.last_needed == self.at:
            end = self.place
        if self.place + 1 == end:
            self._trailing_sign()
        self.place += 1

    def _number_digit(self, pattern: str) -> None:
        digit = self.digits[self.at : self.at + 1]
        if digit == ".":
            self.found.append(digit)
        elif self.last_needed is not None and self.at > self.last_needed and pattern != "0":
            return
        elif self._is_leading_zero:
            if not self.is_tight:
                self.found.append(" ")
            elif self._is_only_point_needed:
                self.found.append("0")
        else:
            self.found.append(digit or END)
            self.has_begun = True

    def _leading_sign(self) -> None:
        if self.shown.has("S"):
            if self.sign_at == "before":
                self.found.append(self.sign)
                self.has_sign = True
            return
        if self.in_brackets:
            self.found.append(" " if self.sign == "+" else "<")
        elif self.sign == "-":
            self.found.append("-")
        elif not self.is_tight:
            self.found.append(" ")
        self.has_sign = True

    def _trailing_sign(self) -> None:
        if self.has_sign and self.in_brackets:
            self.found.append(" " if self.sign == "+" else ">")
        elif self.shown.has("S") and self.sign_at == "behind":
            self.found.append(self.sign)

    def _other(self, pattern: str) -> str:
        blank = "" if self.is_tight else " "
        match pattern.upper():
            case "," | "G":
                return "," if self.has_begun else blank
            case "L":
                return " "
            case "MI":
                return "-" if self.sign == "-" else blank
            case "PL":
                return "+" if self.sign == "+" else blank
            case "SG":
                return self.sign
            case "TH" if self.digits[:1] != "#" and self.sign != "-" and not self.shown.has_point:
                ending = ordinal(self.digits)
                return ending.upper() if pattern == "TH" else ending
        return ""


def _in_roman(shown: Picture, number: int) -> str:
    """With the picture's other characters around it."""
    text = roman(number)
    if not shown.is_tight:
        text = text.rjust(ROMAN_WIDTH)
    blank = "" if shown.is_tight else " "
    parts = dict.fromkeys((",", "G", "g", "MI", "mi", "PL", "pl"), blank)
    parts |= {"RN": text, "rn": text.lower(), "L": " ", "l": " ", "SG": END, "sg": END}
    return _until_end(character or parts.get(pattern, "") for pattern, character in interrupts.checked(shown.parts))


def _placed(shown: Picture, digits: str, before: int, behind: int) -> str:
    """A rounded number in its picture."""
    sign = "-" if digits[0] == "-" else "+"
    digits = digits.lstrip("-")
    if len(digits.partition(".")[0]) > before:
        digits = "#" * before + "." + "#" * behind
    return Writer(shown, digits, sign, before, behind).write()


def _scientific(shown: Picture, number: Decimal | float) -> str:
    # A numeric may be finite and too large for a float.
    if not (number.is_finite() if isinstance(number, Decimal) else math.isfinite(number)):
        return " " + "#" * shown.before + "." + "#" * (shown.behind + 4)
    if isinstance(number, float):
        text = f"{number:+.{shown.behind}e}"
        return " " + text[1:] if text[0] == "+" else text
    exponent = number.adjusted() if number else 0
    places = rounded(number.scaleb(-exponent, EXACT), shown.behind)
    return f"{'-' if number < 0 else ' '}{places.copy_abs():f}e{exponent:+03d}"


@LIBRARY.scalar("numeric_to_char")
def numeric_to_char(number: str, text: str) -> str:
    shown = picture(text)
    value = Decimal(number)
    if shown.has("RN"):
        return _in_roman(shown, numeric_to_int4(number))
    if shown.has("EEEE"):
        return _scientific(shown, value)
    value = rounded(EXACT.scaleb(value, shown.shift), shown.behind)
    return _placed(shown, printed(value), shown.before + shown.shift, shown.behind)


def _int_to_char(size: int) -> Callable[[int, str], str]:
    def call(number: int, text: str) -> str:
        shown = picture(text)
        if shown.has("RN"):
            return _in_roman(shown, bounded(4, number))
        if shown.has("EEEE"):
            return _scientific(shown, float(number) if size == 4 else Decimal(number))
        shifted = number * 10**shown.shift
        # An int4 that has become too large is cut to its lowest bits; an int8 raises.
        digits = str(wrapped(4, shifted) if size == 4 else bounded(8, shifted))
        if shown.behind:
            digits += "." + "0" * shown.behind
        return _placed(shown, digits, shown.before + shown.shift, shown.behind)

    return call


LIBRARY.add("int4_to_char", Scalar(_int_to_char(4)))
LIBRARY.add("int8_to_char", Scalar(_int_to_char(8)))


def _fixed(value: float, behind: int) -> str:
    return f"{value:.{behind}f}" if math.isfinite(value) else float8_text(stored(value))


def _float_to_char(digits_max: int) -> Callable[[Float, str], str]:
    def call(number: Float, text: str) -> str:
        shown = picture(text)
        value = float(number)
        if shown.has("RN"):
            return _in_roman(shown, round(value) if math.isfinite(value) else 0)
        if shown.has("EEEE"):
            return _scientific(shown, value)
        value *= 10.0**shown.shift
        behind = min(shown.behind, max(digits_max - len(_fixed(abs(value), 0)), 0))
        return _placed(shown, _fixed(value, behind), shown.before + shown.shift, behind)

    return call


LIBRARY.add("float4_to_char", Scalar(_float_to_char(6)))
LIBRARY.add("float8_to_char", Scalar(_float_to_char(15)))
