"""The stored reports of the benchmarks, and the checks that they belong on one page."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from bench.figures.plan import Size
from bench.harness import Figure, Peer
from bench.machine import CODE, Machine


class FiguresError(Exception):
    """The figures cannot be published; the message says why."""


@dataclass(frozen=True, slots=True)
class Result:
    """A report as `--json` writes it."""

    name: str
    machine: Machine
    size: Size
    figures: dict[str, Figure]
    is_busy: bool
    aborted: str | None = None
    not_measured: tuple[str, ...] = ()


def load(path: Path) -> Result:
    """Read a report. Of figures with one name, such as the outages of three reboots, keep the largest.

    Raises:
        FiguresError: The file is missing or is no report.
    """
    try:
        report = json.loads(path.read_text())
        figures: dict[str, Figure] = {}
        for each in report["figures"]:
            name, peer = each["name"], each["peer"] and Peer(**each["peer"])
            if name not in figures or each["value"] > figures[name].value:
                figures[name] = Figure(name, each["value"], each["unit"], each["basis"], peer=peer)
        size = Size(report["count"], tuple(report["only"]))
        machine, gaps = Machine(**report["machine"]), tuple(report["not_measured"])
        return Result(report["claim"], machine, size, figures, report["busy"], report["aborted"], gaps)
    except FileNotFoundError:
        raise FiguresError("it has not run") from None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise FiguresError(f"{path} is not a benchmark's report: {error!r}") from error


def hardware(machine: Machine) -> str:
    """Describe a machine. Two machines count as one if this is equal."""
    return (
        f"{machine.cores} cores of an {machine.cpu} and {machine.memory_mib / 1024:.0f} GiB, "
        f"under Linux {machine.kernel} with Python {machine.python}"
    )


def check_same(one: Machine, other: Machine, repository: Path) -> None:
    """Check that two runs had the same machine and the same committed code.

    Raises:
        FiguresError: They did not.
    """
    if hardware(one) != hardware(other):
        raise FiguresError(f"the machines differ: {hardware(one)}; {hardware(other)}")
    for commit in (one.commit, other.commit):
        if commit.endswith("+"):
            raise FiguresError(f"the code had uncommitted changes to commit {commit[:-1]}")
    command = ["git", "diff", "--name-only", "--end-of-options", one.commit, other.commit, "--", *CODE]
    done = subprocess.run(command, cwd=repository, capture_output=True, text=True)
    if done.returncode:
        raise FiguresError(f"cannot compare commits {one.commit} and {other.commit}: {done.stderr.strip()}")
    if changed := done.stdout.splitlines():
        more = f" and {len(changed) - 1} more" if changed[1:] else ""
        raise FiguresError(f"commits {one.commit} and {other.commit} differ in {changed[0]}{more}")


def check_together(results: Iterable[Result], repository: Path) -> None:
    """Check that all results are from one machine and one version of the code. Raises like `check_same`."""
    first, *others = results
    for result in (first, *others):
        try:
            check_same(first.machine, result.machine, repository)
        except FiguresError as error:
            raise FiguresError(f"cannot mix bench.{first.name} and bench.{result.name}: {error}") from error
