"""Finds the rows that make up the header of a CSV file: below a title, in several rows, or above a row of units."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import dropwhile

from daemon.sql.importing.columns import NULLS
from daemon.sql.importing.header import YEAR, doubt_about, has_usual_words, is_typed, is_usual_word
from daemon.sql.importing.questions import question
from daemon.sql.importing.values import is_number_or_date
from daemon.web.problems import QuestionError

Row = tuple[int, list[str]]
"""The line on which a row starts, and its cells."""

HEADER_ROWS_MAX = 4
TITLE_ROWS_MAX = 12

MIXED_COLUMNS = ("value", "val", "wert", "valeur", "valor", "answer", "setting", "result")
"""Headings under which words and numbers are both usual."""

PLACEHOLDER = re.compile(r"[-–—?.]*|none|nil|unknown|missing|pending|tb[acd]|n\.?[ad]\.?|k\. ?a\.", re.IGNORECASE)
SPOILED_NUMBER = re.compile(r"\d|^#|^-?inf(inity)?$", re.IGNORECASE)

_SYMBOL = (
    r"(?:[kMGcdhmnµμu]?(?:m|g|s|l|L|Wh?|V|Ah?|Hz|Pa|N|J|B|mol|bar|cal)|[KMGT]iB|t|h|d|K|ha|min|sec|hrs?|ft|in|mi|lbs?|oz"
    r"|mph|rpm|psi|pp[mb]|dB|mmHg|bpm|°[CF]?|deg ?[CF]?|%|[€$£¥]|EUR|USD|GBP|CHF|JPY|pcs|Stk|Stück|units|count"
    r"|(?:second|minute|hour|day|month|year)s|(?i:[ymdhs]{2,4}(?:[-./: ][ymdhs]{2,4})+)|UTC)\.?(?:[²³]|\^?[23])?"
)
UNIT = re.compile(rf"\[.*\]|\(\D.*\)|(?:in )?{_SYMBOL}(?:[/·]{_SYMBOL})*")


def likely_header(sample: Sequence[Row]) -> int:
    """Return the place of the first row that fills all columns, or most of them with words. A title fills fewer."""
    counts = [len(_filled(cells)) for _, cells in sample]
    for place, ((_, cells), count) in enumerate(zip(sample, counts, strict=True)):
        if count == max(counts) or (2 * count > max(counts) and not any(map(is_number_or_date, cells))):
            return place
    raise AssertionError("some row has the most cells")


class HeaderSearch:
    """Decides which of a file's first rows are its header.

    Args:
        name: The file as the user named it.
        is_fixed: The user says that the header starts with the first of these rows.
    """

    def __init__(self, sample: Sequence[Row], name: str, *, is_fixed: bool) -> None:
        self._name, self._is_fixed = name, is_fixed
        self._lines = [line for line, _ in sample]
        width = max(len(cells) for _, cells in sample)
        self._rows = [[*map(str.strip, cells), *[""] * (width - len(cells))] for _, cells in sample]
        self._first = 0 if is_fixed else likely_header(sample)

    def find(self, count: int | None) -> range:
        """Return the places of the header's rows. `count` is their number, if the user gave it.

        Raises:
            QuestionError: A row may belong to the header or hold values.
        """
        first = self._first
        below = range(first + 1, min(first + TITLE_ROWS_MAX, len(self._rows) - 1))
        last = second = next(filter(self._is_heading, below), first)
        while last > first and last + 1 in below and self._has_only_labels(last + 1):
            last += 1
        if count is not None:
            start = first if count == 1 or self._is_fixed else max(0, last - count + 1)
            return range(start, start + count)
        if second > first and not self._is_fixed and self._is_below_title(second):
            first = second
        is_clear = all(map(self._continues_header, range(first + 1, last + 1)))
        if first == self._first > 0 and self._is_grouped_by(first - 1):
            first -= 1
        if not is_clear:
            raise self._question(first, second if second > first else last, last)
        return range(first, last + 1)

    def _values_below(self, place: int) -> dict[int, list[str]]:
        """Return the values of each column that has only numbers, dates or booleans below a row and its units."""
        rows = [row for row in dropwhile(is_units, self._rows[place + 1 :]) if row != self._rows[self._first]]
        columns = (
            [cell for cell in column if cell and cell.lower() not in NULLS] for column in zip(*rows, strict=True)
        )
        return {at: values for at, values in enumerate(columns) if values and all(map(is_typed, values))}

    def _words_above_values(self, place: int) -> dict[int, list[str]]:
        """Return those of `_values_below` in which this row has a word, or the only year."""
        row = self._rows[place]
        return {
            at: values
            for at, values in self._values_below(place).items()
            if _is_word(row[at]) and not (YEAR.fullmatch(row[at]) and any(map(YEAR.fullmatch, values)))
        }

    def _is_heading(self, place: int) -> bool:
        """Check whether a row below the likely header looks more like headings or units than like values."""
        top, row = self._rows[self._first], self._rows[place]
        is_next = place == self._first + 1
        has_spans = is_next and _has_spans(top, row)
        if row == top or any(is_typed(cell) and not (has_spans and YEAR.fullmatch(cell)) for cell in row):
            return False
        if is_next and _is_rule(row):
            return True
        words = self._words_above_values(place)
        if not is_next:
            has_values_above = any(is_typed(cell) for each in self._rows[self._first : place] for cell in each)
            is_likely = _is_usual(row) or (len(words) > 1 and not has_values_above)
            return bool(words) and (is_likely or self._is_below_title(place))
        if _is_usual(row) and not has_usual_words(_filled(top)):
            return True
        if has_spans and not row[0] and top[0] and all(each[0] for each in self._rows[place + 1 :]):
            return True
        if len(words) != 1:
            return bool(words)
        ((at, values),) = words.items()
        has_units = is_units(row) or is_units(self._rows[place + 1])
        if has_spans or has_units or is_usual_word(row[at]) or not _is_word(row[0]):
            return True
        is_unit = len(row[at]) > 1 and UNIT.fullmatch(row[at]) is not None
        is_label = is_unit or (len(row[at]) > 2 and SPOILED_NUMBER.search(row[at]) is None)
        return is_label and len(values) > 1 and top[at].lower() not in MIXED_COLUMNS

    def _has_only_labels(self, place: int) -> bool:
        """Check for a further row of units or the like, whose words are all above numbers or dates."""
        row, words = self._rows[place], self._words_above_values(place)
        if not words or any(map(is_typed, row)):
            return False
        return is_units(row) or len(words) == sum(map(_is_word, row))

    def _is_below_title(self, place: int) -> bool:
        """Check whether a row can name all columns, and is set off from the rows above it."""
        top, row, lines = self._rows[self._first], self._rows[place], self._lines
        used = [at for at, column in enumerate(zip(*self._rows[place:], strict=True)) if any(column)]
        if len({row[at] for at in used} - {""}) < len(used) or is_units(row):
            return False
        if all(each[0].endswith(":") for each in self._rows[self._first : place]) and not row[0].endswith(":"):
            return any(not cell.endswith(":") for cell in _filled(top))
        follows_gap = lines[place] - lines[place - 1] > 1 and lines[place + 1] - lines[place] == 1
        has_gaps = place == self._first + 1 and not all(top[at] for at in used)
        is_doubtful = any(map(is_typed, top)) or (_is_usual(row[:1]) and not has_usual_words(_filled(top)))
        return (follows_gap or has_gaps) and is_doubtful and bool(self._words_above_values(place))

    def _is_grouped_by(self, place: int) -> bool:
        """Check whether a row has merged cells, without which the headings below it are missing or equal."""
        top, row = self._rows[place], self._rows[place + 1]
        if len(_filled(top)) < 2 or self._lines[place + 1] - self._lines[place] > 1:
            return False
        return _is_incomplete(top, row) and _has_spans(top, row)

    def _continues_header(self, place: int) -> bool:
        """Check whether a row below the header's first one has no other reading."""
        top, row = self._rows[place - 1], self._rows[place]
        if _is_rule(row):
            return True
        if is_units(row):
            return len(row) > 1 or row[0][0] in "(["
        return (
            _has_spans(top, row)
            and _is_incomplete(top, row)
            and bool(_is_usual(row) or self._words_above_values(place))
        )

    def _question(self, first: int, second: int, last: int) -> QuestionError:
        line, shown = self._lines[second], ", ".join(self._rows[second])[:80]
        answers = []
        if not self._is_fixed and not is_units(self._rows[second]):
            answers.append((f"Line {line} is the header, below a title", "header_line", str(line)))
        if (count := last - first + 1) <= HEADER_ROWS_MAX:
            answers.append(
                (f"Lines {self._lines[first]} to {self._lines[last]} are the header", "header_rows", str(count))
            )
        answers.append((f"Only line {self._lines[self._first]} is the header", "header_rows", "1"))
        if not self._is_fixed and doubt_about(self._rows[self._first], self._rows[self._first + 1 :]):
            answers.append(("The file has no header", "header_line", "0"))
        why = f"line {line} looks like headings or units: {shown}"
        return question(f"cannot tell where the header of {self._name} ends", why, answers)


def is_units(row: Sequence[str]) -> bool:
    words = [cell for cell in map(str.strip, row) if _is_word(cell)]
    return bool(words) and all(map(UNIT.fullmatch, words))


def join_headings(rows: Sequence[list[str]]) -> list[str]:
    """Give each column one heading. A merged cell counts for all its columns, and a unit only if it is needed."""
    headings = rows[0]
    for row in rows[1:]:
        width = max(len(headings), len(row))
        upper, lower = ([*map(str.strip, each), *[""] * (width - len(each))] for each in (headings, row))
        if _is_rule(lower) or (is_units(lower) and not _has_spans(upper, lower)):
            continue
        headings, group = [], ""
        for top, below in zip(upper, lower, strict=True):
            group = top or (group if below else "")
            headings.append(below if group == below else f"{group} {below}".strip())
            group = group if below else ""
    return headings


def _has_spans(top: Sequence[str], row: Sequence[str]) -> bool:
    """Check for a heading over two cells of the next row. A spreadsheet writes it once, and pandas in each cell."""
    return any(top[at] and top[at + 1] in ("", top[at]) and row[at] and row[at + 1] for at in range(len(top) - 1))


def _is_rule(row: Sequence[str]) -> bool:
    """Check for a row of dashes, which underlines the header or says that there are no units."""
    return len(row) > 1 and not "".join(row).strip("-=")


def _is_incomplete(top: Sequence[str], row: Sequence[str]) -> bool:
    """Check whether a row cannot name the columns without the one above it."""
    has_duplicates = len(set(_filled(row))) < len(_filled(row))
    return has_duplicates or any(upper and not lower for upper, lower in zip(top, row, strict=True))


def _is_usual(row: Sequence[str]) -> bool:
    """Check whether most cells have the usual words of headings."""
    words = list(filter(_is_word, row))
    return 2 * sum(map(is_usual_word, words)) > len(words)


def _is_word(cell: str) -> bool:
    return cell.lower() not in NULLS and PLACEHOLDER.fullmatch(cell) is None


def _filled(cells: Sequence[str]) -> list[str]:
    return [cell for cell in cells if cell.strip()]
