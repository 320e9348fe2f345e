"""Converts rows in PostgreSQL's text format to Arrow record batches. Types that Arrow lacks stay text."""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Sequence
from datetime import date
from decimal import Decimal
from typing import Any

import pyarrow as pa

Form = tuple[Any, Callable[[str], object]]
"""A type of Arrow, and what makes a value for it."""

DAY_US = 86_400_000_000
EPOCH = date(1970, 1, 1)
DAYS_OF_400_YEARS = 146_097

MOMENT = re.compile(r"(\d{4,})-(\d\d)-(\d\d)(?: ([\d:.]+)([+-][\d:]+)?)?( BC)?")
INTERVAL = re.compile(r"(?:(\S+) years? ?)?(?:(\S+) mons? ?)?(?:(\S+) days? ?)?([+-]?\d+:[\d:.]+)?")
ELEMENT = re.compile(r'"((?:[^"\\]++|\\.)*)"|[^,]+', re.DOTALL)


class Batches:
    """Encodes one Arrow IPC stream. Each column is given as (name, type name, typmod)."""

    def __init__(self, columns: Sequence[tuple[str, str, int]]) -> None:
        self._forms = [_form(kind, typmod) for _, kind, typmod in columns]
        self._schema = pa.schema(
            pa.field(name, form[0], metadata={"postgresql.type": kind})
            for (name, kind, _), form in zip(columns, self._forms, strict=True)
        )
        self._sink = io.BytesIO()
        self._writer = pa.ipc.new_stream(self._sink, self._schema)

    def written(self, rows: Sequence[Sequence[str | None]], *, is_last: bool) -> bytes:
        """How the stream goes on.

        Raises:
            ValueError: Arrow has no form for a value.
        """
        arrays = []
        for place, (kind, read) in enumerate(self._forms):
            try:
                arrays.append(pa.array([None if (text := row[place]) is None else read(text) for row in rows], kind))
            except (ValueError, TypeError, ArithmeticError) as error:
                name = self._schema.names[place]
                raise ValueError(
                    f'cannot convert a value of column "{name}" to the Arrow type {kind}: {error}'
                ) from error
        if rows:
            self._writer.write_batch(pa.record_batch(arrays, schema=self._schema))
        if is_last:
            self._writer.close()
        found = self._sink.getvalue()
        self._sink.seek(0)
        self._sink.truncate()
        return found


def _form(kind: str, typmod: int) -> Form:
    if kind.startswith("_"):
        element, read = _form(kind[1:], typmod)
        return pa.list_(element), lambda text: [None if each is None else read(each) for each in _elements(text)]
    if kind == "numeric" and typmod >= 4:
        precision, scale = divmod(typmod - 4, 1 << 16)
        if scale <= precision <= 76:
            return (pa.decimal128 if precision <= 38 else pa.decimal256)(precision, scale), Decimal
    return FORMS.get(kind, (pa.string(), str))


def _elements(text: str) -> list[str | None]:
    if text.startswith(("{{", "[")):
        raise ValueError("the array is multidimensional, or its lower bound is not 1")
    return [
        None if found[0] == "NULL" else found[0] if found[1] is None else re.sub(r"\\(.)", r"\1", found[1])
        for found in ELEMENT.finditer(text[1:-1])
    ]


def _fields(pattern: re.Pattern[str], text: str) -> tuple[str, ...]:
    if (found := pattern.fullmatch(text)) is None:
        raise ValueError(text)
    return found.groups("0")


def _clock_us(text: str) -> int:
    hours, minutes, seconds, *_ = *text.lstrip("+-").split(":"), "0", "0"
    found = (int(hours) * 60 + int(minutes)) * 60_000_000 + round(float(seconds) * 1e6)
    return -found if text.startswith("-") else found


def _time_us(text: str) -> int:
    if (found := _clock_us(text)) >= DAY_US:
        raise ValueError(text)
    return found


def _moment_us(text: str) -> int:
    """Also in years that Python does not know: the calendar repeats itself."""
    year, month, day, clock, zone, era = _fields(MOMENT, text)
    cycles, rest = divmod((1 - int(year) if era == " BC" else int(year)) - 2000, 400)
    days = (date(2000 + rest, int(month), int(day)) - EPOCH).days + cycles * DAYS_OF_400_YEARS
    return days * DAY_US + _clock_us(clock) - _clock_us(zone)


def _interval(text: str) -> tuple[int, int, int]:
    years, months, days, clock = _fields(INTERVAL, text)
    return int(years) * 12 + int(months), int(days), _clock_us(clock) * 1000


FORMS: dict[str, Form] = {
    "bool": (pa.bool_(), lambda text: text == "t"),
    "int2": (pa.int16(), int),
    "int4": (pa.int32(), int),
    "int8": (pa.int64(), int),
    "oid": (pa.uint32(), int),
    "float4": (pa.float32(), float),
    "float8": (pa.float64(), float),
    "bytea": (pa.binary(), lambda text: bytes.fromhex(text[2:])),
    "date": (pa.date32(), lambda text: _moment_us(text) // DAY_US),
    "time": (pa.time64("us"), _time_us),
    "timestamp": (pa.timestamp("us"), _moment_us),
    "timestamptz": (pa.timestamp("us", "UTC"), _moment_us),
    "interval": (pa.month_day_nano_interval(), _interval),
}
