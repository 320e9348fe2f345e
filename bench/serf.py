"""Claim: twenty nodes detect a death sooner than serf, spread updates as fast, and see no false death on busy CPUs.

Every daemon and serf agent is monitored. Detection is timed from the kill to the first report and to the last. An
update is a change to one daemon's gossiped record, or an uncoalesced `serf event`. The busy period ends with a kill
that all members must report, which proves that the monitoring worked. Idle resource use is also compared with three
etcd members.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryFile

from bench.etcd import EtcdCluster, free_port, missing_etcd
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.idle import MB_A_MIB
from bench.installed import missing_program
from bench.meshes import APP, MANIFEST, app, deploy, mesh, moment, pid_of, resume, scratch
from bench.processes import cpu_s, pss_mib
from bench.samples import NotMeasuredError, median
from daemon.apps.source.pack import pack
from mesh.errors import FreecloudError
from tests.e2e.cluster import Cluster, Daemon

NODES = 20
SOONER, KNOWN = 0.6, 1.0
"""Of serf's time until the first says so, and until all do."""

BUSY_S = 60
"""For each sample; ten of them are the claim's ten minutes."""

DEATHS_MAX = 5
"""Each takes a quarter of a minute, and they differ little."""

SETTLE_S, IDLE_S = 10.0, 20.0
NEWS_MAX, BETWEEN_NEWS_S = 10, 1.5
"""Each needs a daemon that lacks the bundle, and the one before must have died down."""

GIVE_UP_S = 60.0
FAILED_OR_NEWS = re.compile(r"(?:EventMemberFailed|Received event: user-event): (\S+)")
DOWN = re.compile(r"(\S+) is down")
PARTS = ("idle", "news", "deaths", "busy")


@dataclass(slots=True)
class Ear:
    """Which death or news was told, by whom, and when."""

    heard: dict[str, dict[str, float]] = field(default_factory=dict)  # the subjects, the witnesses, the moments
    listening: list[str] = field(default_factory=list)  # the witnesses whose lines have not ended

    def listen(self, witness: str, lines: Iterator[str], pattern: re.Pattern[str]) -> None:
        self.listening.append(witness)
        try:
            for line in lines:
                if (found := pattern.search(line)) is not None:
                    self.heard.setdefault(found[1], {}).setdefault(witness, time.monotonic())
        finally:
            self.listening.remove(witness)

    def wait(self, subject: str, witnesses: int, since: float) -> tuple[float, float]:
        """How long after that moment the first and the last of them said so."""

        def told() -> list[float] | None:
            moments = sorted(self.heard.get(subject, {}).values())
            return moments if len(moments) >= witnesses else None

        moments = moment(f"{witnesses} to tell of {subject}", told, GIVE_UP_S)
        return moments[0] - since, moments[-1] - since


@dataclass(slots=True)
class Agents:
    """Agents of serf, with its own defaults for a local network."""

    folder: Path
    ear: Ear = field(default_factory=Ear)
    processes: dict[str, subprocess.Popen[str]] = field(default_factory=dict)
    ports: dict[str, int] = field(default_factory=dict)
    rpc: dict[str, str] = field(default_factory=dict)  # the option that names each one's port for commands

    def start(self, name: str) -> None:
        port = self.ports.setdefault(name, free_port())
        first = next(iter(self.ports.values()))
        self.rpc[name] = f"-rpc-addr=127.0.0.1:{free_port()}"
        command = ["serf", "agent", f"-node={name}", f"-bind=127.0.0.1:{port}", self.rpc[name]]
        command += [f"-retry-join=127.0.0.1:{first}", "-retry-interval=1s"] if port != first else []
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.processes[name] = process
        assert process.stdout is not None
        listen(partial(self.ear.listen, name, iter(process.stdout.readline, ""), FAILED_OR_NEWS))

    def ask(self, name: str, command: str, *words: str) -> str:
        """What this command of serf prints at this agent."""
        return subprocess.run(["serf", command, self.rpc[name], *words], capture_output=True, text=True).stdout

    def wait_for_all(self) -> None:
        def sees_all(name: str) -> bool:
            return self.ask(name, "members").count(" alive") == NODES

        for name in self.processes:
            moment(f"{name} to see all agents", partial(sees_all, name), 2 * GIVE_UP_S)

    def stop(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


@contextmanager
def agents(folder: Path) -> Iterator[Agents]:
    made = Agents(folder)
    try:
        for number in range(NODES):
            made.start(f"s{number}")
        made.wait_for_all()
        yield made
    finally:
        made.stop()


def listen(run: Callable[[], None]) -> None:
    threading.Thread(target=run, daemon=True).start()


def events(node: Daemon) -> Iterator[str]:
    """What this daemon says, until it is gone."""
    try:
        for event in node.client.lines("GET", "/v1/events", query={"follow": "1"}):
            yield str(event["text"])
    except (FreecloudError, OSError):
        return


def measure(run: Run) -> None:
    missing = missing_program("serf", "serf")
    if missing:
        raise NotMeasuredError(missing)
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        ours, ear = stack.enter_context(mesh(folder, NODES)), Ear()
        for node in ours.nodes:
            listen(partial(ear.listen, node.name, events(node), DOWN))
        theirs = stack.enter_context(agents(folder))
        if "idle" in run.parts:
            idle(run, ours, theirs)
        if "news" in run.parts:
            spread(run, ours, theirs)
        kills = [partial(death, ours, ear), partial(death_there, theirs)]
        if "deaths" in run.parts:
            mine, serfs = alternate(min(run.count, DEATHS_MAX), kills)
            for place, (name, share) in enumerate((("a death noticed", SOONER), ("a death known to all", KNOWN))):
                there = [one[place] for one in serfs]
                run.medians(name, [one[place] for one in mine], target=share * median(there), peer=("serf", there))
        if "busy" in run.parts:
            figure = taken_for_dead(run.count * BUSY_S, ear, theirs.ear)
            run.note(f"{figure.value:.0f} taken for dead so far; now a real death, as a control")
            alternate(1, kills)
            run.figure(figure)


def taken_for_dead(seconds: float, ear: Ear, ear_there: Ear) -> Figure:
    """How many were, with every processor busy for so long."""
    ear.heard.clear()
    ear_there.heard.clear()
    busy(seconds)
    for whose, each in (("daemons", ear), ("agents", ear_there)):
        if len(each.listening) != NODES:
            raise NotMeasuredError(f"only {len(each.listening)} of {NODES} {whose} were heard to the end")
    basis, peer = f"every processor busy for {seconds:.0f} s", Peer("serf", float(len(ear_there.heard)))
    return Figure("taken for dead", float(len(ear.heard)), "nodes", basis, 1.0, peer, counted=True)


def idle(run: Run, ours: Cluster, theirs: Agents) -> None:
    """What one node needs on average, all three kinds over the same stretch."""
    if missing := missing_etcd():
        run.skip(f"at rest: {missing}")
        return
    with EtcdCluster(theirs.folder / "etcd", secure=True) as etcd:
        time.sleep(SETTLE_S)
        sides = {
            "ours": [pid_of(node) for node in ours.nodes],
            "serf": [process.pid for process in theirs.processes.values()],
            "etcd": [member.pid for member in etcd.members],
        }
        before = {side: fmean(map(cpu_s, pids)) for side, pids in sides.items()}
        time.sleep(IDLE_S)
        cpu = {side: 100 * (fmean(map(cpu_s, pids)) - before[side]) / IDLE_S for side, pids in sides.items()}
        memory = {side: MB_A_MIB * fmean(map(pss_mib, pids)) for side, pids in sides.items()}
    for name, unit, values in (("processor at rest", "%", cpu), ("memory at rest (PSS)", "MB", memory)):
        for peer in ("serf", "etcd"):
            basis = f"mean of {NODES} beside {len(sides[peer])}, {IDLE_S:.0f} s"
            run.figure(Figure(name, values["ours"], unit, basis, peer=Peer(peer, values[peer])))


def spread(run: Run, ours: Cluster, theirs: Agents) -> None:
    """A record says which bundles its node holds, and every daemon shows that for an app's: so there is an app."""
    deploy(ours.nodes[0])
    time.sleep(SETTLE_S)
    here, there = alternate(min(run.count, NEWS_MAX), [partial(news, ours), partial(news_there, theirs)])
    run.note(f"news was known to all after {', '.join(f'{took_s:.2f}' for took_s in here)} s")
    run.medians("news known to all", here, target=KNOWN * median(there), peer=("serf", there))
    ours.nodes[0].client.call("DELETE", f"/v1/apps/{APP}")


def news(ours: Cluster) -> float:
    """From one more daemon holding the app's bundle until all say so; the time for asking them counts against us."""
    time.sleep(BETWEEN_NEWS_S)
    origin = next(node for node in ours.nodes if node.name not in app(node)["holders"])
    with TemporaryFile() as bundle:
        pack(MANIFEST.parent / "src", bundle, warn=print)
        bundle.seek(0)
        origin.client.send_file("POST", "/v1/bundles", bundle)
    began = time.monotonic()

    def knows(node: Daemon) -> bool:
        return origin.name in app(node)["holders"]

    for node in ours.nodes:
        moment(f"{node.name} to hear the news", partial(knows, node))
    return time.monotonic() - began


def news_there(theirs: Agents) -> float:
    """From the agent that was given the event to the last: starting serf's command does not count."""
    time.sleep(BETWEEN_NEWS_S)
    name = f"news{time.monotonic_ns()}"
    theirs.ask(f"s{NODES - 1}", "event", "-coalesce=false", name)
    first, last = theirs.ear.wait(name, NODES, 0.0)
    return last - first


def death(ours: Cluster, ear: Ear) -> tuple[float, float]:
    """Kill the last node, and bring it back."""
    victim = ours.nodes[-1]
    pid = pid_of(victim)
    ear.heard.clear()
    began = time.monotonic()
    os.kill(pid, signal.SIGKILL)
    took = ear.wait(victim.name, NODES - 1, began)
    moment("its home to be free", lambda: victim.pid is None)
    resume(victim)
    moment("all to see it", lambda: all(Cluster.alive(node) == NODES for node in ours.nodes))
    listen(partial(ear.listen, victim.name, events(victim), DOWN))
    return took


def death_there(theirs: Agents) -> tuple[float, float]:
    name = f"s{NODES - 1}"
    theirs.ear.heard.clear()
    began = time.monotonic()
    theirs.processes[name].kill()
    took = theirs.ear.wait(name, NODES - 1, began)
    theirs.processes[name].wait()
    theirs.start(name)
    theirs.wait_for_all()
    return took


def busy(seconds: float) -> None:
    """A loop on every processor, at the priority of everybody."""
    loops = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(os.cpu_count() or 1)]
    try:
        time.sleep(seconds)
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


CLAIM = Claim("serf", __doc__ or "", measure, smoke=3, full=10, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
