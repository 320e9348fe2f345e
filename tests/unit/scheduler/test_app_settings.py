"""Stored settings: how they are written, inherited, dropped and compared, on a real cluster state."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from consensus.ledger.features.runs import ReplaceRelease, for_runs
from consensus.ledger.ledger_entries import ChangeMember, Done, RaiseFeatureLevel
from daemon.version import FEATURE_LEVEL
from mesh.errors import ConflictError, MissingError, UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.flat_yaml import FIXED, flatten, unflatten
from scheduler.manifest.manifest import Manifest
from scheduler.manifest.manifest_reader import KEYS, parse
from scheduler.manifest.settings import changes_between, settings_of
from scheduler.service import OUTDATED_DRAFT
from tests.unit.consensus.test_ledger_state import code
from tests.unit.scheduler.test_service import Setting, setting_in, source

WEB = "name: web\ncommand: python app.py\n"
DETECTED = WEB + "resources: {memory: 256Mi}\ndatabase: true\n# detected in project abc\n"
EVERYTHING = """
name: web
command: [python, my app.py]
install: requirements.txt
build: |
  make
  make docs
release_command: "true"
env: {EMPTY: "", FLAG: yes, TEXT: "a: b, {c} # d\\n\\u2028 é 😀 \\\\"}
secrets: [KEY, OTHER]
generated_secrets: [SALT]
database: {engine: main}
bucket: "12345"
resources: {cpu: 1.125, memory: 1025Mi, disk: 1.5G}
health: {path: /up, interval: 500ms, timeout: 2s, healthy_after: 2, unhealthy_after: 4}
constraints: {example.com/disk: ssd}
spread: node
rollout: {max_unavailable: 1, max_surge: 2, deadline: 2h, rollback: no}
restart: {backoff: 2s..1m, give_up_after: 3}
cron: [{name: mail, schedule: "0 6 * * *", command: [send, "a b"], timeout: 5s}]
domains: www.example.com
public: true
autoscale: {min: 0, max: 4, requests: 20, cpu: 70%, memory: 80.5%, cooldown: 90s}
stop: {signal: INT, grace: 0s}
packages: [ffmpeg, "nodejs>=20,<23", go=1.22]
versions: {python: "3.10"}
sticky: true
url_variable: PUBLIC_URL
http: {timeout: 5m, max_body: 1Gi}
"""
OTHERS = (
    "name: web\nruntime: static\nroot: dist\nspa: true\nuntrusted: hosted\n",
    WEB + "kind: worker\nexclusive: true\ndatabase: shop\n",
    WEB + "untrusted: true\n",
    WEB + "redis: true\nuses: [mail]\nprocesses: {a: [work, a b], b: {command: c, exclusive: true, replicas: 1}}\n",
    WEB + "mongodb: true\nmysql: shared\nserver_variables: {MONGO_URI: mongodb.url, DB: mysql.url+pymysql}\n",
    WEB + "kind: auto\n",
    WEB + "listen: 3000\n",
    WEB + "folders: {media: /srv/media:ro, inbox: /srv/inbox}\nnode: attic\n",
    WEB + "database: {engine: postgres, extensions: [vector, uuid-ossp]}\n",
    WEB + "database: {engine: postgres, locale: en_US.UTF-8, extensions: [vector]}\n",
    WEB + "database: {engine: postgres, locale: no}\n",
    WEB + "shares_data_with: [blog, shop]",
    WEB + "also_install: [a/package.json, b/bun.lock]\nraise_versions: true\nroot: a/dist\nspa: true\n",
    WEB + "database: {engine: postgres, scratch_databases: 4}\n",
    WEB + "database: {engine: postgres, extensions: [vector]}\nextensions: [bloom]\n",
    WEB
    + "kind: service\nport: 6379\nuses: {db: shop}\npublish: {16379: 6379}\nvolumes: {a: {file: a, failover: 5m}}\n",
    "name: web\nimage: redis:7\nport: 80\nmounts: {/a: other/data:ro}\npublish: {'127.0.0.1:81': 82, 83: 80}\n",
    """
name: web
dockerfile: {context: api, target: prod, args: {A: "1"}}
port: 80
entrypoint: [sh, -c, "exec $A"]
user: "1000:1000"
workdir: /srv
files: {a.conf: [/a, /b], conf: /etc/conf}
secret_files: {/run/secrets/key: KEY}
volumes: {data: /data, other: none}
tmpfs: [/tmp, "/cache:64Mi"]
read_only: true
init: true
cap_drop: [ALL]
cap_add: [CHOWN]
shm_size: 1Gi
platform: linux/arm64
hostname: db
extra_hosts: {a.example: 192.0.2.1}
health: {command: [check, a b], start_period: 30s}
project: blog
ulimits: {nofile: "100:200", memlock: -1}
networks: {proxy: [www, blog.lan], Back_1: []}
internal: true
restart: {policy: on-failure}
""",
)


@pytest.mark.parametrize("text", [EVERYTHING, *OTHERS])
def test_a_manifest_keeps_its_meaning_in_the_flat_form(text: str) -> None:
    assert parse(unflatten("web", flatten(text))) == parse(text)


@pytest.mark.parametrize("text", [EVERYTHING, *OTHERS])
def test_each_shown_value_can_be_set_again(text: str) -> None:
    defaults = settings_of(Manifest("web", ""))
    shown = {key: value for key, value in settings_of(parse(text)).items() if defaults.get(key) != value}
    assert parse(unflatten("web", shown)) == parse(text)


def test_the_examples_cover_every_key() -> None:
    shown = {key.partition(".")[0] for text in (EVERYTHING, *OTHERS) for key in settings_of(parse(text))}
    assert shown == set(KEYS) - {*FIXED, "replicas"}


def test_changes_name_added_changed_and_removed_settings() -> None:
    before = parse(WEB + "env: {OLD: x}\ndatabase: true\nresources: {memory: 384Mi}\n")
    after = parse(WEB + "env: {NEW: ''}\nreplicas: 2\n")
    assert sorted(map(str, changes_between(before, after, 5))) == [
        "database: true -> (not set)",
        'env.NEW: (not set) -> ""',
        "env.OLD: x -> (not set)",
        "replicas: 5 -> 2",
        "resources.memory: 384Mi -> (not set)",
    ]
    assert changes_between(after, parse(WEB + "env: {NEW: ''}"), 2) == []  # the app keeps its number


async def deployed(folder: Path, text: str = WEB) -> Setting:
    setting = await setting_in(folder)
    for node_id in setting.ledger.state.members:
        setting.ledger.script.say(ChangeMember(node_id, None, None, None, None, None, None, None, FEATURE_LEVEL))
    assert isinstance(setting.ledger.script.say(RaiseFeatureLevel(FEATURE_LEVEL)), Done)
    await setting.deploy(text)
    setting.become_stable()
    return setting


async def change(setting: Setting, values: dict[str, str], *unset: str) -> tuple[str, ...]:
    draft = await setting.scheduler.draft_change("web", values, unset, deadline=inf)
    assert draft.base is not None
    await setting.scheduler.deploy(draft, draft.base.bundle, deadline=inf)
    return draft.notices


def running(setting: Setting, key: str) -> str | None:
    return settings_of(setting.scheduler.manifest_of("web")).get(key)


async def test_a_value_survives_deploys_until_the_manifest_names_its_key(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    await change(setting, {"resources.memory": "1Gi", "env.MODE": "live"})
    await setting.deploy(WEB + "resources: {cpu: 1}\nenv: {OTHER: x}")
    assert (running(setting, "resources.memory"), running(setting, "env.MODE")) == ("1Gi", "live")
    await setting.deploy(WEB + "env: {MODE: test}")
    assert running(setting, "env.MODE") == "test"
    await setting.deploy(WEB)
    assert (running(setting, "resources.memory"), running(setting, "env.MODE")) == ("1Gi", None)


async def test_a_detected_key_does_not_count_as_named(tmp_path: Path) -> None:
    setting = await deployed(tmp_path, DETECTED)
    assert await change(setting, {"resources.memory": "1Gi"}, "database") == ()
    await setting.deploy(DETECTED)
    assert (running(setting, "resources.memory"), running(setting, "database")) == ("1Gi", None)
    await change(setting, {}, "resources")
    assert running(setting, "resources.memory") == "256Mi"


async def test_unset_returns_to_the_manifest_and_then_removes_the_key_until_the_next_deploy(tmp_path: Path) -> None:
    text = WEB + "env: {MODE: test}"
    setting = await deployed(tmp_path, text)
    assert "the next deploy undoes this" in (await change(setting, {"env.MODE": "live"}))[0]
    assert "the value from app.yaml applies again" in (await change(setting, {}, "env.MODE"))[0]
    assert running(setting, "env.MODE") == "test"
    assert "the next deploy undoes this" in (await change(setting, {}, "env.MODE"))[0]
    assert running(setting, "env.MODE") is None
    with pytest.raises(MissingError, match=r"env\.MODE is not set"):
        await change(setting, {}, "env.MODE")
    await setting.deploy(text)
    assert running(setting, "env.MODE") == "test"


async def test_a_removed_key_is_absent_whatever_its_origin(tmp_path: Path) -> None:
    setting = await deployed(tmp_path, WEB + "env: {MODE: test, KEPT: x}\nautoscale: {max: 3, cpu: 70%}")
    await change(setting, {"env.MODE": "live", "env.STORED": "1", "autoscale.max": "5"})
    remove = ["env.MODE", "env.STORED", "env.NEVER_SET", "autoscale"]
    draft = await setting.scheduler.draft_change("web", {}, [], remove, deadline=inf)
    assert draft.manifest.env == (("KEPT", "x"),) and draft.manifest.autoscale is None
    assert dict(draft.manifest.stored) == dict.fromkeys(["env.MODE", "autoscale.max", "autoscale.cpu"])
    assert "the next deploy undoes this" in draft.notices[0]
    with pytest.raises(UsageError, match="both set and unset"):
        await setting.scheduler.draft_change("web", {"env.MODE": "a"}, [], ["env"], deadline=inf)


async def test_the_edits_of_the_wizard_are_stored(tmp_path: Path) -> None:
    setting = await deployed(tmp_path, DETECTED)
    edited = DETECTED.replace("256Mi", "1Gi").replace("database: true", "env: {MODE: live}")
    unedited = DETECTED.replace("name: web", "name: folder")
    await setting.scheduler.deploy(
        await setting.scheduler.draft(AppYaml(edited), AppYaml(unedited), deadline=inf), source(), deadline=inf
    )
    await change(setting, {"sticky": "true"})
    await setting.deploy(DETECTED)
    assert [running(setting, key) for key in ("resources.memory", "env.MODE", "database")] == ["1Gi", "live", None]


async def test_a_rollback_returns_to_the_stored_settings_of_its_release(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    await change(setting, {"env.MODE": "broken"})
    await setting.scheduler.rollback("web", None, deadline=inf)
    await setting.deploy(WEB)
    assert running(setting, "env.MODE") is None and setting.scheduler.manifest_of("web").origin.replaces == 1


async def test_only_setting_replicas_changes_their_number(tmp_path: Path) -> None:
    setting = await deployed(tmp_path, WEB + "replicas: 2")
    await setting.scheduler.scale("web", 5, deadline=inf)
    await change(setting, {"env.MODE": "live"})
    assert setting.ledger.state.apps["web"].replicas == 5
    await change(setting, {"replicas": "3"})
    assert setting.ledger.state.apps["web"].replicas == 3
    await setting.scheduler.scale("web", 4, deadline=inf)
    await setting.deploy(WEB)
    assert setting.ledger.state.apps["web"].replicas == 4


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("resources.memory", "512", "resources.memory needs a unit"),
        ("resources.memroy", "1Gi", "did you mean 'memory'"),
        ("memory", "1Gi", "did you mean 'resources.memory'"),
        ("MODE", "live", "write env.MODE"),
        ("env.PORT", "1", "reserved"),
        ("env.A.B", "1", "invalid variable name"),
        ("env.A", "\0", "NUL"),
        ("env.", "1", "env is a section"),
        ("resources", "{memory: 1Gi}", "resources is a section"),
        ("name", "other", "without a deploy"),
        ("sticky", "true\nbucket: other", "must be true or false"),
        ("secrets", "[A]\nbucket: other", "invalid value for secrets"),
        ("cron", "daily", "cron must be a list"),
        ("command", "", "command is empty"),
        ("autoscale.max", "3", "--unset replicas"),
    ],
)
async def test_a_mistake_is_named_without_a_line_number(tmp_path: Path, key: str, value: str, message: str) -> None:
    setting = await deployed(tmp_path, WEB + "replicas: 2")
    with pytest.raises(UsageError, match=message) as raised:
        await change(setting, {key: value})
    assert "column" not in str(raised.value) and len(setting.ledger.state.releases) == 1


async def test_a_deploy_names_the_stored_setting_that_contradicts_it(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    await change(setting, {"health.path": "/up", "env.MODE": "live", "env.SALT": "hush"})
    with pytest.raises(UsageError, match=r"`freecloud apps unset web health\.path` first"):
        await setting.deploy(WEB + "kind: worker")
    with pytest.raises(UsageError, match=r"`freecloud apps unset web env\.SALT` first"):
        await setting.deploy(WEB + "generated_secrets: [SALT]")


async def test_a_draft_is_refused_after_another_change(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    early = await setting.scheduler.draft(AppYaml(WEB), deadline=inf)
    await change(setting, {"env.MODE": "live"})
    with pytest.raises(ConflictError) as raised:
        await setting.scheduler.deploy(early, source(), deadline=inf)
    assert raised.value.stable_code == OUTDATED_DRAFT and running(setting, "env.MODE") == "live"


async def test_the_cluster_state_refuses_the_successor_of_a_release_that_was_rolled_back(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    await setting.deploy(WEB)
    broken = setting.ledger.state.releases["web", 2]
    await setting.scheduler.rollback("web", None, deadline=inf)
    late = ReplaceRelease(replace(broken, number=3), 1, broken.number, broken.created_ms)
    assert code(setting.ledger.script.say(for_runs(late))) == "conflict"
