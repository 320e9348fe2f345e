"""A damaged Raft log on a real daemon without which the other nodes have no quorum.

`test_disk.py` has the cases in which they keep their quorum.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from daemon.cluster.quarantine import quarantined_states
from daemon.config.home import Home
from mesh.errors import FreecloudError
from tests.acceptance.test_disk import RECORD, accepted, serves, votes_with_two_others
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.crash_points import Kept


@pytest.fixture
def folder() -> Iterator[Path]:
    """With a path short enough for a socket."""
    made = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    yield made
    shutil.rmtree(made, ignore_errors=True)


def spoil_log(node: Daemon) -> tuple[Path, bytes]:
    """End it, and overwrite the head of its first record; returns the segment, and what that holds now."""
    node.kill_daemon()
    log = min(Home(node.home).log.glob("*.log"))
    content = log.read_bytes().replace(RECORD, b"rot!", 1)
    log.write_bytes(content)
    return log, content


def test_the_only_node_of_a_mesh_leaves_its_damaged_log_where_it_is_and_refuses(folder: Path) -> None:
    with cluster(folder) as mesh:
        (only,) = mesh.start(1)
        Kept().add(only)
        log, content = spoil_log(only)
        done = only.up()
        assert (done.status, "the log is damaged" in done.err, "from a backup" in done.err) == (1, True, True), done
        assert log.read_bytes() == content
        assert not list(Home(only.home).lost_and_found.iterdir())


@pytest.mark.nightly
def test_one_of_two_keeps_its_damaged_log_says_what_is_wrong_and_recover_loses_nothing(folder: Path) -> None:
    with cluster(folder) as mesh:
        # Of two equal logs `recover` takes that of the greater id: so it may be the one that was learnt anew.
        other, victim = sorted(mesh.start(2), key=lambda node: node.status()["node"]["id"])
        wait_until("both vote", lambda: len(victim.status()["quorum"]["voters"]) == 2)
        kept = Kept()
        kept.add(victim)
        log, content = spoil_log(victim)
        for _ in range(2):  # the second start finds no damage, and has to tell the same
            victim.kill_daemon()
            done = victim.up()
            assert done.status == 0, done.err
            (aside,) = quarantined_states(Home(victim.home))
            for told in (" ".join(done.json["notices"]), " ".join(victim.status()["warnings"])):
                assert (
                    str(aside) in told and "cannot vote until the other nodes" in told and "freecloud recover" in told
                )
        with pytest.raises(FreecloudError):
            kept.add(other)
        plan = f"{victim.name} has lost its Raft state"
        wait_until("both plans tell it", lambda: all(plan in node.run("recover").err for node in mesh.nodes))
        done = other.run("recover", "--yes", other.status()["mesh"]["id"])
        assert done.status == 0, done.err
        wait_until("both vote again", lambda: len(victim.status()["quorum"]["voters"]) == 2)
        wait_until("writes are taken again", lambda: accepted(victim, kept))
        for node in (other, victim):
            serves(node, kept)
        assert (aside / "log" / log.name).read_bytes() == content


@pytest.mark.nightly
def test_it_makes_no_majority_with_one_that_lacks_what_it_had_acknowledged(folder: Path) -> None:
    with cluster(folder) as mesh:
        holder, behind, victim = mesh.start(3)
        wait_until("three vote", lambda: all(votes_with_two_others(node) for node in mesh.nodes))
        behind.kill_daemon()
        kept = Kept()
        wait_until("the two others decide", lambda: accepted(victim, kept))
        holder.kill_daemon()
        spoil_log(victim)
        assert behind.up().status == 0
        assert "cannot vote until the other nodes" in " ".join(victim.up().json["notices"])
        with pytest.raises(FreecloudError):
            kept.add(behind)
        assert holder.up().status == 0
        for node in mesh.nodes:
            serves(node, kept)
        wait_until(
            "it is taken back", lambda: "cannot vote until the other nodes" not in " ".join(victim.status()["warnings"])
        )
