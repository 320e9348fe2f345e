"""Finds the totals and footnotes at the end of a CSV file, which would double each sum or turn a column into text."""

from __future__ import annotations

import re
from collections import defaultdict, deque
from collections.abc import Sequence
from decimal import Decimal
from itertools import islice, pairwise

from daemon.sql.importing.header import is_typed
from daemon.sql.importing.header_rows import Row
from daemon.sql.importing.notation import AMOUNT, POINTS
from daemon.sql.importing.questions import question
from daemon.sql.importing.sheet import SAMPLE_ROWS, Sheet
from daemon.sql.importing.values import read_number

LAST_ROWS_MAX = 8
DIGITS_MAX = 30

_WORDS = (
    r"(grand |sub-? ?|sous-)?(totals?|totale|totaal|totalt|totaux)( général| general| geral)?|sum|summa|suma|soma|somme"
    r"|(gesamt|zwischen|end)?summe|(ins)?gesamt(ergebnis|betrag)?|razem|celkem|итого|всего|合計|合计|总计|总和|합계"
)
TOTAL = re.compile(rf"\W*({_WORDS})( ?\(.*\))?\W*", re.IGNORECASE)
MENTIONS_TOTAL = re.compile(rf"\b({_WORDS}|all|overall)\b", re.IGNORECASE)
STATISTIC = re.compile(
    r"(average|avg|mean|median|min|minimum|max|maximum|count|durchschnitt|mittelwert):?", re.IGNORECASE
)
FOOTNOTE = re.compile(
    r"(sources?|notes?|quelle|stand|hinweis) ?:.*"
    r"|(generated|exported|printed) (on|at|by)\b.*|[*©].+|\(?\d+ (rows|records).*",
    re.IGNORECASE | re.DOTALL,
)


def settle_totals(sheet: Sheet, choice: str | None) -> None:
    """Skip or keep a sheet's totals and footnotes. Raises QuestionError if it has some and there is no choice."""
    if choice == "keep":
        return
    closing = _closing_rows(sheet)
    sheet.short_lines.clear()  # they may be among those rows
    if not closing:
        return
    lines = {line for line, _ in closing}
    if any(_has_label(cells, TOTAL) for _, cells in closing):
        lines.update(line for line, cells in sheet.rows() if _has_label(cells, TOTAL))  # subtotals
        sheet.short_lines.clear()
    if choice == "skip":
        sheet.skipped_lines = lines
        return
    line, cells = closing[0]
    what = f"line {line} of {sheet.name} looks like a row of totals or a footnote"
    why = f"it starts with {_label(cells)[:80]!r}"
    if len(lines) > 1:
        why += f"; such rows are in {describe_lines(lines)}"
    answers = (f"Skip {describe_lines(lines)}", "totals", "skip"), ("Import all rows", "totals", "keep")
    raise question(what, why, answers)


def describe_lines(lines: set[int]) -> str:
    shown = ", ".join(map(str, sorted(lines)[:LAST_ROWS_MAX]))
    more = f" and {len(lines) - LAST_ROWS_MAX} more" if len(lines) > LAST_ROWS_MAX else ""
    return f"line {shown}" if len(lines) == 1 else f"lines {shown}{more}"


def _closing_rows(sheet: Sheet) -> list[Row]:
    """Return the last rows, from the first of them that is clearly a total or a footnote."""
    rows = sheet.rows()
    sample = list(islice(rows, SAMPLE_ROWS))
    last = deque(sample[1:], maxlen=LAST_ROWS_MAX)
    last.extend(rows)
    found: list[Row] = []
    passed: list[Row] = []
    for row in reversed(last):
        line, cells = row
        above = [each for each in sample if each[0] < line]
        passed.insert(0, row)
        if _has_label(cells, TOTAL) or _is_footnote(row, above) or _is_sum(sheet, row, above):
            found = list(passed)
        elif not (_is_lone_text(cells) or _has_label(cells, STATISTIC)):
            break
        elif _has_label(cells, STATISTIC) and (found or _is_out_of_place(cells, above)):
            found = list(passed)
    return found


def _label(cells: Sequence[str]) -> str:
    return next(cell.strip() for cell in cells if cell.strip())


def _has_label(cells: Sequence[str], label: re.Pattern[str]) -> bool:
    return label.fullmatch(_label(cells)) is not None and any(is_typed(cell.strip()) for cell in cells)


def _is_lone_text(cells: Sequence[str]) -> bool:
    return len(cells) > 1 and sum(bool(cell.strip()) for cell in cells) == 1 and not is_typed(_label(cells))


def _is_footnote(row: Row, above: Sequence[Row]) -> bool:
    line, cells = row
    if not _is_lone_text(cells) or any(_is_lone_text(each) for _, each in above[:-LAST_ROWS_MAX]):
        return False
    if FOOTNOTE.fullmatch(text := _label(cells)) or TOTAL.fullmatch(text.partition(":")[0]):
        return True
    lines = [each for each, _ in above]
    is_set_off = 1 < len(lines) < SAMPLE_ROWS and line - lines[-1] > 1 and all(b - a == 1 for a, b in pairwise(lines))
    return (is_set_off and " " in text) or _has_word_among_values(cells, above)


def _has_word_among_values(cells: Sequence[str], above: Sequence[Row]) -> bool:
    """Check whether a row's first text is in a column that has only numbers or dates above it."""
    place = next(at for at, cell in enumerate(cells) if cell.strip())
    return not is_typed(_label(cells)) and len(above) > 1 and all(is_typed(each[place].strip()) for _, each in above)


def _is_out_of_place(cells: Sequence[str], above: Sequence[Row]) -> bool:
    """Check whether a row has a word among values, or lacks a name or a date that all rows above it have."""
    leading = range(next(at for at, cell in enumerate(cells) if cell.strip()) + 2)
    gaps = [at for at in leading if at < len(cells) and not cells[at].strip()]
    has_gap = any(all(each[at].strip() for _, each in above) for at in gaps)
    return has_gap or _has_word_among_values(cells, above)


def _is_sum(sheet: Sheet, row: Row, above: Sequence[Row]) -> bool:
    """Check whether a row has the sums or averages of the rows above it, and chance does not explain that."""
    line, cells = row
    numbers = {
        (at, point): value for at, cell in enumerate(cells) for point in POINTS if (value := _number(cell, point))
    }
    if len(above) < 2 or not numbers:
        return False
    is_average = _has_label(cells, STATISTIC)
    is_suspect = is_average or MENTIONS_TOTAL.search(_label(cells)) is not None or _is_out_of_place(cells, above)
    if not is_suspect and not 2 < len(above) < SAMPLE_ROWS:
        return False
    sums: dict[tuple[int, str], Decimal] = defaultdict(Decimal)
    addends: dict[tuple[int, str], int] = defaultdict(int)
    for _, each in (other for other in sheet.rows() if other[0] < line and not _has_label(other[1], TOTAL)):
        for at, point in numbers:
            if value := _number(each[at], point):
                sums[at, point] += value
                addends[at, point] += 1
    if is_average:
        return any(addends[key] > 1 and _rounds_to(sums[key] / addends[key], value) for key, value in numbers.items())
    equal = {key[0]: value for key, value in numbers.items() if sums[key] == value and addends[key] > 1}
    if is_suspect:
        return bool(equal)
    digits = sum(len(value.normalize().as_tuple().digits) for value in equal.values())
    return digits > 2 and len(equal) == len({at for at, _ in numbers})


def _rounds_to(exact: Decimal, shown: Decimal) -> bool:
    return 2 * abs(exact - shown) <= Decimal(10) ** int(shown.as_tuple().exponent)


def _number(cell: str, point: str) -> Decimal | None:
    text = cell.strip()
    if amount := AMOUNT.fullmatch(text):
        text = amount[1] or amount[2]
    value = read_number(text, point) if 0 < len(text) <= DIGITS_MAX else None
    return None if value is None else Decimal(value)
