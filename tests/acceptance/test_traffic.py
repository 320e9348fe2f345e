"""Three homes that meet only through a hosted node: silent failures, and the node's traffic allowance."""

from __future__ import annotations

import os
import signal
from pathlib import Path
from typing import Any

import pytest

from tests.acceptance.test_hosted import homes_around_a_hosted_node, ok, state_of
from tests.acceptance.test_remotes import chunks_on
from tests.e2e.cluster import wait_until
from tests.e2e.internet import Node, missing

pytestmark = [pytest.mark.skipif(bool(missing()), reason=missing()), pytest.mark.nightly]

FILE_BYTES = 900_000


def traffic(node: Node) -> dict[str, Any]:
    return dict(node.client.get("/v1/nodes/box")["traffic"])


def upload(node: Node, path: Path) -> None:
    path.write_bytes(os.urandom(FILE_BYTES))
    ok(node, "storage", "upload", str(path))


def test_a_suspended_leader_is_replaced_although_its_heartbeats_were_replayed() -> None:
    with homes_around_a_hosted_node() as (_, _, homes):
        name = wait_until("one leads", lambda: homes[0].status()["quorum"]["leader"])
        leader = next(home for home in homes if home.name == name)
        other = next(home for home in homes if home is not leader)
        wait_until("the link is quiet", lambda: other.client.get(f"/v1/nodes/{leader.name}")["heard_s"] > 8, 120)
        assert other.status()["quorum"]["leader"] == leader.name
        leader.signal_daemon(signal.SIGSTOP)
        try:
            wait_until("it is down", lambda: state_of(other, leader.name) == "down", 120)
            wait_until("writes go on", lambda: other.run("nodes", "label", "pi", "a=b").status == 0)
        finally:
            leader.signal_daemon(signal.SIGCONT)
        wait_until("it is back", lambda: leader.client.get("/v1/nodes/pi")["labels"] == {"a": "b"}, 120)


def test_traffic_is_counted_across_a_wipe_and_repair_waits_near_the_allowance(tmp_path: Path) -> None:
    with homes_around_a_hosted_node() as (service, box, (laptop, pi, nas)):
        ok(laptop, "nodes", "set", "box", "--traffic-allowance", "20MB")
        upload(laptop, tmp_path / "first")
        wait_until("all have a copy", lambda: chunks_on(nas) == chunks_on(pi) == chunks_on(laptop) > 0, 120)
        wait_until("both copies are counted", lambda: traffic(pi)["sent_bytes"] > 1.8 * FILE_BYTES, 120)
        before, chunks = traffic(pi)["sent_bytes"], chunks_on(nas)
        assert not traffic(pi)["partial"]
        nas.destroy()
        box.destroy()
        service.start()
        wait_until("the new container's bytes are added", lambda: traffic(pi)["sent_bytes"] > before, 120)

        assert "relays no repair" in ok(laptop, "nodes", "set", "box", "--traffic-allowance", "1MB")
        assert [each for each in laptop.status()["warnings"] if "of this month's 1 MB, so it relays no repair" in each]
        upload(laptop, tmp_path / "second")
        assert nas.up().status == 0
        wait_until("it is back", lambda: state_of(laptop, "nas") == state_of(pi, "nas") == "alive", 120)
        wait_until("the alert opens", lambda: "traffic-low" in ok(pi, "alerts"), 180)
        assert chunks_on(nas) == chunks, "repair would have begun a second after its return"

        assert "no limit" in ok(pi, "nodes", "set", "box", "--traffic-allowance", "default")
        wait_until("repair resumes", lambda: chunks_on(nas) == chunks_on(laptop), 120)
        done = pi.run("nodes", "set", "nas", "--traffic-allowance", "1GB")
        assert (done.status, "only for hosted nodes" in done.err) == (2, True), done.err
