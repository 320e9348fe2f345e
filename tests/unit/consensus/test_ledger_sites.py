"""Published sites in the ledger: the feature level, compare-and-set, limits and snapshots."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features import sites as ledger_sites
from consensus.ledger.features.sites import SITES_LEVEL, PutSite, RemoveSite, SiteRecord, for_sites
from consensus.ledger.ledger_entries import Done, RaiseFeatureLevel, Result
from consensus.ledger.ledger_facts import SNAPSHOT, Snapshot
from consensus.ledger.ledger_state import LedgerState
from tests.unit.consensus.test_ledger_state import Script, code, member

PENDING = SiteRecord("shop", "vercel", "shop-1a2b3c4d", "team_first")
LIVE = replace(PENDING, site_id="prj_1", url="https://shop.example")


@pytest.fixture
def script() -> Script:
    script = Script(founder=replace(member(1), feature_level=SITES_LEVEL))
    assert script.say(RaiseFeatureLevel(SITES_LEVEL)) == Done(str(SITES_LEVEL))
    return script


def put(script: Script, site: SiteRecord, previous: str = "") -> Result:
    return script.say(for_sites(PutSite(site, previous)))


def test_a_mesh_below_the_level_refuses_and_keeps_its_plain_snapshot() -> None:
    script = Script()
    assert code(put(script, PENDING)) == "upgrade-needed"
    assert isinstance(SNAPSHOT.decode(script.state.snapshot()), Snapshot)


def test_a_concurrent_command_cannot_replace_or_drop_another_site(script: Script) -> None:
    assert put(script, PENDING) == Done("")
    assert code(put(script, replace(PENDING, name="shop-other"))) == "conflict"
    assert code(script.say(for_sites(RemoveSite("shop", "vercel", "shop-other")))) == "conflict"
    assert script.say(for_sites(RemoveSite("shop", "vercel", PENDING.name))) == Done("")
    assert code(put(script, LIVE, PENDING.name)) == "conflict"
    assert script.state.sites.snapshot(0) == b""


def test_a_site_keeps_its_url_during_the_next_deploy_and_in_a_snapshot(script: Script) -> None:
    put(script, LIVE)
    put(script, PENDING, PENDING.name)
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert replace(restored.sites.records["shop", "vercel"], published_ms=0) == LIVE
    assert restored.digest() == script.state.digest()


@pytest.mark.parametrize("url", ["javascript:alert(1)", "https://a.example/\x1b[2J", "https://user@a.example"])
def test_only_the_http_url_of_a_host_is_stored(script: Script, url: str) -> None:
    assert code(put(script, replace(LIVE, url=url))) == "usage"


def test_the_number_of_sites_is_bounded(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledger_sites, "SITES_MAX", 1)
    put(script, PENDING)
    assert code(put(script, replace(PENDING, provider="netlify"))) == "limit.sites"
    assert put(script, LIVE, PENDING.name) == Done("")
