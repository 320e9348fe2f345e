"""The request with which one node reads the metrics of another."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits

STEPS_MAX = 401
COLUMNS_PER_MESSAGE = 32

VALUES_MAX = 1_000_000
"""Of one query, at 8 bytes each. A latency series has a value for each bucket in use."""

METRICS = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=256, bytes_max=8 * STEPS_MAX, items_max=64))


@METRICS.message("metrics.selection")
@dataclass(frozen=True, slots=True)
class Selection:
    """A request for another node's metrics: which ones, the labels to group by, and the time range and step."""

    fields: tuple[str, ...]
    app: str  # "" for all
    by: tuple[str, ...]  # the labels to keep; the values are summed over the others
    now_s: float  # Unix time by the caller's clock
    start_s: float  # by the same clock
    step_s: int  # 0 for the current values instead of the history
    steps: int


@METRICS.message("metrics.columns")
@dataclass(frozen=True, slots=True)
class Columns:
    """One message of a node's streamed reply to a metrics query. Each column is a time series.

    Counters are given as rates per second, and gauges as averages.
    """

    columns: tuple[tuple[tuple[str, str, str, str], bytes], ...]  # a key, and a little-endian double or NaN per step


READ_HISTORY = Method("metrics.history", Selection, Columns, METRICS, Role.TRUSTED, Priority.BULK, CallType.STREAM)
READ_CURRENT = Method("metrics.current", Selection, Columns, METRICS, Role.TRUSTED, Priority.CONTROL, CallType.STREAM)


class TooManySeries(UsageError):
    """Raised when a metrics query would return too many values (time series multiplied by time steps)."""

    code = "metrics.too-many-series"


def check_size(columns: int, steps: int) -> None:
    """Raise TooManySeries if this many columns are over the limit. A short column costs as much as 100 values."""
    if columns * max(steps, 100) > VALUES_MAX:
        raise TooManySeries(
            "the metrics query selects too many series",
            why=f"the limit is {VALUES_MAX // max(steps, 100)} for this range, and a latency counts once per bucket",
            hint="select one app or node, or group by fewer labels",
        )
