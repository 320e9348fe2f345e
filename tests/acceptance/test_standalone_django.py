"""Django stays up on a free hosted node while the laptop, which is the only trusted node, is off."""

from __future__ import annotations

import json

import pytest

from bench.meshes import scratch
from tests.acceptance.test_hosted import state_of
from tests.e2e.cluster import wait_until
from tests.e2e.free_hosting import FREE_CPUS, SLOW_S, free_hosting, missing

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(missing()), reason=missing())]


@pytest.mark.deadline(SLOW_S)
def test_a_wiped_container_serves_django_without_the_laptop_and_takes_its_next_release() -> None:
    with scratch() as folder, free_hosting(folder) as world:
        world.deploy("first")
        assert world.visit("before")[0] == 200

        world.laptop.destroy()
        world.container.sleep()
        world.limits.set_cpus(FREE_CPUS)
        assert world.first_page().page == {"version": "first", "tasks": ["before"]}
        assert json.loads(world.visit("while off")[1])["tasks"] == ["before", "while off"]
        assert world.database.ask("SELECT count(*) FROM tasks_task") == [(2,)]
        assert "build restored" in world.app_log() and "Installing" not in world.app_log()

        world.limits.set_cpus(None)
        assert (done := world.laptop.up()).status == 0, done.err
        wait_until("the laptop has dialled", lambda: state_of(world.laptop, "render") == "alive", SLOW_S)
        assert "install skipped" in world.deploy("second")
        expected = {"version": "second", "tasks": ["before", "while off"]}
        wait_until("only the new release answers", lambda: json.loads(world.visit()[1]) == expected)

        world.laptop.destroy()
        world.container.sleep()
        assert world.first_page().page == expected
        assert "build restored" in world.app_log() and "Installing" not in world.app_log()
        assert world.limits.oom_kills() == 0
