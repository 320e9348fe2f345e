"""Converts a column of COPY fields to values.

If all fields have a type's usual spelling, Python's own parsers convert them without a call into Python code for each.
Otherwise the type's codec does, which alone decides what is an error.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache, partial
from itertools import repeat
from operator import floordiv, sub
from typing import cast

from query import types
from query.catalog.definitions import Column
from query.context.settings import Settings
from query.copying.blocks import Texts
from query.types import Value
from query.values import numbers
from query.values.calendar import PYTHON_DAYS
from query.values.codecs import codec_of
from query.values.numerics import stored_form
from query.values.texts import TYPMOD_OFFSET

Values = Sequence[Value]

DAY = r"\d\d\d\d-\d\d-\d\d"
OFFSET = r"(?:Z|[-+](?:0\d|1[0-5])(?::[0-5]\d)?)"
ORIGIN = datetime(2000, 1, 1)
MICROSECOND = timedelta(microseconds=1)


def read_column(fields: Texts, column: Column, settings: Settings) -> Values:
    """Return the values of the fields. Raises the error of any one that is invalid."""
    if column.type in (types.TEXT, types.CITEXT):
        return fields
    if all(fields):
        return _read(cast("Sequence[str]", fields), column, settings)
    values = iter(_read([field for field in fields if field is not None], column, settings))
    return [None if field is None else next(values) for field in fields]


def _read(texts: Sequence[str], column: Column, settings: Settings) -> Values:
    usual = _USUAL.get(column.type)
    try:
        values = usual(texts, column.typmod, settings) if usual is not None and texts else None
    except ValueError:  # such as February 30, for which the codec has PostgreSQL's message
        values = None
    if values is not None:
        return values
    read = codec_of(column.type).read_text
    distinct = {text: read(text, column.typmod, settings) for text in set(texts)}
    return list(map(distinct.__getitem__, texts))


@lru_cache(64)
def _repeated(pattern: str) -> re.Pattern[str]:
    """Compile a pattern for texts that each end in NUL."""
    return re.compile(rf"(?:{pattern}\0)*+", re.ASCII)


def _all_match(pattern: str, texts: Sequence[str]) -> bool:
    return _repeated(pattern).fullmatch("\0".join(texts) + "\0") is not None


def _integers(kind: numbers.IntegerType, texts: Sequence[str], _typmod: int, _settings: Settings) -> Values | None:
    if not "".join(texts).replace("-", "").encode().isdigit():
        return None
    values = list(map(int, texts))
    return values if kind.lowest <= min(values) and max(values) <= kind.highest else None


def _floats(texts: Sequence[str], _typmod: int, _settings: Settings) -> Values | None:
    return list(map(float, texts)) if _all_match(r"-?\d{1,30}(?:\.\d{1,30})?(?:e[-+]\d\d?)?", texts) else None


def _numerics(texts: Sequence[str], typmod: int, _settings: Settings) -> Values | None:
    pattern = r"(?:0|-?[1-9]\d{0,99})(?:\.\d{1,99})?" if typmod < 0 else stored_form(typmod).pattern
    return texts if _all_match(pattern, texts) else None


def _varchars(texts: Sequence[str], typmod: int, _settings: Settings) -> Values | None:
    return texts if typmod < 0 or max(map(len, texts)) <= typmod - TYPMOD_OFFSET else None


def _uuids(texts: Sequence[str], _typmod: int, _settings: Settings) -> Values | None:
    if not _all_match(r"\w{8}-\w{4}-\w{4}-\w{4}-\w{12}", texts):
        return None
    return list(map(bytes.fromhex, " ".join(texts).replace("-", "").split()))


def _dates(texts: Sequence[str], _typmod: int, _settings: Settings) -> Values | None:
    if not _all_match(DAY, texts):
        return None
    return [day.toordinal() - PYTHON_DAYS for day in map(date.fromisoformat, texts)]


def _moment_pattern(typmod: int) -> str:
    """Return the pattern of an ISO timestamp that needs no rounding."""
    fraction = rf"(?:\.\d{{1,{typmod if 0 < typmod < 6 else 6}}})?" if typmod else ""
    return rf"{DAY}[ T]\d\d:\d\d:\d\d{fraction}"


def _microseconds(texts: Sequence[str], origin: datetime) -> Values:
    return list(map(floordiv, map(sub, map(datetime.fromisoformat, texts), repeat(origin)), repeat(MICROSECOND)))


def _timestamps(texts: Sequence[str], typmod: int, _settings: Settings) -> Values | None:
    return _microseconds(texts, ORIGIN) if _all_match(_moment_pattern(typmod), texts) else None


def _zoned_timestamps(texts: Sequence[str], typmod: int, settings: Settings) -> Values | None:
    if _all_match(_moment_pattern(typmod) + OFFSET, texts):
        return _microseconds(texts, ORIGIN.replace(tzinfo=UTC))
    return _timestamps(texts, typmod, settings) if settings.time_zone == "UTC" else None


_USUAL: dict[int, Callable[[Sequence[str], int, Settings], Values | None]] = {
    types.INT2: partial(_integers, numbers.INT2),
    types.INT4: partial(_integers, numbers.INT4),
    types.INT8: partial(_integers, numbers.INT8),
    types.FLOAT8: _floats,
    types.NUMERIC: _numerics,
    types.VARCHAR: _varchars,
    types.UUID: _uuids,
    types.DATE: _dates,
    types.TIMESTAMP: _timestamps,
    types.TIMESTAMPTZ: _zoned_timestamps,
}
