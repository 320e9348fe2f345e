"""The table of load-balancing scores in `freecloud apps why`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli import output

if TYPE_CHECKING:
    from daemon.documents.ingress import ReplicaScore

HEADINGS = ("replica", "node", "score", "in flight", "latency", "distance", "zone", "pressure")


def print_scores(scores: list[ReplicaScore]) -> None:
    """Print each replica's score and its parts."""
    if scores:
        output.write("\n")
        output.sentence("load balancing from this node (a lower score gets more requests):")
        output.table(HEADINGS, [_row(score) for score in scores])


def _row(score: ReplicaScore) -> list[str]:
    uses = (("CPU", score["cpu_percent"]), ("memory", score["memory_percent"]))
    used = ", ".join(f"{name} {percent}%" for name, percent in uses if percent)
    return [
        score["id"],
        score["node"],
        f"{score['score']:.2f}" + (" (avoided)" if score["avoided"] else ""),
        str(score["in_flight"]),
        f"{score['latency_ms']:.0f} ms" if score["latency_ms"] > 20 else "<=20 ms",
        f"x{score['distance_factor']:g}",
        f"x{score['zone_factor']:g}",
        f"x{score['pressure_factor']:.3g}" + (f" ({used})" if used else ""),
    ]
