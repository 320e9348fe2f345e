"""An app that allows untrusted nodes has its volumes on a trusted one."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consensus.ledger.records import App, Assignment, ReleaseState
from daemon.apps.volumes.mounts import check_trusted_node
from mesh.levels import GATE
from scheduler.detached_data import detached_data
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_deploy
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.trust import may_run
from tests.unit.apps.test_processes import released
from tests.unit.scheduler.cluster import member
from tests.unit.scheduler.test_shared_volumes import Mesh, refusal

HEAD, DATA = "name: shop\ncommand: ./serve\n", "volumes: {data: var}\n"
UNTRUSTED = member(4, trusted=False, labels={"site": "far"})


@pytest.mark.parametrize("value", ["true", "hosted"])
def test_it_runs_only_on_a_trusted_node_and_is_refused_without_one(value, monkeypatch):
    mesh, text = Mesh(), f"{HEAD}untrusted: {value}\n"
    mesh.join(UNTRUSTED)
    assert may_run(parse(text), UNTRUSTED, is_hosted=True)
    assert not may_run(parse(text + DATA), UNTRUSTED, is_hosted=True)
    check_trusted_node(mesh.view(), parse(text + DATA))
    pinned = parse(text + DATA + "constraints: {site: far}")
    assert "shop in var: volumes are only on trusted nodes" in refusal(check_trusted_node, mesh.view(), pinned)
    monkeypatch.setattr(type(GATE), "allows", lambda self, level: level <= 30)
    assert "is upgraded" in refusal(check_trusted_node, mesh.view(), parse(text + DATA))


@pytest.mark.parametrize(("node", "count"), [(member(1), 0), (UNTRUSTED, 1)])
def test_a_first_volume_needs_consent_while_a_replica_has_its_files_on_an_untrusted_node(node, count):
    text = HEAD + "untrusted: true\n"
    state = SimpleNamespace(
        apps={"shop": App("shop", 1, 0, 1, ReleaseState.STABLE, "", 0, 1)},
        members={node.node_id: node},
        assignments={"shop-1": Assignment("shop-1", "shop", 1, node.node_id, 1, 0, "")},
        volumes=SimpleNamespace(apps={}),
        postgres=SimpleNamespace(unbound_apps=(), database_of=lambda app: None),
    )
    lost = detached_data(state, draft_deploy(AppYaml(text + DATA), released(draft_deploy(AppYaml(text), None))))
    assert [f"on the untrusted node {node.name}" in each for each in lost] == [True] * count
