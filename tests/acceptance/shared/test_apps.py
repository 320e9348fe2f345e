"""Plans, events, failed rollouts and exclusive apps. tests/journeys/test_apps.py has the everyday commands.

One mesh of three for all of them; each test has an app of its own. Every question goes to another node than the one
that the change went to.
"""

from __future__ import annotations

import concurrent.futures
import json
from dataclasses import dataclass
from typing import Any

import pytest

from tests.e2e.cluster import Cluster, Daemon, Done, wait_until
from tests.e2e.sample_app import App, worked
from tests.e2e.sample_app import app as app

SOON = {"deadline": "10s"}
"""For a rollout that is to fail: time enough to start and fail a few times, on however busy a machine. Those that are
to succeed have the usual minute."""


def test_every_node_tells_what_became_of_it(mesh: Cluster, app: App) -> None:
    worked(app.deploy("first", replicas=2))
    app.until_settled(2, release=1)
    worked(app.deploy("second", replicas=1))
    app.until_settled(1, release=2)
    worked(app.apps("remove"))

    def told(node: Daemon) -> list[str]:
        events = [json.loads(line) for line in worked(node.run("events", "--json")).splitlines()]
        return [f"{event['kind']} {event['text']}" for event in events if app.name in event["text"].split(":")[0]]

    wait_until("all is told", lambda: all(any("app.removed" in line for line in told(node)) for node in mesh.nodes))
    ends = {f"replica.ended {app.name}-{number}" for number in (1, 2, 3)}
    wait_until("each replica's end, too", lambda: all(len(_of(told(node), ends)) == 3 for node in mesh.nodes))
    first, *others = (told(node) for node in mesh.nodes)
    assert all(other == first for other in others)
    assert [line for line in first if line.startswith("app.")] == [
        f"app.deployed {app.name} release 1",
        f"app.stable {app.name} release 1",
        f"app.deployed {app.name} release 2",
        f"app.stable {app.name} release 2",
        f"app.removed {app.name}",
    ]


def _of(lines: list[str], beginnings: set[str]) -> list[str]:
    return [line for line in lines if line.startswith(tuple(beginnings))]


@dataclass(frozen=True, slots=True)
class Failure:
    """A deploy that was to fail, and what ran before it."""

    app: App
    before: set[str]
    done: Done


@pytest.fixture(scope="module")
def failures(mesh: Cluster, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Failure]:
    """All at once, for each takes its whole deadline."""
    tmp_path_factory.getbasetemp()  # made once, before threads would make it at the same time

    def fail(name: str, mode: str, first: bool, changes: dict[str, Any]) -> Failure:
        app = App(mesh, tmp_path_factory.mktemp(name) / "app", name)
        before: set[str] = set()
        if not first:
            worked(app.deploy("good", replicas=2))
            before = {each["id"] for each in app.until_settled(2, release=1)}
        return Failure(app, before, app.deploy(mode, replicas=2, rollout=SOON, **changes))

    cases: list[tuple[str, str, bool, dict[str, Any]]] = [
        # It crashes so often that it is moved from node to node; the newest has not crashed yet at the verdict.
        ("crash", "crash", False, {"restart": {"backoff": "100ms..200ms"}}),
        ("sick", "sick", False, {}),
        ("first", "crash", True, {}),
        ("nowhere", "good", True, {"constraints": {"gpu": "yes"}}),
    ]
    with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:
        made = list(pool.map(lambda case: fail(*case), cases))
    return {failure.app.name: failure for failure in made}


@pytest.mark.parametrize(
    ("name", "why", "last"),
    [("crash", "exit status 1", "boom: no database"), ("sick", "GET / returned 500", "starts as sick")],
)
def test_a_release_that_never_gets_healthy_takes_nothing_away_and_says_why(
    failures: dict[str, Failure], name: str, why: str, last: str
) -> None:
    app, done = failures[name].app, failures[name].done
    assert (done.status, done.out) == (1, "")
    (verdict,) = [line for line in done.err.splitlines() if line.startswith("freecloud: ")]
    assert "release 2 failed" in verdict
    assert why in verdict
    assert verdict.endswith("rolled back to release 1")
    assert any(line.startswith("  | ") and last in line for line in done.err.splitlines())
    assert {each["id"] for each in app.until_settled(2, release=1)} == failures[name].before
    app.until_answered("good")
    assert "release 2 failed" in worked(app.apps("why"))


@pytest.mark.nightly
def test_a_first_release_that_fails_stays_and_is_explained_by_its_last_words(failures: dict[str, Failure]) -> None:
    app, done = failures["first"].app, failures["first"].done
    assert done.status == 1
    assert "there is no earlier release to roll back to" in done.err
    wait_until("all to know", lambda: app.show()["state"] == "failed")

    def explained() -> bool:
        told = worked(app.apps("why"))
        return (
            "is backing-off" in told and "restarting in" in told and ": boom" in told.partition("last log line of")[2]
        )

    wait_until("a crash loop to be explained", explained)
    back = app.apps("rollback")
    assert back.status == 3
    assert "no earlier stable release" in back.err
    assert app.ask()[0] == 503
    worked(app.deploy("good"))
    app.until_answered("good")


def test_a_plan_shows_the_whole_rollout_and_changes_nothing(app: App) -> None:
    told = worked(app.deploy("good", "--plan", replicas=2))
    assert [line[0] for line in told.splitlines()] == ["~", "+", "+"]
    assert app.apps("show").status == 3
    worked(app.deploy("good", replicas=2))
    before = app.until_settled(2, release=1)
    told = worked(app.deploy("next", "--plan", replicas=2))
    assert [line[0] for line in told.splitlines()] == ["~", "~", "+", "-", "+", "-"]
    assert told.splitlines()[1] == "~ env.MODE: good -> next"
    after = app.show()
    assert (after["release"], len(after["releases"])) == (1, 1)
    assert [each["id"] for each in after["placed"]] == [each["id"] for each in before]


@pytest.mark.nightly
def test_a_constraint_that_nobody_meets_is_told_by_plan_deploy_and_why(failures: dict[str, Failure]) -> None:
    app, done = failures["nowhere"].app, failures["nowhere"].done
    assert done.status == 1
    assert "lacks the required label gpu=yes" in done.err
    assert "lacks the required label gpu=yes" in worked(app.apps("why"))
    told = app.deploy("good", "--plan", constraints={"gpu": "yes"})
    assert told.status == 0
    assert "lacks the required label gpu=yes" in told.err
    worked(app.one.run("nodes", "label", "n3", "gpu=yes"))
    assert {each["node"] for each in app.until_settled(2, release=1)} == {"n3"}


def test_logs_are_followed_on_every_node_replicas_that_come_later_too(app: App) -> None:
    worked(app.deploy("good"))
    (first,) = app.until_settled(1, release=1)
    with app.following() as lines:
        wait_until("what was written before", lambda: any(f"{first['id']} starts" in line for line in lines))
        worked(app.apps("scale", "--replicas", "3"))
        ids = {each["id"] for each in app.until_settled(3, release=1)}
        wait_until("what newer ones wrote", lambda: all(any(f"{one} starts" in line for line in lines) for one in ids))


def test_a_command_runs_beside_a_replica_wherever_it_is(app: App) -> None:
    worked(app.deploy("good"))
    (only,) = app.until_settled(1, release=1)
    for node in (app.one, app.other, app.third):
        done = app.apps("exec", "--", "sh", "-c", "echo $FREECLOUD_REPLICA; echo aside >&2", node=node)
        assert (done.status, done.out.strip()) == (0, only["id"])
        assert "aside" in done.err
    failed = app.apps("exec", "--", "sh", "-c", "exit 7")
    assert (failed.status, failed.err) == (1, "freecloud: the command exited with status 7\n")
    assert "command not found" in app.apps("exec", "--", "nope").err


@pytest.mark.nightly
def test_one_that_keeps_ending_is_given_up_when_the_manifest_says_so(app: App) -> None:
    restart = {"backoff": "100ms..200ms", "give_up_after": 2}
    assert app.deploy("crash", restart=restart).status == 1
    wait_until("it is given up", lambda: "gave up restarting: exit status 1" in worked(app.apps("why")))


def test_an_exclusive_app_has_one_replica_and_two_releases_of_it_never_overlap(app: App) -> None:
    worked(app.deploy("first", exclusive=True))
    (before,) = app.until_settled(1, release=1)
    assert app.apps("scale", "--replicas", "2").status == 2
    worked(app.deploy("second", exclusive=True))
    (after,) = app.until_settled(1, release=2)
    app.until_answered("second")
    lines = [json.loads(line) for line in worked(app.apps("logs", "--json")).splitlines()]
    ended = [line["at"] for line in lines if line["replica"] == before["id"] and line["text"].startswith("ended")]
    began = [line["at"] for line in lines if line["replica"] == after["id"] and line["text"].startswith("started")]
    assert max(ended) <= min(began)
