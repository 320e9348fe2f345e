"""Disk faults on real daemons.

No acknowledged write is lost. A node starts cleanly, repairs itself from the others, or refuses to start with advice
that works. `python -m bench.crash_points` runs the crash points at full size.
"""

from __future__ import annotations

import os
import random
import re
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import suppress
from itertools import filterfalse
from pathlib import Path

import pytest

from consensus.log.disk import SYNCED
from consensus.log.segments import MARK_BYTES
from daemon.cluster.quarantine import quarantined_states
from daemon.config.home import Home
from mesh.errors import FreecloudError, Kind
from tests.e2e import mounts, strace
from tests.e2e.cluster import MEMORY, Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.crash_points import IMPATIENT, SCENARIOS, Kept, Restart, Scenario
from tests.e2e.groups import get, leader_of_bucket, put
from tests.e2e.strace import Point

STRIKES = 2
SEED = "disk-1"

EVENT = re.compile(r"\d{4}-\d\d-\d\dT[\d:]{8}Z ")
"""Begins a line of the journal, which a daemon in the foreground writes to stderr."""

traced = pytest.mark.skipif(not strace.has_strace(), reason="needs strace, and the right to trace")


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder that an app's own user can pass through, with a path short enough for a socket."""
    made = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made.chmod(0o711)
    yield made
    shutil.rmtree(made, ignore_errors=True)


# --- killed at a system call ----------------------------------------------------------------------------------


@pytest.mark.nightly_except("^compaction$")
@traced
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name.replace(" ", "-"))
def test_a_daemon_killed_at_a_system_call_comes_back_with_all_it_promised(
    folder: Path, scenario: type[Scenario]
) -> None:
    played = scenario(folder)
    try:
        points = played.points()
        assert len(points) > 20, "a run without a fault makes more writing calls than that"
        struck = [played.strike(point) for point in random.Random(SEED).sample(points, STRIKES)]
        assert any(one.died for one in struck), [str(one) for one in struck]
    finally:
        played.stop()


# --- a failed fsync -------------------------------------------------------------------------------------------


@pytest.mark.nightly
@traced
def test_a_failed_fsync_ends_the_node_with_one_line_and_the_others_go_on(folder: Path) -> None:
    with cluster(folder) as mesh:
        first, _, victim = mesh.start(3)
        kept = Kept()
        kept.add(first)
        victim.kill_daemon()
        running = strace.start((), victim.home, "up", "--name", victim.name)
        assert running.wait_ready(), running.lines
        wait_until("all see all", lambda: mesh.alive(first) == 3)
        pid = victim.pid
        assert pid is not None
        told_before = len(running.lines)
        syncing = "fdatasync" if SYNCED is None else "pwritev2"  # portable builds of Python lack pwritev2
        with strace.attached(Point(syncing, 1).fail("EIO"), pid):
            kept.add(first)
            wait_until("the node ended", lambda: running.status is not None)
        assert running.status == 1
        # Another thread reads the lines, and the node's events are among them.
        (line,) = wait_until("its last words", lambda: list(filterfalse(EVENT.match, running.lines[told_before:])))
        assert "cannot make a write durable" in line
        assert "start it again" in line
        kept.add(first)
        assert victim.up().status == 0
        wait_until("all see all", lambda: mesh.alive(first) == 3)
        serves(victim, kept)


@pytest.mark.nightly
@traced
@pytest.mark.parametrize("error", ["EIO", "ENOSPC"])
def test_a_disk_that_fails_at_a_start_ends_it_with_one_line_or_is_lived_with(folder: Path, error: str) -> None:
    """A full disk may be lived with: then the node serves what it has. Its own output may go on (`write` is spared)."""
    played = Restart(folder)
    try:
        points = [point for point in played.points() if point.call != "write"]
        (node,) = played.cluster.nodes
        for point in random.Random(f"{SEED} {error}").sample(points, STRIKES):
            node.kill_daemon()
            starting = strace.start(point.fail(error), node.home, "up", "--name", node.name)
            if starting.wait_ready():
                node.kill_daemon()
            assert not [line for line in starting.lines if "Traceback" in line], (point, starting.lines)
            if starting.status != -signal.SIGKILL:
                assert starting.status == 1, point
                assert starting.lines[-1].startswith("freecloud: "), (point, starting.lines)
                assert re.search("start (it|the node) again", starting.lines[-1]), (point, starting.lines)
            strace.release(starting)
            assert node.up().status == 0, point
            serves(node, played.kept)
    finally:
        played.stop()


# --- a full disk ----------------------------------------------------------------------------------------------

BIG_SECRET = "v" * 60_000
"""Some 70 of them fill a segment of the log."""

SMALL_BYTES = 400 << 20
"""What a node says of its free disk is coarse; an app would not be placed on less."""


@pytest.mark.root
def test_a_full_disk_refuses_writes_goes_on_serving_and_resumes_by_itself(folder: Path) -> None:
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(folder / "small", SMALL_BYTES) as small, cluster(small) as mesh:
        (node,) = mesh.start(1)
        kept = Kept()
        kept.add(node)
        deploy_web(node, folder)
        filler = mounts.fill(small)
        refusal = wait_until("a write is refused", lambda: refused(node, kept))
        assert (refusal.kind, "is full" in refusal.why) == (Kind.UNAVAILABLE, True), refusal
        assert says_full(node)
        assert node.get("web", "/release.txt")[2] == b"first"
        kept.check(node)
        pid = node.pid
        filler.unlink()
        wait_until("writes are taken again", lambda: accepted(node, kept))
        assert node.pid == pid, "it was restarted"
        assert not says_full(node)
        assert deploy(node, folder, "second").status == 0
        node.kill_daemon()
        assert node.up().status == 0
        serves(node, kept)


@pytest.mark.nightly
@pytest.mark.root
def test_a_leader_whose_disk_is_full_hands_over_and_nothing_is_refused(folder: Path) -> None:
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(folder / "n1", SMALL_BYTES) as small, cluster(folder) as mesh:
        full, other, _ = mesh.start(3)
        wait_until("three vote", lambda: len(other.status()["quorum"]["voters"]) == 3)
        assert mesh.leader() is full
        kept = Kept()
        kept.add(other)
        filler = mounts.fill(small)
        # Each of these is acknowledged, or raises: the leader hands over in the midst of them.
        wait_until("another leads", lambda: accepted(other, kept, BIG_SECRET) and mesh.leader() is not full)
        assert says_full(full)
        serves(full, kept)
        filler.unlink()
        wait_until("it has room again", lambda: not says_full(full))
        kept.add(full)
        serves(full, kept)


@pytest.mark.nightly
@pytest.mark.root
def test_files_rows_and_deploys_go_on_while_the_leader_has_no_room_for_its_state(folder: Path) -> None:
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(folder / "n1", SMALL_BYTES) as small, cluster(folder) as mesh:
        full = mesh.add()
        full.client.call("PUT", "/v1/buckets/files")
        assert full.run("db", "query", "CREATE TABLE notes (body text)").status == 0
        healthy = [mesh.add(), mesh.add()]
        put(full, "files", "before", b"kept")
        os.truncate(Home(full.home).reserve, 0)  # as if it were used up
        pid, filler = full.pid, mounts.fill(small)
        files = {f"file{number}": os.urandom((100, 8000, 100_000)[number % 3]) for number in range(12)}
        for number, (key, content) in enumerate(files.items()):
            put(healthy[number % 2], "files", key, content)
        for node in healthy:
            done = node.run("db", "query", "INSERT INTO notes SELECT repeat('x', 1000) FROM generate_series(1, 200)")
            assert done.status == 0, done.err
        deploy_web(healthy[0], folder)
        assert full not in (mesh.leader(), leader_of_bucket(mesh, "files"))
        read = full.run("db", "query", "SELECT count(*) FROM notes")
        assert (read.status, "this node's disk is full" in read.err, "another node" in read.err) == (5, True, True), (
            read
        )
        filler.unlink()
        wait_until("it has room again", lambda: not says_full(full))
        put(full, "files", "after", b"kept")
        assert [key for key, content in files.items() if get(full, "files", key) != content] == []
        assert full.run("db", "query", "SELECT count(*) FROM notes", "--csv").out.split() == ["count", "400"]
        assert full.pid == pid, "it was restarted"


@pytest.mark.nightly
@pytest.mark.root
def test_a_node_whose_disk_is_nearly_full_lets_machines_with_room_join(folder: Path) -> None:
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(folder / "n1", SMALL_BYTES) as small, cluster(folder) as mesh:
        (full,) = mesh.start(1)
        os.truncate(mounts.fill(small), SMALL_BYTES * 19 // 20)
        wait_until("it is noticed", lambda: says_full(full))
        secret = full.run("secrets", "set", "KEY", stdin="v")
        assert (secret.status, "free some space" in secret.err) == (5, True), secret
        mesh.add()
        wait_until("it has joined", lambda: mesh.alive(full) == 2)


def says_full(node: Daemon) -> bool:
    return any("this node's disk is full" in warning for warning in node.status()["warnings"])


def accepted(node: Daemon, kept: Kept, value: str = "v") -> bool:
    """Write once; an error goes to whoever waits."""
    kept.add(node, value)
    return True


def refused(node: Daemon, kept: Kept) -> FreecloudError | None:
    """Write until a write is refused."""
    try:
        kept.add(node, BIG_SECRET)
    except FreecloudError as error:
        return error
    return None


# --- damaged files --------------------------------------------------------------------------------------------


class Victim:
    """One node of three, stopped, whose files are damaged and put back from a copy made while it was stopped."""

    def __init__(self, mesh: Cluster, folder: Path) -> None:
        self.mesh = mesh
        self.kept = Kept()
        self.aside = folder / "aside"
        self.aside.mkdir()
        self.node = mesh.start(3)[2]
        self.grow()

    @property
    def first(self) -> Daemon:
        return self.mesh.nodes[0]

    @property
    def log(self) -> Path:
        return sorted(Home(self.node.home).log.glob("*.log"))[-1]

    def grow(self) -> None:
        """Let it take snapshots and cut its log, which a real one does after 10,000 entries."""
        self.node.kill_daemon()
        home = self.node.home
        running = strace.start((), home, f"--home={home}", f"--name={self.node.name}", module=IMPATIENT)
        assert running.wait_ready(), running.lines
        for _ in range(20):
            self.kept.add(self.first)
        wait_until("a snapshot", lambda: any(Home(home).snapshots.glob("*.snapshot")))
        wait_until("it has all", lambda: index(self.node) == index(self.first))
        self.rests()

    def rests(self) -> None:
        """It stops, and what it had synced is marked: that is done when the last entries are noted as committed."""
        wait_until("the mark", lambda: records(self.log)[-1] + MARK_BYTES >= len(self.log.read_bytes().rstrip(b"\0")))
        self.node.kill_daemon()

    def starts(self) -> str:
        """It starts, has everything, votes, and stops again; returns what it told."""
        done = self.node.up()
        assert done.status == 0, done.err
        wait_until("it is alive", lambda: self.mesh.alive(self.first) == 3)
        serves(self.node, self.kept)
        self.kept.add(self.first)
        wait_until("it has the last one too", lambda: self.kept.all_in(self.node))
        wait_until("three vote", lambda: votes_with_two_others(self.node))
        assert self.node.pid is not None
        self.node.kill_daemon()
        return " ".join(done.json["notices"])

    def refuses(self, status: int = 1) -> str:
        """It does not start; one line says why, and what to do."""
        done = self.node.up()
        assert done.status == status, done
        assert done.err.count("\n") == 1, done.err
        assert "Traceback" not in Home(self.node.home).daemon_log.read_text()
        return done.err

    def learns_anew(self) -> str:
        """It needs no hand, and its memory lies in lost+found as it was; returns what it told."""
        home, log = Home(self.node.home), self.log
        before, content = quarantined_states(home), log.read_bytes().rstrip(b"\0")[:-MARK_BYTES]
        told = self.starts()
        (aside,) = set(quarantined_states(home)) - set(before)
        assert str(aside) in told
        assert sorted(part.name for part in aside.iterdir()) == sorted(MEMORY)
        assert (aside / "log" / log.name).read_bytes().startswith(content)
        return told

    def altered(self, path: Path, at: int) -> None:
        content = bytearray(path.read_bytes())
        content[at] ^= 0x10
        path.write_bytes(content)


RECORD = b"\xf5rec"


def records(log: Path) -> list[int]:
    """Where the records of a segment begin; the last one is the mark behind the last synced unit."""
    return [found.start() for found in re.finditer(RECORD, log.read_bytes())]


@pytest.mark.nightly
def test_damaged_files_are_learnt_anew_or_told_and_what_is_told_to_do_works(folder: Path) -> None:
    with cluster(folder) as mesh:
        victim = Victim(mesh, folder)
        home = Home(victim.node.home)
        for damage in (torn_tail, rot_in_the_log, rotten_snapshot, rotten_boot, rotten_mesh, rotten_ports, rotten_key):
            damage(victim, home)


def torn_tail(victim: Victim, home: Home) -> None:
    """Half a record at the end, and no mark behind it: nobody was told of it, it is cut."""
    content = bytearray(victim.log.read_bytes())
    *_, last, mark = records(victim.log)
    half = last + (mark - last) // 2
    content[half:] = bytes(len(content) - half)
    victim.log.write_bytes(content)
    victim.starts()


def rot_in_the_log(victim: Victim, home: Home) -> None:
    """A bit inside what was synced: nothing is cut, and the node learns everything anew."""
    places = records(victim.log)
    victim.altered(victim.log, places[len(places) // 2] + 70)
    assert "the log is damaged" in victim.learns_anew()


def rotten_snapshot(victim: Victim, home: Home) -> None:
    """All of them: with one of two left the log reaches back to it."""
    victim.grow()
    for snapshot in home.snapshots.glob("*.snapshot"):
        victim.altered(snapshot, -20)
    assert "snapshot" in victim.learns_anew()


def rotten_boot(victim: Victim, home: Home) -> None:
    victim.altered(home.boot, 9)
    assert "boot counter is damaged" in victim.learns_anew()


def rotten_mesh(victim: Victim, home: Home) -> None:
    """With a log it is made anew; without one, a new token brings the same node back."""
    victim.altered(home.mesh, 40)
    victim.starts()
    victim.altered(home.mesh, 40)
    shutil.move(home.log, tempfile.mkdtemp(dir=victim.aside))
    told = victim.refuses()
    assert "delete the file, then join again" in told
    home.mesh.unlink()
    done = victim.node.join(victim.mesh.token())
    assert done.status == 0, done.err
    assert len(victim.first.client.get("/v1/nodes")["nodes"]) == 3
    victim.node.kill_daemon()
    victim.starts()


def rotten_ports(victim: Victim, home: Home) -> None:
    home.ports.write_text('{"mesh": "127.0.0.1:6x00", "http": 5}')
    victim.starts()


def rotten_key(victim: Victim, home: Home) -> None:
    """The one file that is nowhere else: refused, never replaced."""
    pem = home.identity / "node.pem"
    whole = pem.read_bytes()
    for at in (60, len(whole) - 60):
        victim.altered(pem, at)
        assert "restore it from a backup" in victim.refuses()
        pem.write_bytes(whole)
    pem.unlink()
    assert "restore it from a backup" in victim.refuses()
    assert not pem.exists()
    aside = quarantined_states(home)
    shutil.copy(Home(victim.first.home).identity / "node.pem", pem)
    assert "cannot decrypt the Raft log with this node's key" in victim.refuses()
    assert quarantined_states(home) == aside, "another node's key is no damage"
    pem.write_bytes(whole)
    victim.starts()


# --- power cut ------------------------------------------------------------------------------------------------


@pytest.mark.nightly
@pytest.mark.root
def test_a_power_cut_of_all_nodes_at_once_loses_nothing_that_was_acknowledged(folder: Path) -> None:
    if not mounts.PowerDisk.works():
        pytest.skip("needs root, loop devices and mkfs.ext4")
    disks = [mounts.PowerDisk(folder / f"n{number}") for number in (1, 2, 3)]
    try:
        for disk in disks:
            disk.make(64 << 20)
        with cluster(folder) as mesh:
            nodes = mesh.start(3)
            kept = Kept()
            writer = threading.Thread(target=kept.add_until_it_dies, args=(nodes[0], 10_000))
            writer.start()
            wait_until("some were acknowledged", lambda: len(kept.tokens) >= 10)
            pids = [pid for node in nodes if (pid := node.pid) is not None]
            for disk in disks:
                disk.cut()
            for pid in pids:
                with suppress(ProcessLookupError):  # its disk failed, and it ended by itself
                    os.kill(pid, signal.SIGKILL)
            writer.join(timeout=60)
            assert not writer.is_alive()
            for disk in disks:
                disk.restore()
            for node in nodes:
                done = node.up()
                assert done.status == 0, done.err
            wait_until("all see all", lambda: all(mesh.alive(node) == 3 for node in nodes))
            for node in nodes:
                serves(node, kept)
    finally:
        for disk in disks:
            disk.remove()


# --- parts ----------------------------------------------------------------------------------------------------


def index(node: Daemon) -> int:
    """Of the last entry that it has."""
    return int(node.status()["quorum"]["index"])


def votes_with_two_others(node: Daemon) -> bool:
    return len(node.status()["quorum"]["voters"]) == 3


def serves(node: Daemon, kept: Kept) -> None:
    """It decides again, and has what was promised, here and by the leader's word."""
    wait_until(f"{node.name} has a quorum", lambda: node.status()["quorum"]["has_quorum"])
    wait_until(f"{node.name} has everything", lambda: kept.all_in(node))


def deploy(node: Daemon, folder: Path, release: str) -> Done:
    (folder / "source").mkdir(exist_ok=True)
    (folder / "source" / "release.txt").write_text(release)
    manifest = folder / "app.yaml"
    command = "exec python3 -m http.server --bind 127.0.0.1 $PORT"
    needs = "health: {interval: 1s}\nresources: {disk: 8Mi}\n"
    manifest.write_text(f"name: web\nsource: ./source\ncommand: {command}\n{needs}")
    return node.run("deploy", "--manifest", str(manifest))


def deploy_web(node: Daemon, folder: Path) -> None:
    done = deploy(node, folder, "first")
    assert done.status == 0, done.err
    assert node.get("web", "/release.txt")[2] == b"first"
