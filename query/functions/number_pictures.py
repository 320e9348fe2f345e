"""Parse the numeric format patterns ("pictures") of `to_char` and `to_number`, such as `FM999,990.00`.

Each pattern is parsed once into its elements, digit counts and sign position.

Source: PostgreSQL 15, section 9.8 (data type formatting functions) and `formatting.c`.
"""

from __future__ import annotations

from functools import lru_cache

from mesh.dataclass import dataclass
from query.context import interrupts
from query.errors import SqlError

PICTURES_MAX = 64
"""Kept as read."""

_UPPER = (",", ".", "0", "9", "B", "C", "D", "EEEE", "FM", "G", "L", "MI", "PL", "PR", "RN", "SG", "SP", "S", "TH", "V")
PATTERNS = (*_UPPER, *(pattern.lower() for pattern in _UPPER if pattern.isalpha()))
"""In the order in which they are looked for. Half in upper and half in lower case they are no patterns."""

DIGITS = frozenset("90.D")


@dataclass(frozen=True, slots=True)
class Picture:
    parts: tuple[tuple[str, str], ...]  # a pattern and "", or "" and a character that stands for itself
    before: int = 0  # digits before the point
    behind: int = 0
    shift: int = 0  # digits behind V
    patterns: frozenset[str] = frozenset()
    sign: str = ""  # of S: "before" or "behind"
    digits_before_sign: int = 0
    first_zero: int = 0  # counted from 1; 0: none
    last_zero: int = 0

    def has(self, *patterns: str) -> bool:
        return any(pattern in self.patterns for pattern in patterns)

    @property
    def has_point(self) -> bool:
        return self.has(".", "D")

    @property
    def is_tight(self) -> bool:
        return self.has("FM")


def wrong(what: str, detail: str = "") -> SqlError:
    return SqlError("42601", what, detail=detail)


def _split(text: str) -> list[tuple[str, str]]:
    parts = []
    at = 0
    is_quoted = False
    while at < len(text):
        interrupts.check()
        character = text[at]
        if character == '"':
            is_quoted = not is_quoted
            at += 1
            continue
        if character == "\\" and (is_quoted or text[at + 1 : at + 2] == '"') and at + 1 < len(text):
            parts.append(("", text[at + 1]))
            at += 2
            continue
        pattern = "" if is_quoted else next((known for known in PATTERNS if text.startswith(known, at)), "")
        parts.append((pattern, "") if pattern else ("", character))
        at += len(pattern) or 1
    return parts


class _Reader:
    """Counts the digits in a numeric format pattern, and rejects incompatible elements."""

    def __init__(self) -> None:
        self.seen: set[str] = set()
        self.before = self.behind = self.shift = 0
        self.sign = ""
        self.digits_before_sign = 0
        self.first_zero = self.last_zero = 0

    def read(self, pattern: str) -> None:
        seen = self.seen
        if "EEEE" in seen:
            raise wrong('"EEEE" must be the last pattern used')
        match pattern:
            case "9" | "0":
                self._digit(pattern)
            case "." | "D":
                if seen & {".", "D"}:
                    raise wrong("multiple decimal points")
                if "V" in seen:
                    raise wrong('cannot use "V" and decimal point together')
            case "V" if seen & {".", "D"}:
                raise wrong('cannot use "V" and decimal point together')
            case "S":
                self._sign()
            case "MI" | "PL" | "SG" if "S" in seen:
                raise wrong('cannot use "S" and "PL"/"MI"/"SG"/"PR" together')
            case "PR" if seen & {"S", "PL", "MI", "SG"}:
                raise wrong('cannot use "PR" and "S"/"PL"/"MI"/"SG" together')
            case "EEEE" if seen & {"B", "FM", "S", "PR", "MI", "PL", "SG", "RN", "V"}:
                detail = '"EEEE" may only be used together with digit and decimal point patterns.'
                raise wrong('"EEEE" is incompatible with other formats', detail)
        seen.add(pattern)

    def _digit(self, pattern: str) -> None:
        if "PR" in self.seen:
            raise wrong(f'"{pattern}" must be ahead of "PR"')
        has_point = bool(self.seen & {".", "D"})
        if pattern == "0":
            if "0" not in self.seen and not has_point:
                self.first_zero = self.before + 1
        elif "V" in self.seen:
            self.shift += 1
            return
        if has_point:
            self.behind += 1
        else:
            self.before += 1
        if pattern == "0":
            self.last_zero = self.before + self.behind

    def _sign(self) -> None:
        if "S" in self.seen:
            raise wrong('cannot use "S" twice')
        if self.seen & {"PL", "MI", "SG", "PR"}:
            raise wrong('cannot use "S" and "PL"/"MI"/"SG"/"PR" together')
        self.sign = "behind" if self.seen & {".", "D"} else "before"
        if self.sign == "before":
            self.digits_before_sign = self.before


@lru_cache(PICTURES_MAX)
def picture(text: str) -> Picture:
    """What a picture says; raises 42601 for one that makes no sense."""
    parts = _split(text)
    reader = _Reader()
    for pattern, _ in interrupts.checked(parts):
        if pattern:
            reader.read(pattern.upper())
    return Picture(
        tuple(parts),
        reader.before,
        reader.behind,
        reader.shift,
        frozenset(reader.seen),
        reader.sign,
        reader.digits_before_sign,
        reader.first_zero,
        reader.last_zero,
    )
