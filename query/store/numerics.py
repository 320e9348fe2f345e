"""Lossless storage formats for `numeric` that SQLite can compare.

numeric(p, s) with at most 18 digits is an integer scaled by 10^s: 12.50 is 1250. Every other numeric is a *sort key*:
text that sorts in numeric order and ends with the number of decimal places.

    3 500002 125 "     12.50
    |    |    |  scale (2), in characters that sort first; without them, equal numbers have equal keys
    |    |    digits, without leading or trailing zeros
    |    exponent: 0.125 times 10^2
    class: 0 -Infinity, 1 negative, 2 zero, 3 positive, 4 Infinity, 5 NaN

A negative number's exponent and digits are in nines' complement, followed by `~`, which sorts after all digits.
"""

from __future__ import annotations

NAN = "NaN"
SCALED_DIGITS_MAX = 18
"""The highest `numeric` precision that always fits in a 64-bit integer."""

SCALE_SIGNS = ' !"#$%&()*'
"""The characters that encode the digits 0 to 9 of the scale at the end of a numeric sort key."""

_NO_NUMBERS = {"-Infinity": "0", "Infinity": "4", NAN: "5"}
_NO_KEYS = {key: text for text, key in _NO_NUMBERS.items()}

_POWERS_FROM = 500_000
"""The bias that gives every exponent six digits. PostgreSQL allows 131,072 digits before the point and 16,383 after."""

_POWER = slice(1, 7)
_TO_SIGNS = str.maketrans("0123456789", SCALE_SIGNS)
_FROM_SIGNS = str.maketrans(SCALE_SIGNS, "0123456789")
_TURNED = str.maketrans("0123456789", "9876543210")


def scale_of(typmod: int) -> int | None:
    """Return a numeric column's scale if it is stored as a scaled integer, or None if it is stored as a sort key.

    Source: PostgreSQL 15, `numeric.c`: a typmod has the precision in its high bits, and a signed 11-bit scale.
    """
    if typmod < 4 or (typmod - 4) >> 16 > SCALED_DIGITS_MAX:
        return None
    return ((typmod - 4 & 0x7FF) ^ 1024) - 1024


def scaled(text: str, scale: int) -> int | str:
    """Convert numeric text, already rounded to `scale`, to an integer scaled by 10^scale. NaN stays text."""
    whole, _, fraction = text.partition(".")
    if len(fraction) == scale and text != NAN:
        return int(whole + fraction)
    if text == NAN:
        return NAN
    if scale < 0:
        return int(text) // int(10**-scale)
    if len(fraction) > scale:
        raise ValueError(f"{text} has more than {scale} digits behind the point")
    return int(whole + fraction + "0" * (scale - len(fraction)))


def unscaled(value: int | str, scale: int) -> str:
    """Convert a scaled integer back to numeric text, as PostgreSQL prints it at this scale."""
    if isinstance(value, str):
        return value
    if scale <= 0:
        return str(value * 10**-scale)
    digits = str(abs(value)).rjust(scale + 1, "0")
    return f"{'-' if value < 0 else ''}{digits[:-scale]}.{digits[-scale:]}"


def key_of(text: str) -> str:
    """Encode numeric text as a sort key: a string that sorts in numeric order."""
    if text in _NO_NUMBERS:
        return _NO_NUMBERS[text]
    is_negative = text[0] == "-"
    whole, _, fraction = (text[1:] if is_negative else text).partition(".")
    scale = str(len(fraction)).translate(_TO_SIGNS) if fraction else ""
    digits = (whole + fraction).lstrip("0")
    if not digits:
        return "2" + scale
    magnitude = f"{_POWERS_FROM + len(digits) - len(fraction)}{digits.rstrip('0')}"
    return f"1{magnitude.translate(_TURNED)}~{scale}" if is_negative else f"3{magnitude}{scale}"


def text_of(key: str) -> str:
    """Decode a sort key from `key_of` back to numeric text."""
    if key in _NO_KEYS:
        return _NO_KEYS[key]
    bare = key.rstrip(SCALE_SIGNS)
    scale = int(key[len(bare) :].translate(_FROM_SIGNS) or "0")
    if bare == "2":
        return f"0.{'0' * scale}" if scale else "0"
    sign = ""
    if bare[0] == "1":
        sign, bare = "-", bare[:-1].translate(_TURNED)
    power, digits = int(bare[_POWER]) - _POWERS_FROM, bare[_POWER.stop :]
    digits = digits.ljust(power + scale, "0")  # all displayed digits, without leading zeros
    if not scale:
        return sign + digits
    digits = digits.rjust(scale + 1, "0")
    return f"{sign}{digits[:-scale]}.{digits[-scale:]}"
