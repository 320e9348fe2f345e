"""The shutdown of a node."""

from __future__ import annotations

from daemon.cluster.shutdown import signalled


def test_who_ends_a_daemon_by_a_signal_is_told_that_its_apps_go_on() -> None:
    assert signalled(0) == "stopping"
    assert "its replica keeps running for 60 s" in signalled(1)
    assert "its 2 replicas keep running for 60 s" in signalled(2)
    assert "`freecloud down`" in signalled(2)
