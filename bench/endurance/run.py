"""The steps of the endurance run: faults under load, the check of every store, the restore, and the planted losses."""

from __future__ import annotations

import json
import os
import random
import secrets
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any

from bench.endurance.clients import Client, HealthCheck, Request
from bench.endurance.faults import Round, rounds
from bench.endurance.hosted_return import measure_return
from bench.endurance.machines import Mesh, command, kill_machine, started_mesh
from bench.endurance.report import Outage, Sample, report_growth, report_requests, sample
from bench.endurance.stores import Pages
from bench.endurance.workloads import RESTORED, SITE, CronRuns, Deploys, set_up
from bench.harness import Figure, Run
from bench.installed import missing_program
from bench.machine import ROOT
from bench.meshes import scratch
from bench.samples import NotMeasuredError
from daemon.config.home import Home
from tests.e2e import images, internet
from tests.e2e.cluster import wait_until
from tests.e2e.internet import Node
from tests.e2e.mounts import PowerDisk
from tests.e2e.offline_packages import wheelhouse
from tests.e2e.uplink import in_the_machines_network
from tests.tools import postgres_mirror, restic

SEED = int(os.environ.get("SEED", "1"))
EVIDENCE = ROOT / ".soak" / "endurance"
CALM_S = 20
RECOVERY_S_MAX = 300
BACKUP_S_MAX = 900


def missing() -> str | None:
    """Return what this machine lacks for the run."""
    if not postgres_mirror.FOLDER.exists():
        return "the packages of PostgreSQL are missing: run `make postgres restic`"
    if not PowerDisk.works():
        return "the nodes' disks need root, loop devices and mkfs.ext4"
    return internet.missing() or images.missing() or missing_program("redis-server", "redis-server")


def measure(run: Run) -> None:
    def schedule() -> Iterator[Round]:
        until, endless = time.monotonic() + 60 * run.count, rounds(random.Random(SEED))
        while time.monotonic() < until:
            yield next(endless)

    if why := missing():
        raise NotMeasuredError(why)
    evidence = EVIDENCE / time.strftime("%Y%m%d-%H%M%S")
    if "faults" in run.parts:
        endure(run, schedule(), evidence)
    if "hosted" in run.parts:
        measure_return(run, evidence / "hosted-return")


def endure(run: Run, schedule: Iterable[Round], evidence: Path) -> None:
    with scratch() as packages, started_mesh(_environment(packages), evidence) as mesh:
        trial = Trial(run, mesh, evidence)
        with trial.load():
            for each in schedule:
                trial.inject(each)
        trial.report()
        trial.check_mesh()
        trial.check_backup()


def _environment(packages: Path) -> dict[str, str]:
    """Return the nodes' variables. Their namespaces reach no package index, so they install from folders."""
    with in_the_machines_network():
        wheels = wheelhouse(packages / "wheels", SITE / "requirements.txt")
    own = {"PATH": f"{restic.FOLDER}:{os.environ['PATH']}", "FREECLOUD_BACKUP_PASSPHRASE": secrets.token_hex()}
    return wheels | postgres_mirror.mirror_environment() | own


class Trial:
    """The workloads on a mesh, with their records."""

    def __init__(self, run: Run, mesh: Mesh, evidence: Path) -> None:
        self._run, self._mesh, self._evidence = run, mesh, evidence
        self._checks = [HealthCheck(node) for node in mesh.servers]
        self._clients = [
            Client(store, self._checks, [*mesh.trusted, mesh.hosted] if isinstance(store, Pages) else mesh.trusted)
            for store in set_up(mesh)
        ]
        self._deploys, self._cron = Deploys(mesh, self._checks), CronRuns(mesh.servers[0])
        self._outages: list[Outage] = []
        self._samples: list[Sample] = []
        self._exits: list[str] = []
        self._saved: Counter[Client] = Counter()

    @contextmanager
    def load(self) -> Iterator[None]:
        """Run the workloads during the block, and then until there is a backup to check."""
        with ExitStack() as stack:
            stack.callback(self._save_requests)
            for worker in (*self._checks, *self._clients, self._deploys, self._cron):
                stack.enter_context(worker)
            self._recover()
            yield
            self._backup = wait_until("a scheduled backup with every store", self._last_backup, BACKUP_S_MAX, 2)

    def inject(self, faults: Round) -> None:
        began = time.time()
        with ExitStack() as stack:
            for fault in faults.faults:
                stack.enter_context(fault.inject(self._mesh))
            time.sleep(faults.seconds)
            repaired = time.time()
        for node in self._mesh.trusted:
            if node.pid is None:
                self._exits.append(f"{node.name} during {faults}")
                self._mesh.restart(node)
        self._run.note(f"{time.strftime('%X', time.gmtime(began))} {faults}")
        recovered = self._recover()
        self._outages.append(Outage(str(faults), len(faults.faults), began, repaired, recovered))
        recent = [each for each in self._requests() if each.ended >= began]
        failed = Counter(each.store for each in recent if each.balanced and each.error)
        wrong = [str(each) for each in recent if each.wrong][:5]
        self._run.note(f"  healthy {recovered - repaired:.0f} s later; failed: {dict(failed)}; wrong: {wrong}")
        self._run.note(f"  n1: {self._samples[-1]}")
        self._save_requests()

    def _requests(self) -> list[Request]:
        return [each for client in self._clients for each in client.requests]

    def _recover(self) -> float:
        """Wait until the mesh is healthy and every store takes writes, and return that time after a calm period."""
        since = time.time()

        def is_healthy() -> bool:
            stalled = [f"{each.store.name} takes no writes" for each in self._clients if each.last_write_at < since]
            problems = stalled or self._mesh.problems()
            assert not problems, "; ".join(problems)
            return True

        wait_until("the mesh recovers without help", is_healthy, RECOVERY_S_MAX, 1)
        recovered = time.time()
        time.sleep(CALM_S)
        self._samples.append(sample(self._mesh.servers[0]))
        return recovered

    def _last_backup(self) -> dict[str, Any] | None:
        """Return the last backup, unless it precedes the first cron run or warns that it has an older snapshot."""
        last = self._mesh.servers[0].client.get("/v1/backup/schedule")["schedule"]["last_success"]
        assert last and not last["warnings"], last
        return last if any(at < _time(last["started_at"]) for at in list(self._cron.succeeded_by.values())) else None

    def _save_requests(self) -> None:
        self._evidence.mkdir(parents=True, exist_ok=True)
        with (self._evidence / "requests.jsonl").open("a") as file:
            for client in self._clients:
                for request in client.requests[self._saved[client] :]:
                    file.write(json.dumps(asdict(request)) + "\n")
                    self._saved[client] += 1
        (self._evidence / "outages.jsonl").write_text("".join(json.dumps(asdict(one)) + "\n" for one in self._outages))

    def report(self) -> None:
        run, deploys, cron = self._run, self._deploys, self._cron
        doubles = sum(each.faults > 1 for each in self._outages)
        run.figure(Figure("rounds of faults", len(self._outages), "", f"{doubles} with two at once; seed {SEED}"))
        slowest = max(self._outages, key=lambda each: each.recovered - each.repaired)
        run.figure(Figure("slowest return to full health", slowest.recovered - slowest.repaired, "s", slowest.name))
        run.figure(Figure("daemons that exited and were restarted", len(self._exits), "", "; ".join(self._exits)))
        for failure in deploys.failures:
            run.note(failure)
        run.figure(
            Figure("deploys that succeeded", len(deploys.finished_at) - 1, "", f"{len(deploys.failures)} failed")
        )
        run.figure(Figure("cron runs that succeeded", len(cron.succeeded_by), "", f"of {len(cron.runs)}"))
        report_requests(run, self._requests(), self._outages)
        report_growth(run, self._samples)

    def check_mesh(self) -> None:
        reads = sum(each.operation == "read" and not each.error for each in self._requests())
        wrong = [each for each in self._requests() if each.wrong]
        stale = [each for each in wrong if any(outage.excuses(each) for outage in self._outages)]
        self._count("wrong reads", [str(each) for each in wrong if each not in stale], f"of {reads}")
        self._run.figure(Figure("stale PostgreSQL reads", len(stale), "", "on a node that was paused, as documented"))
        self._mesh.net.cluster.wait_applied()
        now, changes = time.time(), sum(client.history.acknowledged() for client in self._clients)
        problems = [f"{each} on {node.name}" for node in self._mesh.trusted for each in self._check(node, now, now)]
        self._count("lost or wrong at the end", problems, f"of {changes} acknowledged changes, through every node")
        logs = {node.name: Home(node.home).daemon_log.read_text(errors="replace") for node in self._mesh.trusted}
        tracebacks = {name: log.count("Traceback") for name, log in logs.items()}
        self._run.figure(Figure("tracebacks in the logs", sum(tracebacks.values()), "", str(tracebacks)))

    def check_backup(self) -> None:
        """Destroy the mesh, restore its last backup on a new machine, check that, and then damage it."""
        mesh, backup = self._mesh, self._backup
        mesh.save_evidence(self._evidence)
        for old in (*mesh.trusted, mesh.hosted):
            kill_machine(old)
        node = mesh.add(RESTORED, "open")
        mesh.restart(node)
        self._run.note(command(node, "backup", "restore", backup["location"]))
        began, ended = _time(backup["started_at"]), _time(backup["ended_at"]) + 1  # the times are cut to seconds
        before = self._check(node, began, ended)
        self._count("lost or wrong in the restored backup", before, f"{backup['size_bytes'] / 1e6:.0f} MB")
        for client in self._clients:
            required = [key for key in client.history.entries if client.history.check_key(key, (), began, ended)]
            client.store.remove(node, required[-1])
        self._cron.plant_loss(node)
        self._deploys.plant_loss(node)
        noticed = {each.partition(":")[0] for each in self._check(node, began, ended) if each not in before}
        planted = {self._cron.name, self._deploys.name, *(client.store.name for client in self._clients)}
        self._count("planted losses that the checker missed", sorted(planted - noticed), f"of {len(planted)}")

    def _check(self, node: Node, began: float, ended: float) -> list[str]:
        """Compare every store with what the clients' records allow for a moment from `began` to `ended`."""
        found = {each.name: each.check(node, began) for each in (self._deploys, self._cron)}
        for client in self._clients:
            found[client.store.name] = client.history.check_all(client.store.read(node), began, ended)
            client.store.close()
        return [f"{store}: {problem}" for store, problems in found.items() for problem in problems]

    def _count(self, name: str, problems: list[str], basis: str) -> None:
        for problem in problems[:50]:
            self._run.note(f"{name}: {problem}")
        self._run.figure(Figure(name, len(problems), "", basis, target=1, counted=True))


def _time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
