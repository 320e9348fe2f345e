"""An API token lives as long as was said, though the clocks of the machines differ by an hour."""

from __future__ import annotations

from pathlib import Path

import pytest

from daemon.client import Client
from daemon.config.home import Home
from mesh.errors import RefusedError
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.namespaces import clock_from, faketime


def takes(node: Daemon, token: str) -> bool:
    try:
        Client(Home(node.home).socket, node=f"http://{node.addresses['http']}", token=token).get("/v1/status")
    except RefusedError:
        return False
    return True


def new_token(node: Daemon, life: str) -> str:
    done = node.run("auth", "tokens", "create", "ci", "--scope", "read", "--expires", life)
    assert done.status == 0, done.err
    return done.out.strip()


@pytest.mark.nightly
@pytest.mark.skipif(faketime() is None, reason="faketime is not installed (tests/system-packages.sh)")
def test_a_token_lives_as_long_as_was_said_wherever_it_is_made_and_asked_for(tmp_path: Path) -> None:
    with cluster(tmp_path / "mesh") as mesh:
        (leader,) = mesh.start(1)
        clock = tmp_path / "clock"
        clock.write_text("+3600")
        ahead = Daemon("ahead", tmp_path / "mesh" / "ahead", environment=clock_from(clock))
        assert ahead.join(mesh.token()).status == 0
        mesh.nodes.append(ahead)
        lasting = new_token(leader, "30m")
        wait_until("the follower has the token", lambda: ahead.client.get("/v1/tokens")["tokens"])
        assert takes(ahead, lasting)
        brief = new_token(ahead, "5s")
        assert takes(leader, brief)
        assert takes(ahead, brief)
        wait_until("its time is over", lambda: not takes(leader, brief), limit_s=20.0)
        # A follower's copy of the leader's clock is late by the time that the leader's reply took.
        wait_until("it is over at the follower", lambda: not takes(ahead, brief), limit_s=5.0)
