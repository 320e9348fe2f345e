"""Downsamples one node's recorded metrics to one value per series for each time step of a query."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from itertools import groupby, islice

from daemon.monitoring.metrics.fields import APP_FIELDS, COUNTERS, SECONDS, USAGE_SECONDS, Key, node_key
from daemon.monitoring.metrics.history import Row
from daemon.monitoring.metrics.messages import Selection, check_size

NAN = float("nan")
BATCH_ROWS = 64


def downsample(selection: Selection, rows: Iterable[Row]) -> dict[Key, array[float]]:
    """Return the rate of each counter and the average of each gauge in each step, or NaN where there is no value.

    The result includes the field `SECONDS`, which is NaN exactly in the steps without a row.
    """
    sums = _Sums(selection)
    for (step, columns), same in groupby(rows, key=lambda row: (_step_of(selection, row[0]), row[1])):
        while batch := [values for _, _, values in islice(same, BATCH_ROWS)]:
            sums.add(step, columns, batch)
    return sums.result()


def _step_of(selection: Selection, at_s: float) -> int:
    step = int((at_s - selection.start_s) // selection.step_s) if selection.step_s else 0
    return min(max(step, 0), selection.steps - 1)


class _Sums:
    """Accumulates the sum and the count of metric samples for each series and time step of a query."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._fields = {*selection.fields, SECONDS, USAGE_SECONDS}
        self._rows = [0] * selection.steps
        self._sums: dict[Key, tuple[array[float], array[int]]] = {}
        self._columns: Sequence[Key] = ()
        self._groups: list[tuple[int, Key]] = []  # the selected ones of these columns: index and group

    def add(self, step: int, columns: Sequence[Key], rows: Sequence[Sequence[float | None]]) -> None:
        if columns is not self._columns:
            self._columns = columns
            self._groups = [(at, group) for at, key in enumerate(columns) if (group := self._group_of(key))]
        self._rows[step] += len(rows)
        by_column = list(zip(*rows, strict=True))
        for at, group in self._groups:
            values = by_column[at]
            if present := len(values) - values.count(None):
                sums, counts = self._sums.get(group) or self._new(group)
                sums[step] += sum(filter(None, values))
                counts[step] += present

    def result(self) -> dict[Key, array[float]]:
        divisors = {clock: self._divisor(clock) for clock in (SECONDS, USAGE_SECONDS)}
        for (field, _, replica, _), (sums, counts) in self._sums.items():
            # A replica and its replacement share a step, so their sum is averaged over all of the step's rows.
            gauge_divisor = self._rows if field in APP_FIELDS and not replica else counts
            for step, divisor in enumerate(divisors[COUNTERS[field]] if field in COUNTERS else gauge_divisor):
                sums[step] = sums[step] / divisor if counts[step] and divisor > 0 else NAN
        return {key: sums for key, (sums, _) in self._sums.items() if key[0] != USAGE_SECONDS}

    def _divisor(self, clock: str) -> Sequence[float]:
        found = self._sums.get(node_key(clock))
        return [0.0] * len(self._rows) if found is None else list(found[0])

    def _new(self, group: Key) -> tuple[array[float], array[int]]:
        steps = self._selection.steps
        check_size(len(self._sums) + 1, steps)
        made = self._sums[group] = array("d", [0.0]) * steps, array("I", [0]) * steps
        return made

    def _group_of(self, key: Key) -> Key | None:
        """Return the key without the labels that are summed over, or None if the column is not selected."""
        field, app, replica, code = key
        wanted, by = self._selection.app, self._selection.by
        if field not in self._fields or (wanted and field in APP_FIELDS and app != wanted):
            return None
        keeps_code = "code" in by or field == "latency"
        return field, app if "app" in by else "", replica if "replica" in by else "", code if keeps_code else ""
