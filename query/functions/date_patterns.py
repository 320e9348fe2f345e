"""Tokenize the format patterns of `to_char`, `to_date` and `to_timestamp` into fields and literal text.

Source: PostgreSQL 15, section 9.8, tables 9.26 and 9.27.
"""

from __future__ import annotations

import re
from enum import Enum
from functools import lru_cache

from mesh.dataclass import dataclass
from query.context import interrupts


class Kind(Enum):
    FIELD = 1
    SPACE = 2
    SEPARATOR = 3
    TEXT = 4


@dataclass(frozen=True, slots=True)
class PatternToken:
    """A token of a date format pattern: a field name as written, or a literal character."""

    kind: Kind
    text: str
    fill: bool = True  # without FM
    local: bool = False  # TM: in the language of the locale, which is English here
    ordinal: str = ""  # "TH" or "th"

    @property
    def field(self) -> str:
        """The field's name whatever its letters' case is."""
        return self.text.upper()


_UPPER = (
    "A.D. A.M. AD AM B.C. BC CC DAY DDD DD DY D FF1 FF2 FF3 FF4 FF5 FF6 FX HH24 HH12 HH IDDD ID IW IYYY IYY IY I J MI "
    "MM MONTH MON MS OF P.M. PM Q RM SSSSS SSSS SS TZH TZM TZ US WW W Y,YYY YYYY YYY YY Y"
)
_NAMES = [
    *_UPPER.split(),
    *("Day", "Dy", "Month", "Mon"),
    *(name.lower() for name in _UPPER.split()),
]
_PIECE = re.compile(
    r"(?P<prefix>FM|fm|TM|tm)?(?:"
    rf"(?P<name>{'|'.join(map(re.escape, sorted(_NAMES, key=len, reverse=True)))})(?P<suffix>TH|th|SP)?"
    r'|"(?P<quoted>(?:\\.|[^"])*)"?|\\(?=")(?P<escaped>")|(?P<character>.)|$)',
    re.DOTALL,
)


@lru_cache(maxsize=128)
def parse(pattern: str) -> tuple[PatternToken, ...]:
    """The pieces of a pattern, from left to right."""
    pieces: list[PatternToken] = []
    for match in interrupts.checked(_PIECE.finditer(pattern)):
        if match["name"]:
            prefix = (match["prefix"] or "").upper()
            ordinal = match["suffix"] if match["suffix"] in ("TH", "th") else ""
            pieces.append(
                PatternToken(
                    Kind.FIELD, match["name"], fill=prefix != "FM", local=prefix == "TM", ordinal=ordinal or ""
                )
            )
        elif match["quoted"] is not None:
            pieces += [
                PatternToken(Kind.TEXT, letter)
                for letter in interrupts.checked("".join(re.split(r"\\(.)", match["quoted"], flags=re.DOTALL)))
            ]
        elif letter := match["escaped"] or match["character"]:
            pieces.append(PatternToken(_kind(letter), letter))
    return tuple(pieces)


def _kind(letter: str) -> Kind:
    return Kind.SEPARATOR if is_separator(letter) else Kind.SPACE if letter in " \t\n\r\f\v" else Kind.TEXT


def is_separator(letter: str) -> bool:
    return " " < letter < "\x7f" and not letter.isalnum()


ROMAN = ("I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII")
"""Months."""
