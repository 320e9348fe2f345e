"""The time that systemd, here a double, leaves a daemon in a shutdown."""

from math import inf

import pytest

from daemon.local import machine_shutdown

SYSTEM = b"0::/system.slice/freecloud.service\n"
USER = b"0::/user.slice/user-1000.slice/user@1000.service/app.slice/freecloud.service\n"


@pytest.mark.parametrize(
    ("cgroup", "state", "own", "managers", "expected_s"),
    [
        (SYSTEM, "running", "2min 10s", "", 0),
        (SYSTEM, "", "", "", 0),
        (SYSTEM, "stopping", "2min 10s", "", 130),
        (SYSTEM, "stopping", "500ms", "", 0.5),
        (SYSTEM, "stopping", "infinity", "", inf),
        (SYSTEM, "stopping", "", "", 90),
        (USER, "stopping", "2min 10s", "2min", 100),
        (USER, "stopping", "2min 10s", "5s", 0),
    ],
)
async def test_the_shortest_stop_timeout_counts(monkeypatch, cgroup, state, own, managers, expected_s):
    async def systemctl(*words):
        assert ("--user" in words) == (cgroup == USER and words[-1] != "user@1000.service")
        return {"is-system-running": state, "freecloud.service": own, "user@1000.service": managers}[words[-1]]

    monkeypatch.setenv("INVOCATION_ID", "1")
    monkeypatch.setattr(machine_shutdown, "read_file", lambda path: cgroup)
    monkeypatch.setattr(machine_shutdown, "_systemctl", systemctl)
    assert await machine_shutdown.shutdown_timeout_s() == expected_s
