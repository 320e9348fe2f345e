"""The shutdown of a node."""

from __future__ import annotations

from daemon.cluster.shutdown import signal_notice


def test_who_ends_a_daemon_by_a_signal_is_told_that_its_apps_go_on() -> None:
    assert signal_notice(0) == "stopping"
    assert "its replica keeps running for 60 s" in signal_notice(1)
    assert "its 2 replicas keep running for 60 s" in signal_notice(2)
    assert "`freecloud down`" in signal_notice(2)
