"""`generate_series` for integers and numerics.

Source: PostgreSQL 15, `int.c`, `int8.c` and `numeric.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from decimal import Decimal

from query.errors import SqlError
from query.functions.library import Library, Rows
from query.types import Value
from query.values.numerics import EXACT, printed

LIBRARY = Library()


def _whole(size: int) -> Callable[..., Iterator[tuple[int]]]:
    highest = (1 << size * 8 - 1) - 1

    def series(start: int, stop: int, step: int = 1) -> Iterator[tuple[int]]:
        if step == 0:
            raise SqlError("22023", "step size cannot equal zero")
        end = min(stop, highest) + 1 if step > 0 else max(stop, -highest - 1) - 1
        return ((number,) for number in range(start, end, step))

    return series


def numeric_series(start: str, stop: str, step: str = "1") -> Iterator[tuple[str]]:
    """From one number to another; each has as many digits behind the point as the sum so far."""
    for name, text in (("start", start), ("stop", stop), ("step", step)):
        if text == "NaN" or text.endswith("Infinity"):
            what = f"{name} {'size' if name == 'step' else 'value'} cannot be {'NaN' if text == 'NaN' else 'infinity'}"
            raise SqlError("22023", what)
    width = Decimal(step)
    if not width:
        raise SqlError("22023", "step size cannot equal zero")
    return _numerics(Decimal(start), Decimal(stop), width)


def _numerics(number: Decimal, stop: Decimal, step: Decimal) -> Iterator[tuple[str]]:
    while number <= stop if step > 0 else number >= stop:
        yield (printed(number),)
        number = EXACT.add(number, step)


_SERIES: dict[str, Callable[..., Iterator[tuple[Value]]]] = {
    "int4": _whole(4),
    "int8": _whole(8),
    "numeric": numeric_series,
}
for _name, _call in _SERIES.items():
    for _kind in ("generate_series", "generate_series_step"):
        LIBRARY.add(f"{_kind}_{_name}", Rows(_call, ("generate_series",)))
