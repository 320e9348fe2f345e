"""Runs the events of an owner's year, reports their outages, and checks the writes and the backup."""

from __future__ import annotations

import json
import signal
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict
from functools import partial
from pathlib import Path

from bench.harness import Figure, Run
from bench.machine import ROOT
from bench.meshes import scratch, unmeasured
from bench.samples import NotMeasuredError
from bench.year import losses, outages
from bench.year.clients import Names, Store, connect
from bench.year.events import EVENTS, Home, backup, timestamp
from bench.year.machines import FIRST_LIFETIME_S, LIFETIME_S, WriteBack, home_mesh, missing
from bench.year.outages import MINUTE_S, YEAR, YEAR_S, Period, Request
from tests.e2e import isolation
from tests.e2e.cluster import TASK_FAILURES

FULL_AWAY_S = 120
TARGET_PERCENT = 99.9
EVIDENCE = ROOT / ".soak" / "year"

Problems = dict[Store, dict[int, tuple[str, str]]]


def measure(run: Run, chosen: Collection[str] = EVENTS) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # as in bench.reference
    if not isolation.is_apart() and isolation.can_be_apart():
        isolation.move_apart()
    only = tuple(dict.fromkeys((*run.parts, "radicale")))
    if why := missing(only):
        raise NotMeasuredError(why)
    (evidence := EVIDENCE / time.strftime("%Y%m%d-%H%M%S")).mkdir(parents=True)
    run.note(f"setting up {', '.join(only)}; the results go to {evidence}")
    lifetime_s = FIRST_LIFETIME_S if "renewal" in chosen else LIFETIME_S
    with unmeasured(), scratch() as folder, home_mesh(folder, only, evidence, lifetime_s) as mesh:
        mesh.float_address()
        names = Names(mesh)
        year = Year(run, Home(mesh, names, connect(mesh, names), run.count), evidence)
        try:
            year.live([name for name in EVENTS if name in chosen])
            year.attempt("the check of the writes", year.check_writes)
            year.attempt("the check of the backup", year.check_backup)
        finally:
            year.save()
    if failures := year.failures + [f"a node's background task failed: {each}" for each in TASK_FAILURES[:1]]:
        raise NotMeasuredError("\n".join(failures))


class Year:
    def __init__(self, run: Run, home: Home, evidence: Path) -> None:
        self._run, self._home, self._evidence = run, home, evidence
        self._stores = [client for client in home.clients if isinstance(client, Store)]
        self._reported = 0
        self.failures: list[str] = []
        """A run that has any is not published."""

    def attempt(self, name: str, step: Callable[[], object]) -> bool:
        """Run a step, and record its failure, so that the later steps still run."""
        self._run.note(f"{time.strftime('%X')} {name}")
        try:
            step()
        except Exception as error:
            self._run.note(traceback.format_exc())
            self.failures.append(f"{name} failed: {type(error).__name__}: {error}")
            return False
        return True

    def live(self, events: list[str]) -> None:
        """Run the events and a last backup under load. Leave out the rest if the mesh does not recover from one."""
        home = self._home
        with ExitStack() as stack:
            for worker in (WriteBack(home.mesh), *home.clients):
                stack.enter_context(worker)
            for name, event in (*((name, EVENTS[name]) for name in events), ("backup", backup)):
                has_ended = self.attempt(name, partial(event, home))
                self._report_periods()
                if not (has_ended or self.attempt(f"the recovery from {name}", home.recover)):
                    break
        self._report_year()

    def check_writes(self) -> None:
        self._count("wrong reads", [each for store in self._stores for each in store.wrong_reads], "after a write")
        now, written = (time.time(),) * 2, sum(store.history.acknowledged() for store in self._stores)
        self._report_losses("writes", self._compare(self._read(), now), f"of {written} acknowledged")
        self.save()

    def check_backup(self) -> None:
        """Destroy the mesh, and check its backup, which lacks one last write to each store."""
        mesh = self._home.mesh
        last = mesh.node.client.get("/v1/backup/schedule")["schedule"]["last_success"]
        self.failures += [f"the last backup has a warning: {warning}" for warning in last["warnings"]]
        refusing = [store.name for store in self._stores if not store.takes_writes()]
        self.failures += [f"after the last backup, {name} took no write" for name in refusing]
        now = (time.time(),) * 2
        self.save()

        mesh.restore(mesh.backups)
        mesh.wait_until_all_answer()
        rows = self._read()
        during = timestamp(last["started_at"]), timestamp(last["ended_at"]) + 1  # the times are cut to seconds
        self._report_losses("restored writes", self._compare(rows, during), "in the last backup, on other machines")
        noticed = {store: found.get(max(store.history.entries)) for store, found in self._compare(rows, now).items()}
        missed = [store.name for store, problem in noticed.items() if not problem or problem[0] != losses.LOST]
        self._count("planted losses that the checker missed", missed, f"of {len(noticed)}")

    def save(self) -> None:
        report, home = self._run.report, self._home
        (self._evidence / "report.txt").write_text("\n".join(report.lines()) + "\n")
        records = {
            "report": report.document(),
            "periods": [asdict(period) for period in home.periods],
            "windows": [asdict(window) for window in home.windows],
            "requests": {client.name: [asdict(each) for each in client.requests[:]] for client in home.clients},
            "errors": {store.name: store.errors.copy() for store in self._stores},
        }
        for name, record in records.items():
            (self._evidence / f"{name}.json").write_text(json.dumps(record, default=sorted) + "\n")
        home.mesh.save_logs()

    def _kinds(self) -> dict[str, dict[str, list[Request]]]:
        kinds: dict[str, dict[str, list[Request]]] = defaultdict(dict)
        for client in self._home.clients:
            kinds[client.kind][client.name] = client.requests[:]
        return kinds

    def _report_periods(self) -> None:
        for period in self._home.periods[self._reported :]:
            figures = [self._outage(period, kind, apps) for kind, apps in self._kinds().items()]
            self._run.report.figures += figures
            self._run.note("; ".join(f"{figure.name} {figure.value:.0f} s" for figure in figures))
        self._reported = len(self._home.periods)
        self.save()

    def _outage(self, period: Period, kind: str, apps: dict[str, list[Request]]) -> Figure:
        app, outage = outages.worst(apps, period)
        basis = [period.detail, f"{period.ended - period.began:.0f} s until healthy"]
        if period.absence:
            basis.append(f"away for {period.absence[1] - period.absence[0]:.0f} s")
        if app != kind:
            basis.append(f"{app}, the worst of {len(apps)}")
        if outage.yearly_s > outage.seconds:
            basis.append("lasts as long as the absence")
        return Figure(f"{period.event}, {kind}", round(outage.seconds), "s", "; ".join(filter(None, basis)))

    def _report_year(self) -> None:
        periods = self._home.periods
        left_out = [event for event in YEAR if all(period.event != event for period in periods)]
        stated = (
            f"{each.count} × {event}" + (f" of {each.away_s / MINUTE_S:.0f} min" if each.away_s else "")
            for event, each in YEAR.items()
            if event not in left_out
        )
        count = sum(each.count for event, each in YEAR.items() if event not in left_out)
        self._run.figure(Figure("events in the stated year", count, "", ", ".join(stated)))
        if left_out:
            self._run.skip(f"the year lacks {', '.join(left_out)}")
        allowed = None if left_out else YEAR_S * (1 - TARGET_PERCENT / 100) / MINUTE_S
        for kind, apps in self._kinds().items():
            costs = outages.yearly_s(apps, periods)
            largest = sorted(costs, key=costs.get, reverse=True)[:3]
            parts = ", ".join(f"{event} {costs[event] / MINUTE_S:.0f}" for event in largest)
            total_s = sum(costs.values())
            basis = f"{outages.availability(total_s):.3f}% available; extrapolated; {parts}"
            self._run.figure(Figure(f"down in a year, {kind}", total_s / MINUTE_S, "min", basis, allowed))
        self.save()

    def _read(self) -> dict[Store, list[tuple[int, str]]]:
        with ThreadPoolExecutor(len(self._stores)) as pool:
            return dict(zip(self._stores, pool.map(lambda store: store.read_all(), self._stores), strict=True))

    def _compare(self, rows: dict[Store, list[tuple[int, str]]], as_of: tuple[float, float]) -> Problems:
        windows = self._home.windows
        return {store: losses.problems(store.name, store.history, rows[store], as_of, windows) for store in rows}

    def _report_losses(self, name: str, problems: Problems, basis: str) -> None:
        texts = defaultdict(list)
        for store, found in problems.items():
            for key, (reason, text) in found.items():
                texts[reason].append(f"{text} ({store.errors.get(key, '')[:150]})")
        self._count(f"{name} {losses.LOST}", texts[losses.LOST], basis)
        for reason in (losses.AFTER_SNAPSHOT, losses.UNSYNCED):
            stores = sorted({text.partition(":")[0] for text in texts[reason]})
            self._run.figure(Figure(f"{name} {reason}", len(texts[reason]), "", ", ".join(stores) or basis))

    def _count(self, name: str, problems: list[str], basis: str) -> None:
        for problem in problems[:50]:
            self._run.note(f"{name}: {problem}")
        self._run.figure(Figure(name, len(problems), "", basis, target=1, counted=True))
