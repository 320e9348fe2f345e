"""Makes text functions follow Unicode 14, whichever version of Unicode this Python has.

Indexes, constraints and generated columns store the results of these functions, so all nodes must agree, also after an
upgrade of Python. A character that was added later has no case, no decomposition and is not a letter.

`unicode14.tsv` lists the first and last code point of each range that Unicode 14 assigns.
"""

from __future__ import annotations

import re
import unicodedata
from functools import cache
from pathlib import Path
from typing import Literal

Form = Literal["NFC", "NFD", "NFKC", "NFKD"]


@cache
def _unassigned() -> re.Pattern[str]:
    lines = Path(__file__).with_suffix(".tsv").read_text("ascii").splitlines()
    ranges = "".join("-".join(f"\\U{code:0>8}" for code in line.split()) for line in lines)
    return re.compile(f"([^{ranges}]+)")


def is_stable(text: str) -> bool:
    """Return False if the text has a character that this Python may know although Unicode 14 does not."""
    return text.isascii() or _unassigned().search(text) is None


def blank_unassigned(text: str) -> str:
    """Replace newer characters with a space, so that they separate words."""
    return text if is_stable(text) else _unassigned().sub(" ", text)


def normalize(form: Form, text: str) -> str:
    """Normalize a text. Newer characters stay as they are, and nothing combines across them."""
    if is_stable(text):
        return unicodedata.normalize(form, text)
    parts = _unassigned().split(text)
    parts[::2] = [unicodedata.normalize(form, part) for part in parts[::2]]
    return "".join(parts)
