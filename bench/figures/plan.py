"""The chosen benchmarks and their sizes."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Size:
    count: int
    parts: tuple[str, ...] = ()  # all, if empty

    def arguments(self) -> list[str]:
        return [f"--count={self.count}", *(f"--only={part}" for part in self.parts)]


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A module of `bench`, with the size that is published and one that only shows that it works."""

    name: str
    minutes: float  # estimated for the published size on two quiet cores
    published: Size
    small: Size


FEW_PROGRAMS = ("gitea", "django")

BENCHMARKS = (
    Benchmark("failover", 3, Size(9), Size(3)),
    Benchmark("idle", 2.5, Size(20), Size(2)),
    Benchmark("http", 3, Size(3), Size(3)),
    Benchmark("sql", 3.5, Size(3), Size(3)),
    Benchmark("sql_postgres", 4, Size(3), Size(3)),
    Benchmark("files", 2, Size(2), Size(1)),
    Benchmark("volumes", 1, Size(3, ("200MB",)), Size(3, ("200MB",))),
    Benchmark("backup", 1, Size(200), Size(10)),
    Benchmark("deploy", 1, Size(3, ("flask",)), Size(3, ("flask",))),
    Benchmark("cold_start", 2, Size(1, ("wake",)), Size(1, ("wake",))),
    Benchmark("reference", 9, Size(90), Size(10, FEW_PROGRAMS)),
    Benchmark("endurance", 70, Size(60, ("faults",)), Size(1, ("faults",))),
    Benchmark("year", 70, Size(120), Size(30, FEW_PROGRAMS)),
)
