"""The verdict on whether an app keeps working with all trusted nodes off."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from daemon.edge.hosted.survival import Facts, Host, survival_of
from scheduler.manifest.manifest_reader import parse

PIN = 'constraints: {hosted: "true"}\n'
APP = "name: shop\ncommand: run\n" + PIN
HOSTED = APP + "untrusted: hosted\npublic: true\n"
DIRECT = HOSTED + "install: requirements.txt\ndatabase: {engine: neon, direct: true}\n"
BOX = Host("box", is_standalone=True)


def facts(text: str = DIRECT, **changes: Any) -> Facts:
    manifest = parse(text)
    return replace(Facts(manifest, (BOX,), is_attached=bool(manifest.engine), is_direct_allowed=True), **changes)


def on(text: str = DIRECT, **changes: Any) -> Facts:
    return facts(text, hosts=(replace(BOX, **changes),))


@pytest.mark.parametrize(
    "given",
    [
        facts(),
        facts(APP + "untrusted: true\npublic: true"),
        facts(APP + "untrusted: hosted\nkind: worker"),
        facts(DIRECT + "release_command: migrate\nautoscale: {min: 1, max: 2, requests: 5}"),
        on(HOSTED, has_build=False, sleeps=True),
        replace(on(taken_by="blog"), domains=("shop.example",)),
    ],
)
def test_an_app_without_obstacles_survives(given: Facts) -> None:
    summary = "with all trusted nodes off, shop keeps running on box"
    assert survival_of(given) == {"verdict": "yes", "summary": summary, "node": "box", "obstacles": []}


@pytest.mark.parametrize(
    ("given", "verdict", "code", "cure"),
    [
        (facts(hosts=(), has_hosted_node=False), "no", "no-hosted-node", "nodes add"),
        (facts(hosts=(), is_running=False), "no", "not-running", "apps show shop"),
        (facts(APP + "public: true", hosts=()), "no", "not-hosted", "untrusted: hosted"),
        (facts(DIRECT.replace(PIN, ""), hosts=()), "no", "no-replica", "constraints"),
        (facts(DIRECT.replace(PIN, "")), "for-a-while", "not-pinned", "constraints"),
        (facts(hosts=()), "no", "no-replica", "make room"),
        (facts(APP + "untrusted: hosted"), "no", "not-public", "public: true"),
        (facts(HOSTED + "database: true"), "no", "database-in-mesh", "--allow-direct"),
        (facts(HOSTED + "database: other"), "no", "database-in-mesh", "--allow-direct"),
        (facts(HOSTED + "database: {engine: postgres}"), "no", "database-in-mesh", "--allow-direct"),
        (facts(HOSTED + "database: {engine: neon}"), "no", "database-not-direct", "{engine: neon, direct: true}"),
        (facts(HOSTED + "database: {engine: neon}", is_direct_allowed=False), "no", "database-not-direct", "--allow"),
        (facts(is_direct_allowed=False), "no", "database-not-allowed", "db attach neon --allow-direct"),
        (facts(private_server="10.0.0.5"), "no", "database-private", "--replace"),
        (on(taken_by="blog"), "no", "no-url", "a domain"),
        (on(is_standalone=False), "for-a-while", "not-standalone", "nodes standalone box"),
        (on(bucket_problem="it is late", has_build=False), "for-a-while", "orders-behind", "keeper"),
        (facts(DIRECT + "autoscale: {min: 0, max: 2, requests: 5}"), "for-a-while", "scales-to-zero", "min"),
        (on(APP + "untrusted: hosted\nkind: worker", sleeps=True), "for-a-while", "worker-sleeps", "not sleep"),
        (on(has_build=False), "partly", "build-not-saved", "keeper"),
        (facts(DIRECT + "bucket: files"), "partly", "bucket", "outside S3"),
        (facts(DIRECT + "cron: [{name: a, schedule: '@daily', command: b}]"), "partly", "cron", "scheduler"),
        (on(foreign_domains=("shop.example",)), "partly", "domains", "DNS"),
    ],
)
def test_each_obstacle_has_its_effect_and_cure(given: Facts, verdict: str, code: str, cure: str) -> None:
    survival = survival_of(given)
    (obstacle,) = survival["obstacles"]
    assert (survival["verdict"], obstacle["code"]) == (verdict, code)
    assert cure in obstacle["cure"]
    assert survival["summary"].endswith(obstacle["text"])


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("volumes: {data: {path: data}}", "volumes"),
        ("uses: [cache]", "uses"),
        ("publish: [16379]", "publish"),
        ("kind: service", "service"),
        ("exclusive: true", "exclusive"),
    ],
)
def test_keys_that_rule_out_hosted_nodes_are_named(line: str, code: str) -> None:
    survival = survival_of(facts(f"{APP}public: true\n{line}", hosts=()))
    assert [each["code"] for each in survival["obstacles"]] == ["not-hosted", code]


def test_the_summary_names_the_worst_obstacle() -> None:
    survival = survival_of(on(DIRECT + "bucket: files", is_standalone=False, sleeps=True))
    assert survival["summary"] == (
        "with all trusted nodes off, shop runs only for a while: "
        "box is not standalone, so it loses its apps when it sleeps or is wiped (and 1 more)"
    )


def test_the_best_hosted_node_counts() -> None:
    hosts = Host("a"), replace(BOX, has_build=False), Host("c", is_standalone=True, taken_by="blog")
    survival = survival_of(facts(hosts=hosts))
    assert (survival["verdict"], survival["node"]) == ("partly", "box")
