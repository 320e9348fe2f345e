"""The time zones of cron jobs: where they come from, and what happens when the clocks change."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from itertools import pairwise
from types import SimpleNamespace

import pytest

from consensus.ledger.records import Release
from daemon.deploys.steps import cron_zones as step
from daemon.secrets.app_secrets import Variable
from mesh.errors import ManifestError, UpgradeNeeded, UsageError
from mesh.levels import GATE, MINIMUM_LEVEL
from scheduler.images.config import ImageConfig
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.container_spec import Image
from scheduler.manifest.cron_zones import with_cron_zones, zone_notices
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.schedule import next_slot, previous_slot
from scheduler.manifest.settings import settings_of


def app_yaml(variable="Asia/Tokyo", schedule="0 9 * * *", extra=""):
    job = f'{{name: mail, schedule: "{schedule}", command: send{extra}}}'
    return f'name: web\ncommand: serve\nenv: {{TZ: "{variable}"}}\ncron: [{job}]\n'


def release_of(manifest, text):
    return Release("web", 1, "", 0, encode_manifest(manifest), text, 0, ())


def zoned(draft):
    """Give a draft's jobs the zone of its `env`."""
    variable, before = dict(draft.manifest.env)["TZ"], draft.base and decode_manifest(draft.base.manifest)
    manifest = with_cron_zones(draft.manifest, before, variable)
    return replace(draft, manifest=manifest, notices=tuple(zone_notices(manifest, variable)))


def deployed(text, base=None):
    return release_of(zoned(draft_deploy(AppYaml(text), base)).manifest, text)


def zone_of(release):
    return decode_manifest(release.manifest).cron[0].timezone


@pytest.mark.parametrize("variable", ["Asia/Tokyo", ":Asia/Tokyo", "/usr/share/zoneinfo/Asia/Tokyo", "asia/tokyo"])
def test_a_job_follows_the_variable(variable):
    draft = zoned(draft_deploy(AppYaml(app_yaml(variable)), None))
    assert draft.manifest.cron[0].timezone == "Asia/Tokyo"
    assert draft.notices == ("cron job mail follows TZ: Asia/Tokyo",)


def test_a_stated_zone_wins_and_an_inherited_one_is_no_setting():
    stated = deployed(app_yaml(extra=", timezone: europe/berlin"))
    assert zone_of(stated) == "Europe/Berlin"
    assert '"timezone": "Europe/Berlin"' in settings_of(decode_manifest(stated.manifest))["cron"]
    assert "timezone" not in settings_of(decode_manifest(deployed(app_yaml()).manifest))["cron"]


@pytest.mark.parametrize("before", ["", "UTC", "Asia/Tokyo"])
def test_a_job_follows_a_change_of_the_variable(before):
    draft = zoned(draft_change(deployed(app_yaml(before)), {"env.TZ": "America/Lima"}, ()))
    assert draft.manifest.cron[0].timezone == "America/Lima"
    assert "cron job mail follows TZ: America/Lima" in draft.notices


def test_a_schedule_of_the_previous_release_keeps_its_times_until_it_is_changed():
    old = release_of(parse(app_yaml()), app_yaml())
    again = deployed(app_yaml(), deployed(app_yaml(), old))
    assert zone_of(again) == ""
    assert "keeps its times in UTC" in zoned(draft_deploy(AppYaml(app_yaml()), again)).notices[0]
    assert zoned(draft_change(again, {"env.A": "1"}, ())).manifest.cron[0].timezone == ""
    assert zone_of(deployed(app_yaml(schedule="0 10 * * *"), again)) == "Asia/Tokyo"
    assert zone_of(deployed(app_yaml(extra=", timezone: Asia/Tokyo"), again)) == "Asia/Tokyo"


@pytest.mark.parametrize("name", ["Mars/Olympus", "JST-9", "localtime", "../../etc/passwd", "Asia"])
def test_a_name_that_is_no_zone_is_refused(name):
    with pytest.raises(ManifestError, match=r"invalid cron\.timezone"):
        parse(app_yaml(extra=f", timezone: {name}"))
    with pytest.raises(UsageError, match="cron job mail cannot follow the variable TZ") as refused:
        deployed(app_yaml(name))
    assert name not in str(refused.value)
    assert zone_of(deployed(app_yaml(name, extra=", timezone: UTC"))) == "UTC"


def test_during_an_upgrade_only_a_stated_zone_is_refused(monkeypatch):
    monkeypatch.setattr(GATE, "_read_level", lambda: MINIMUM_LEVEL)
    assert zone_of(deployed(app_yaml())) == ""
    assert "keeps its times in UTC" in zoned(draft_deploy(AppYaml(app_yaml()), None)).notices[0]
    with pytest.raises(UpgradeNeeded):
        deployed(app_yaml(extra=", timezone: Asia/Tokyo"))


@pytest.mark.parametrize(
    ("settings", "own_secret", "of_image", "notice"),
    [
        ("", "", "", "runs in UTC"),
        ("", "", "Asia/Tokyo", "follows TZ: Asia/Tokyo"),
        ("env: {TZ: UTC}", "", "Asia/Tokyo", "runs in UTC"),
        ("env: {TZ: Europe/Oslo}", "", "Asia/Tokyo", "follows TZ: Europe/Oslo"),
        ("env: {TZ: Europe/Oslo}", "Africa/Cairo", "Asia/Tokyo", "follows TZ: Africa/Cairo"),
        ("secrets: [TZ]", "Africa/Cairo", "Asia/Tokyo", "follows TZ: America/Lima"),
    ],
)
async def test_a_job_follows_the_variable_that_its_app_gets(monkeypatch, settings, own_secret, of_image, notice):
    async def config(digest):
        return ImageConfig("amd64", environment=(("TZ", of_image),) if of_image else ())

    own = {"TZ": Variable(own_secret, 0)} if own_secret else {}
    monkeypatch.setattr(step, "app_secrets_of", lambda services: SimpleNamespace(read=lambda app: own))
    monkeypatch.setattr(step.SealedSecrets, "plain", lambda self, name: b"America/Lima")
    services = SimpleNamespace(ledger=None, keys=None, images=SimpleNamespace(store=SimpleNamespace(config=config)))
    text = f"name: web\nimage: web\n{settings}\ncron: [{{name: mail, schedule: '@daily', command: send}}]"
    draft = draft_deploy(AppYaml(text), None)
    container = replace(draft.manifest.container, images=(Image("amd64", "sha256:0", 1),))
    draft = replace(draft, manifest=replace(draft.manifest, container=container))
    assert (await step.with_app_zone(services, draft)).notices == (f"cron job mail {notice}",)
    old = replace(draft, base=release_of(draft.manifest, text))
    assert (await step.with_app_zone(services, old)).manifest.cron[0].timezone == ""


def seconds(text):
    return int(datetime.fromisoformat(text + "Z").timestamp())


@pytest.mark.parametrize(
    ("schedule", "slots"),
    [
        ("30 2 * * *", ["2027-03-27T01:30", "2027-03-28T01:00", "2027-03-29T00:30"]),
        ("30 2 * * *", ["2027-10-30T00:30", "2027-10-31T00:30", "2027-11-01T01:30"]),
        ("30 * * * *", ["2027-10-30T23:30", "2027-10-31T00:30", "2027-10-31T01:30", "2027-10-31T02:30"]),
    ],
)
def test_no_run_is_lost_or_repeated_when_the_clocks_change(schedule, slots):
    times = [seconds(each) for each in slots]
    for earlier, later in pairwise(times):
        assert {next_slot(schedule, at, "Europe/Berlin") for at in range(earlier, later, 600)} == {later}
        assert previous_slot(schedule, later, "Europe/Berlin") == earlier
