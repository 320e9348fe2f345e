"""Estimates latency percentiles from histograms that may mix fine and coarse buckets.

Coarse buckets come from history files of earlier releases, and from replicas beyond `FINE_TARGETS_MAX`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import groupby, pairwise
from math import inf, nan
from typing import NamedTuple

from daemon.monitoring.metrics.fields import BUCKETS
from scheduler.ingress.traffic import FINE_BOUNDS_S, LATENCY_BOUNDS_S


class Bucket(NamedTuple):
    """A latency bucket and the coarse one that contains it, by their bounds in seconds."""

    coarse: tuple[float, float]
    upper: float
    is_fine: bool


def bucket_of(name: str) -> Bucket:
    """Return the bucket of a name in `BUCKETS` or `FINE_BUCKETS`."""
    upper, bounds = float(name), (0.0, *LATENCY_BOUNDS_S, inf)
    at = bisect_left(bounds, upper, lo=1)
    return Bucket((bounds[at - 1], bounds[at]), upper, name not in BUCKETS and upper in FINE_BOUNDS_S[1:])


def quantile(share: float, buckets: Sequence[tuple[Bucket, float]]) -> float:
    """Estimate a quantile in seconds; NaN without requests.

    Args:
        buckets: Each bucket that is not empty with its weight, in ascending order.
    """
    rank = share * sum(weight for _, weight in buckets)
    for (lower, upper), group in groupby(buckets, key=lambda each: each[0].coarse):
        members = list(group)
        total = sum(weight for _, weight in members)
        if rank > total:
            rank -= total
        elif fine := {bucket.upper: weight for bucket, weight in members if bucket.is_fine}:
            return _among_fine(rank, lower, upper, fine, total - sum(fine.values()))
        else:  # linear interpolation, as in Prometheus
            return float(lower if upper == inf else lower + (upper - lower) * rank / total)
    return nan


def _among_fine(rank: float, lower: float, upper: float, fine: dict[float, float], coarse_weight: float) -> float:
    """Find the fine bucket of a rank within one coarse bucket, whose own weight is spread evenly over its width."""
    for low, high in pairwise(FINE_BOUNDS_S[FINE_BOUNDS_S.index(lower) : FINE_BOUNDS_S.index(upper) + 1]):
        rank -= fine.get(high, 0.0) + coarse_weight * (high - low) / (upper - lower)
        if rank <= 0:
            break
    return 2 * low * high / (low + high)  # the harmonic mean has the same relative error at both ends
