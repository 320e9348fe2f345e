"""The parameters of a metrics query, and its time axis."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from math import ceil
from typing import get_args

from daemon.documents.metrics import MetricName
from daemon.monitoring.metrics.history import KEPT_S, ROW_S, SUMMARY_ROW_S
from daemon.monitoring.metrics.messages import STEPS_MAX
from mesh.dataclass import dataclass
from mesh.errors import UsageError

NAMES: tuple[MetricName, ...] = get_args(MetricName)
LABELS = ("node", "app", "replica", "code")
PARAMETERS = ("name", "app", "node", "by", "since")

APP_NAME = re.compile(r"[a-z0-9-]{1,60}")
DURATION = re.compile(r"([0-9]{1,9})([smhd])")
UNIT_S = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}

SETTLE_S = 3.0
"""A step is reported once it is this old, because every node needs some time in it to compute a rate."""


@dataclass(frozen=True, slots=True)
class Query:
    """The validated parameters of a metrics query. An empty `app` or `node` selects all apps or nodes."""

    names: tuple[MetricName, ...]
    app: str = ""
    node: str = ""
    by: tuple[str, ...] = ()
    since_s: int = 3_600


def parse_query(params: Mapping[str, str]) -> Query:
    """Parse `name`, `app`, `node`, `by` and `since`. An empty parameter is the same as a missing one.

    Raises:
        UsageError: A parameter is unknown or invalid.
    """
    for name, text in params.items():
        if name not in PARAMETERS:
            raise UsageError(f"unknown metrics parameter {name[:60]!r}", why=f"valid: {', '.join(PARAMETERS)}")
        if not isinstance(text, str):
            raise UsageError(f"metrics parameter {name!r} must be a string")
    app = params.get("app", "")
    if app and not APP_NAME.fullmatch(app):
        raise UsageError(f"invalid app name {app[:60]!r}", hint="see `freecloud apps list`")
    return Query(
        names=_choices("metric", params.get("name", ""), NAMES) or NAMES,
        app=app,
        node=params.get("node", ""),
        by=_choices("label", params.get("by", ""), LABELS),
        since_s=_since_s(params.get("since") or "1h"),
    )


def time_axis(since_s: int, now_s: float) -> tuple[int, int, int]:
    """Return the start, the length and the number of the steps that cover a duration. The last step is incomplete."""
    step_s = ROW_S * ceil(since_s / ROW_S / (STEPS_MAX - 1))
    if step_s > SUMMARY_ROW_S / 2:
        step_s = SUMMARY_ROW_S * ceil(step_s / SUMMARY_ROW_S)
    steps = ceil(since_s / step_s) + 1
    return (int((now_s - SETTLE_S) // step_s) - steps + 1) * step_s, step_s, steps


def _choices[T: str](what: str, text: str, known: Sequence[T]) -> tuple[T, ...]:
    given = [word.strip() for word in text.split(",")] if text else []
    for word in given:
        if word not in known:
            raise UsageError(f"unknown {what} {word[:60]!r}", why=f"valid {what}s: {', '.join(known)}")
    return tuple(each for each in known if each in given)


def _since_s(text: str) -> int:
    found = DURATION.fullmatch(text)
    if found is None or not int(found[1]):
        hint = "use a number and a unit, such as 90s, 10m or 6h"
        raise UsageError(f"invalid duration {text[:60]!r} in parameter 'since'", hint=hint)
    if (seconds := int(found[1]) * UNIT_S[found[2]]) > KEPT_S:
        raise UsageError(f"parameter 'since' is {text}, but metrics are kept for {KEPT_S // UNIT_S['h']}h")
    return seconds
