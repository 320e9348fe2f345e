"""What an app keeps when it returns to an earlier release."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.volume_records import AppVolumes, Volume
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Assignment, Release, ReleaseState
from mesh.errors import RefusedError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of
from scheduler.planning.rollbacks import Restored, Return, check_return, plan_return
from tests.unit.apps.test_processes import released
from tests.unit.scheduler.cluster import member

PROCESS, CONTAINER = "name: shop\ncommand: ./serve\n", "name: shop\nimage: shop\nport: 80\n"
STABLE = App("shop", 2, 1, 1, ReleaseState.STABLE, "", 0, 1)
ROLLING = replace(STABLE, state=ReleaseState.ROLLING)
NODE = member(1).node_id
VOLUMES = AppVolumes("shop", NODE, "0" * 16, volumes=(Volume("data", "1" * 16), Volume("more", "2" * 16)))


def return_to(
    earlier: str,
    current: str,
    app: App = STABLE,
    assignments: tuple[Assignment, ...] = (),
    restored: Restored | None = None,
) -> Return:
    releases: dict[tuple[str, int], Release] = {}
    for number, text in enumerate((earlier, current), 1):
        releases["shop", number] = replace(released(draft_deploy(AppYaml(text), None)), number=number)
    return plan_return(app, 1, releases, assignments, VOLUMES, restored)


def check_runs_as(planned: Return, expected: str) -> None:
    """Compare the amended release with a manifest, and also the release that a change of a variable makes from it."""
    wanted = settings_of(parse(expected))
    assert settings_of(planned.manifest) == wanted
    amended = replace(planned.release, manifest=encode_manifest(planned.manifest))
    assert settings_of(draft_change(amended, {"env.A": "b"}, ()).manifest) == wanted | {"env.A": "b"}


@pytest.mark.parametrize(
    ("kind", "earlier", "current", "expected"),
    [
        (PROCESS, "public: true\nsticky: true", "", "sticky: true"),
        (PROCESS, "", "public: true", ""),
        (PROCESS, "domains: [a.test]", "", ""),
        (PROCESS, "domains: [a.test, b.test]", "domains: [a.test]", "domains: [a.test]"),
        (PROCESS, "domains: [a.test]", "domains: [b.test]", "domains: [a.test]"),
        (PROCESS, "publish: [7001]", "", ""),
        (PROCESS, "publish: [7001, 7002]", "publish: [7001]", "publish: [7001]"),
        (PROCESS, "publish: [7001]", "publish: [7002]", "publish: [7001]"),
        (PROCESS, "publish: [7001]", "http: {password: KEY}", "http: {password: KEY}"),
        (PROCESS, "http: {allow: 10.0.0.0/8}", "http: {allow: 10.0.0.1}", "http: {allow: 10.0.0.1}"),
        (PROCESS, "http: {allow: 10.0.0.1}", "http: {allow: 10.0.0.0/8}", "http: {allow: 10.0.0.1}"),
        (PROCESS, "http: {password: LEAKED}", "http: {password: KEY}", "http: {password: KEY}"),
        (PROCESS, "untrusted: true", "", ""),
        (PROCESS, "untrusted: hosted", "untrusted: true", ""),
        (PROCESS, "untrusted: true", "untrusted: hosted", "untrusted: hosted"),
        (CONTAINER, "publish: {2222: 22}", "publish: {'127.0.0.1:2222': 22}", "publish: {'127.0.0.1:2222': 22}"),
        (CONTAINER, "publish: {2222: 22}", "publish: {2222: 23}", ""),
        (CONTAINER, "publish: {53/udp: 53, 8080: 80}", "publish: {8080: 80}", "publish: {8080: 80}"),
    ],
)
def test_a_rollback_lets_nobody_new_in(kind: str, earlier: str, current: str, expected: str) -> None:
    for app in (STABLE, ROLLING):
        check_runs_as(return_to(kind + earlier, kind + current, app), kind + expected)


@pytest.mark.parametrize(
    ("kind", "earlier", "current", "expected"),
    [
        (PROCESS, "", "volumes: {data: var}", "volumes: {data: var}"),
        (PROCESS, "volumes: {}", "volumes: {data: var}", "volumes: {data: var}"),
        (PROCESS, "replicas: 3", "volumes: {data: var}", "volumes: {data: var}"),
        (PROCESS, "autoscale: {min: 1, max: 3, cpu: 50%}", "volumes: {data: var}", "volumes: {data: var}"),
        (PROCESS, "untrusted: true", "volumes: {data: var}", "volumes: {data: var}"),
        (PROCESS, "volumes: {more: var}", "volumes: {data: var}", "volumes: {data: var}"),
        (PROCESS, "volumes: {data: old}", "volumes: {data: var}", "volumes: {data: old}"),
        (PROCESS, "volumes: {more: lib}", "volumes: {data: var}", "volumes: {data: var, more: lib}"),
        (CONTAINER, "volumes: {more: /var}", "volumes: {data: /var}", "volumes: {data: /var}"),
        (CONTAINER, "", "mounts: {/var: php/data}", "mounts: {/var: php/data}"),
        (PROCESS, "database: {engine: postgres}", "database: {engine: copy}", "database: {engine: copy}"),
        (PROCESS, "", "database: true\nbucket: two\nmysql: true", "database: true\nbucket: two\nmysql: true"),
        (PROCESS, "bucket: one", "bucket: two", "bucket: two"),
        (PROCESS, "database: true\nbucket: one", "", "database: true\nbucket: one"),
    ],
)
def test_a_rollback_keeps_the_data(kind: str, earlier: str, current: str, expected: str) -> None:
    check_runs_as(return_to(kind + earlier, kind + current), kind + expected)


def test_a_rollback_that_keeps_nothing_changes_no_release() -> None:
    planned = return_to(PROCESS + "public: true\nbucket: one", PROCESS + "public: true\nbucket: one\nsticky: true")
    assert (planned.kept, planned.amendments()) == ([], [])


def test_a_failed_release_leaves_only_the_volumes_that_it_has_filled() -> None:
    earlier = PROCESS + "database: true\nvolumes: {data: var}\n"
    failed = PROCESS + "database: {engine: typo}\nvolumes: {data: var, more: lib, unborn: tmp}\n"
    check_runs_as(return_to(earlier, failed, ROLLING), PROCESS + "database: true\nvolumes: {data: var, more: lib}")
    still_serving = (Assignment("shop-1", "shop", 1, NODE, 1, 0, ""),)
    assert return_to(earlier, failed, ROLLING, still_serving).kept == []


def test_data_that_a_checkpoint_restores_returns_to_its_place() -> None:
    earlier = CONTAINER + "database: {engine: postgres}\nvolumes: {old: /var}\n"
    current = CONTAINER + "database: {engine: copy}\nvolumes: {data: /var, more: /srv}\n"
    planned = return_to(earlier, current, restored=Restored(volumes=True, database=True))
    check_runs_as(planned, CONTAINER + "database: {engine: postgres}\nvolumes: {old: /var, more: /srv}")


@pytest.mark.parametrize("earlier", ["name: shop\nruntime: static\n", CONTAINER])
def test_a_release_that_cannot_have_the_volume_is_refused(earlier: str) -> None:
    with pytest.raises(RefusedError, match="a rollback keeps volumes"):
        check_return(LedgerState(), return_to(earlier, PROCESS + "volumes: {data: var}"))
