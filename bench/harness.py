"""The shared benchmark runner: it measures both systems in turn, and reports medians and ratios.

It reports no figure from too few samples. A figure measured while other processes kept the machine busy is an upper
bound. If it still meets its target, the claim holds. Otherwise it is reported as undecided, which fails only a
full-size run.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from bench.machine import (
    BUSY,
    STOLEN_MAX,
    Machine,
    Pressure,
    compile_program,
    cpu_ticks,
    others_pressure,
    this_machine,
)
from bench.samples import NotMeasuredError, is_scattered, median, ratio

FAILED, UNDECIDED = 1, 3
"""Exit statuses; 2 is that of a wrong command line."""

TOO_BUSY = "undecided: the machine was too busy"


@dataclass(frozen=True, slots=True)
class Peer:
    """The other side of a figure, or why there is none."""

    name: str
    value: float | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Figure:
    """One claim's number.

    Args:
        basis: What it is of: "median of 20".
        target: What was promised, in the same unit; None where the figure only informs.
        scattered: Its samples lie far apart.
        counted: It counts broken promises: that others kept the machine busy excuses none of them.
        at_least: More is better, and the target is the least that was promised.
    """

    name: str
    value: float
    unit: str
    basis: str
    target: float | None = None
    peer: Peer | None = None
    scattered: bool = False
    counted: bool = False
    at_least: bool = False

    def beside(self) -> str:
        """The ratio to the peer, or to the target where there is no peer: never the number alone."""
        if self.peer is not None and self.peer.value is not None:
            there = f"{self.peer.name} ({number(self.peer.value)} {self.unit})"
            if self.counted and not self.peer.value:
                return f"beside {there}"  # no broken promise there either
            return f"{ratio(self.value, self.peer.value):.2f} × {there}"
        parts = []
        if self.target is not None:
            parts.append(f"{ratio(self.value, self.target):.2f} of the target")
        if self.peer is not None:
            parts.append(f"{self.peer.name} not measured: {self.peer.reason}")
        return "; ".join(parts)

    def verdict(self, busy: bool) -> str:
        if self.target is None:
            return "for information"
        if self.counted:
            return "met" if self.value < self.target else "missed"
        if self.value >= self.target if self.at_least else self.value < self.target:
            return "met, on a busy machine" if busy else "met"
        return TOO_BUSY if busy else "missed"


@dataclass(slots=True)
class Report:
    """All that one claim's run came to."""

    claim: str
    machine: Machine
    count: int
    figures: list[Figure] = field(default_factory=list)
    not_measured: list[str] = field(default_factory=list)
    aborted: str | None = None  # why the run ended before its end
    pressure_before: float | None = None
    pressure_during: float | None = None
    pressure_after: float | None = None
    stolen: float = 0.0  # by the host, during
    only: tuple[str, ...] = ()  # the chosen parts; all, if empty

    @property
    def busy(self) -> bool:
        """Others used the machine before or after (during, our own processes wait for each other as well)."""
        known = [share for share in (self.pressure_before, self.pressure_after) if share is not None]
        return not known or max(known) > BUSY or self.stolen > STOLEN_MAX

    @property
    def missed(self) -> bool:
        return any(figure.verdict(self.busy) == "missed" for figure in self.figures)

    def status(self, *, is_full: bool) -> int:
        """0 if nothing failed; a run of full size must also have measured and decided everything."""
        if self.missed or self.aborted is not None or not self.figures:
            return FAILED
        is_open = self.not_measured or any(figure.verdict(self.busy) == TOO_BUSY for figure in self.figures)
        return UNDECIDED if is_full and is_open else 0

    def lines(self) -> list[str]:
        """The report as text; every figure on a line of its own."""
        lines = [f"{self.claim}: {self.machine.text()}"]
        for figure in self.figures:
            sign = "≥" if figure.at_least else "<"
            target = f", target {sign} {number(figure.target)} {figure.unit}" if figure.target is not None else ""
            scattered = ", scattered" if figure.scattered else ""
            lines.append(
                f"  {figure.name}: {number(figure.value)} {figure.unit} ({figure.basis}{scattered}{target}), "
                f"{figure.beside()} - {figure.verdict(self.busy)}"
            )
        lines += [f"  not measured: {reason}" for reason in self.not_measured]
        if self.aborted is not None:
            lines.append(f"  aborted: {self.aborted}")
        lines.append(f"  {self.surroundings()}")
        return lines

    def surroundings(self) -> str:
        """Describe the other load on the machine."""
        pressures = (("before", self.pressure_before), ("during", self.pressure_during), ("after", self.pressure_after))
        parts = [f"{share:.0%} {when}" for when, share in pressures if share is not None]
        if not parts:
            return "CPU pressure unknown: take the figures as upper bounds"
        busy = ": others kept the machine busy, the figures are upper bounds" if self.busy else ""
        return f"CPU pressure {', '.join(parts)}; {self.stolen:.1%} stolen by the host{busy}"

    def document(self) -> dict[str, Any]:
        """For programs: the fields, and each figure's comparison and verdict in words."""
        told = asdict(self)
        for figure, fields in zip(self.figures, told["figures"], strict=True):
            fields["beside"] = figure.beside()
            fields["verdict"] = figure.verdict(self.busy)
        told["busy"] = self.busy
        told["surroundings"] = self.surroundings()
        return told


Measure = Callable[["Run"], None]


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim and how it is measured.

    Args:
        smoke: How many samples show that it works.
        full: How many the claim is made with.
        parts: What `--only` can choose from, where a full run takes long.
    """

    name: str
    text: str
    measure: Measure
    smoke: int
    full: int
    parts: tuple[str, ...] = ()


@dataclass(slots=True)
class Run:
    """What a measuring function gets: its size, which of its claim's parts to take, and where its figures go."""

    count: int
    report: Report
    parts: tuple[str, ...] = ()

    def note(self, text: str) -> None:
        """Progress, on stderr: the report alone is on stdout."""
        sys.stderr.write(f"{self.report.claim}: {text}\n")
        sys.stderr.flush()

    def skip(self, reason: str) -> None:
        """Name what could not be measured, and why."""
        self.report.not_measured.append(reason)

    def figure(self, figure: Figure) -> None:
        self.report.figures.append(figure)

    def medians(
        self,
        name: str,
        values: Sequence[float],
        *,
        unit: str = "s",
        target: float | None = None,
        peer: tuple[str, Sequence[float] | str] | None = None,
    ) -> None:
        """Add a median beside a peer's, or name why there is none.

        Args:
            peer: Its name with its samples, or with the reason why it was not measured.
        """
        try:
            value = median(values)
        except NotMeasuredError as error:
            self.skip(f"{name}: {error}")
            return
        basis = f"median of {len(values)}"
        scattered = is_scattered(values)
        self.figure(Figure(name, value, unit, basis, target, _peer_median(peer), scattered))


Sample = Callable[[], float]


def alternate[T](count: int, sides: Sequence[Callable[[], T]]) -> list[list[T]]:
    """Take this many samples of each side, in turn, the first to go changing every round."""
    taken: list[list[T]] = [[] for _ in sides]
    for turn in range(count):
        for offset in range(len(sides)):
            side = (turn + offset) % len(sides)
            taken[side].append(sides[side]())
    return taken


def run(claim: Claim, count: int, *, only: Sequence[str] = ()) -> Report:
    """Measure one claim, or only these parts of it."""
    compile_program()
    before = others_pressure()
    report = Report(claim.name, this_machine(), count, only=tuple(only))
    report.pressure_before = before
    pressure, (stolen_before, all_before) = Pressure(), cpu_ticks()
    try:
        claim.measure(Run(count, report, report.only or claim.parts))
    except NotMeasuredError as error:
        report.aborted = str(error)
    report.pressure_during = pressure.share()
    stolen, ticks = cpu_ticks()
    report.stolen = (stolen - stolen_before) / max(1, ticks - all_before)
    report.pressure_after = others_pressure()
    return report


def main(claim: Claim, arguments: Sequence[str] | None = None) -> int:
    """Run one claim as a program: the report on stdout, and its `status` as the exit status."""
    parser = argparse.ArgumentParser(prog=f"python -m bench.{claim.name}", description=claim.text)
    parser.add_argument("--count", type=int, help=f"size of the run (default {claim.smoke}, full {claim.full})")
    parser.add_argument("--full", action="store_true", help="use the full size that the claim refers to")
    if claim.parts:
        parser.add_argument("--only", action="append", choices=claim.parts, help="run only this part; repeatable")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the report to FILE as JSON")
    options = parser.parse_args(arguments)
    count = options.count or (claim.full if options.full else claim.smoke)
    report = run(claim, count, only=vars(options).get("only") or ())
    print("\n".join(report.lines()))
    if options.json:
        options.json.write_text(json.dumps(report.document(), indent=1) + "\n")
    return report.status(is_full=count >= claim.full)


def number(value: float) -> str:
    """Three digits that count, without an exponent."""
    if value >= 100:
        return f"{value:.0f}"
    return f"{value:.3g}"


def _peer_median(peer: tuple[str, Sequence[float] | str] | None) -> Peer | None:
    if peer is None:
        return None
    name, values = peer
    if isinstance(values, str):
        return Peer(name, reason=values)
    try:
        return Peer(name, median(values))
    except NotMeasuredError as error:
        return Peer(name, reason=str(error))
