"""Judges whether the first row of a CSV file is a header or holds values."""

from __future__ import annotations

import re
from collections.abc import Sequence

from daemon.sql.importing.columns import NULLS, plain_name
from daemon.sql.importing.notation import points_of_amount
from daemon.sql.importing.values import is_number_or_date, read_boolean

YEAR = re.compile(r"(19|20)\d\d")

USUAL_WORDS = """
id key code name names firstname lastname surname username user title label type kind category group role status state
description text note notes comment message body value word term question answer source target from to tag tags email
mail phone address street city town country region language url link author owner company department product item
customer guest color colour first last full student grade
date time price amount quantity
vorname nachname ort stadt land titel bezeichnung beschreibung artikel kategorie nom prénom ville pays titre nombre
apellido ciudad país nome cognome città cidade naam imię nazwisko имя фамилия название город
"""
HEADING_WORDS = frozenset(USUAL_WORDS.split())


def doubt_about(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str | None:
    """Return why `header` may be a row of values, or None if it is a header. `rows` are the first ones below it."""
    rows = [row for row in rows if row != header]  # joined files repeat their header
    columns = [
        (heading.strip(), [row[place].strip() for row in rows if place < len(row) and row[place].strip()])
        for place, heading in enumerate(header)
        if heading.strip()
    ]
    for heading, values in columns:
        if _is_value(heading, values):
            return f"has the value {heading[:80]!r}"
    if not rows or has_usual_words([heading for heading, _ in columns]) or _differs_in_case(columns):
        return None
    if any(_differs_in_kind(heading, values) for heading, values in columns):
        return None
    return "looks like the rows below it"


def is_typed(cell: str) -> bool:
    """Check for a number, an amount, a date or a boolean."""
    return bool(is_number_or_date(cell) or points_of_amount(cell) or read_boolean(cell))


def _is_value(cell: str, below: Sequence[str]) -> bool:
    if YEAR.fullmatch(cell):  # a table may have a column for each year
        return all(map(YEAR.fullmatch, below)) and bool(below)
    if is_typed(cell):
        return True
    has_same_form = _is_marked(cell) and _form(cell) in map(_form, below)
    return has_same_form or (cell in below and not has_usual_words([cell]))


def _differs_in_kind(cell: str, below: Sequence[str]) -> bool:
    """Check whether a cell is a word above numbers, dates, codes or addresses."""
    if YEAR.fullmatch(cell):
        return True
    values = [value for value in below if value.lower() not in NULLS]
    if cell.lower() in NULLS or not values:
        return False
    marked = sum(_is_marked(value) or read_boolean(value) is not None for value in values)
    return 2 * marked > len(values) and (not _is_marked(cell) or any(map(is_number_or_date, values)))


def has_usual_words(headings: Sequence[str]) -> bool:
    """Check for the words of a header. One among others, such as `user`, may be a value."""
    names = [plain_name(heading) for heading in headings]
    usual = [is_usual_word(name) or name in ("a", "b", "c") for name in names]
    return "name" in names or any(usual[:1]) or 2 * sum(usual) > len(usual)


def is_usual_word(heading: str) -> bool:
    return HEADING_WORDS.issuperset(plain_name(heading).split("_"))


def _is_marked(cell: str) -> bool:
    """Check for a digit or an at sign, which are common in values and rare in headings."""
    return re.search(r"[\d@]", cell) is not None


def _form(cell: str) -> str:
    """Reduce `AB-120` to `a-9`, and any mail address to `@`."""
    return "@" if "@" in cell else re.sub(r"\d+", "9", re.sub(r"[^\W\d]+", "a", cell))


def _differs_in_case(columns: Sequence[tuple[str, Sequence[str]]]) -> bool:
    """Check whether all headings are in lower case, or all in upper case, and the values of some column are not."""
    for has_case in (str.islower, str.isupper):
        if all(has_case(heading) for heading, _ in columns):
            return any(values and not any(map(has_case, values)) for _, values in columns)
    return False
