"""`database.direct`: the manifest key, the permission, and the variables that orders carry."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from psycopg.conninfo import conninfo_to_dict

from consensus.ledger.features.postgres_records import Database
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from daemon.backup.secret_kinds import Treatment, treatment_of
from daemon.edge.untrusted.order_contents import orders_for
from daemon.sql.direct_access import direct_apps, risks
from daemon.sql.direct_variables import direct_variables, is_local_host
from daemon.sql.replica_secrets import replica_variables
from daemon.startup.features import FEATURES
from mesh.errors import ManifestError, RefusedError
from query.attached.address import PEM, parse_url
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of
from scheduler.shared_databases import check_direct
from tests.unit.daemon.untrusted_mesh import HOSTED, PLAIN, TRUSTED, assign, set_secrets, three_members

APP = "name: shop\ncommand: run\n"
TEXT = APP + "database: {engine: neon, direct: true}\nuntrusted: hosted\n"
URL = "postgresql://owner:hunter2@ep-1.neon.example:5432/main?sslmode=require&channel_binding=require"
VALUES = {"database:shop": "role", "database:engine:neon": "neon", "database:direct:neon": "url:1", "url:1": URL}


def mesh(without: str = "") -> LedgerState:
    state = three_members()
    set_secrets(state, *VALUES.keys() - {without})
    return state


def variables_on_hosted(state: LedgerState, text: str = TEXT) -> dict[str, str]:
    assign(state, parse(text), HOSTED)
    orders = orders_for(state, HOSTED, lambda name: VALUES[name].encode())
    assert {name for name, _ in orders.secrets} == set(orders.replicas[0].secrets)
    variables = replica_variables({name: value.decode() for name, value in orders.secrets}, "127.0.0.1:6754")
    assert orders.tunnels_database(orders.replicas[0]) == (variables["FREECLOUD_DB_HOST"] == "127.0.0.1")
    return variables


def test_the_key_survives_a_release_and_a_change_of_settings() -> None:
    manifest = decode_manifest(encode_manifest(parse(TEXT)))
    assert (manifest.is_direct, manifest.engine, manifest.database_app) == (True, "neon", "shop")
    assert parse(unflatten("shop", flatten(TEXT))).is_direct
    assert parse(unflatten("shop", flatten(TEXT) | {"database": settings_of(manifest)["database"]})).is_direct
    assert not parse(TEXT.replace("direct: true", "direct: false")).is_direct


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (TEXT.replace("neon", "postgres"), "the managed PostgreSQL cannot be used directly"),
        (TEXT.replace("engine: neon, ", ""), "the built-in engine cannot be used directly"),
        (TEXT.replace("hosted", "false"), "needs `untrusted: hosted`"),
        (TEXT.replace("direct: true", "direct: maybe"), "database.direct must be true or false"),
        (TEXT + "env: {PGHOST: a}\nsecrets: [PGUSER]", "`direct: true` sets PGHOST, PGUSER"),
    ],
)
def test_a_mistake_names_its_line_and_cause(text: str, message: str) -> None:
    with pytest.raises(ManifestError, match=message) as refused:
        parse(text)
    assert refused.value.line == 3


def test_a_deploy_needs_the_permission() -> None:
    check_direct(mesh(), parse(TEXT))
    with pytest.raises(RefusedError, match="no admin has allowed that"):
        check_direct(state := mesh(without="database:direct:neon"), parse(TEXT))
    state.postgres._databases["neon"] = Database("neon", "")
    with pytest.raises(RefusedError, match="the mesh's own PostgreSQL"):
        check_direct(state, parse(TEXT))


def test_a_hosted_replica_gets_the_servers_url_and_its_parts() -> None:
    variables = variables_on_hosted(mesh())
    assert variables["DATABASE_URL"] == URL
    assert variables["FREECLOUD_DB_PASSWORD"] == "hunter2"
    assert {name: value for name, value in variables.items() if name.startswith("PG")} == {
        "PGHOST": "ep-1.neon.example",
        "PGPORT": "5432",
        "PGDATABASE": "main",
        "PGUSER": "owner",
        "PGPASSWORD": "hunter2",
        "PGSSLMODE": "require",
        "PGCHANNELBINDING": "require",
    }


@pytest.mark.parametrize(
    ("without", "text"),
    [
        ("database:direct:neon", TEXT),
        ("url:1", TEXT),
        ("", TEXT.replace(", direct: true", "")),
    ],
    ids=["withdrawn", "detached", "not asked for"],
)
def test_any_other_hosted_replica_gets_the_tunnel(without: str, text: str) -> None:
    variables = variables_on_hosted(mesh(without), text)
    assert variables["DATABASE_URL"] == "postgresql://app_shop:role@127.0.0.1:6754/neon"
    assert "hunter2" not in str(variables)


def test_the_url_goes_to_no_other_node() -> None:
    state = mesh()
    assign(state, parse(TEXT), PLAIN)
    assign(state, parse(TEXT), TRUSTED)
    for node in (PLAIN, HOSTED):
        assert orders_for(state, node, lambda name: VALUES[name].encode()).secrets == ()
    assert direct_apps(state, "neon") == []
    assign(state, parse(TEXT), HOSTED)
    assert (direct_apps(state, "neon"), direct_apps(state, "other")) == (["shop"], [])


def test_libpq_reads_the_url_as_it_was_attached() -> None:
    url = "postgres://a.b%40c:p%2F%2B%20%C3%A4@[2600::1]:6543/d%3Fb?options=endpoint%3Dep+1%20-cx%3Dy&pgbouncer=true"
    assert conninfo_to_dict(direct_variables(parse_url(url))["DATABASE_URL"]) == {
        "user": "a.b@c",
        "password": "p/+ ä",
        "host": "2600::1",
        "port": "6543",
        "dbname": "d?b",
        "options": "endpoint=ep+1 -cx=y",
    }


def test_a_verified_server_comes_with_its_certificates(monkeypatch: pytest.MonkeyPatch) -> None:
    assert direct_variables(parse_url(URL, PEM))["FREECLOUD_DB_CA"] == PEM
    monkeypatch.setitem(VALUES, "url:1", URL.replace("sslmode=require", "sslrootcert=system"))
    monkeypatch.setattr("daemon.sql.replica_secrets.SYSTEM_ROOTS", ("/missing", __file__))
    variables = variables_on_hosted(mesh())
    assert (variables["PGSSLMODE"], variables["PGSSLROOTCERT"]) == ("verify-full", __file__)


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "::1", "10.1.2.3", "100.64.0.9", "nas", "nas.local."])
async def test_a_private_host_gets_a_warning(host: str) -> None:
    instance: Any = SimpleNamespace(name="neon", host=host)
    assert "a provider's container cannot reach" in (await risks(instance))[1]


async def test_a_public_host_gets_a_warning_only_without_ipv4() -> None:
    old, new = (SimpleNamespace(name="neon", host=host) for host in ("11.77.1.2", "2600::1"))
    assert not is_local_host("ep-1.neon.example")
    assert len(await risks(old)) == 1
    assert "has no IPv4 address" in (await risks(new))[1]


def test_a_backup_does_not_copy_the_permission_with_its_old_id() -> None:
    kinds = {prefix: treatment for each in FEATURES for prefix, treatment in each.secret_kinds.items()}
    assert treatment_of("database:direct:neon", kinds) is Treatment.CONVERTED
    assert treatment_of("database:direct", kinds) is Treatment.BEFORE_APPS  # the password of an app named `direct`


def test_a_stored_setting_outlasts_the_next_detection() -> None:
    detected = f"# detected in project abc\n{APP}database: true\n"
    first = Release("shop", 1, "", 0, encode_manifest(parse(detected)), detected, 0, ())
    changed = draft_change(first, {"database": "{engine: neon, direct: true}", "untrusted": "hosted"}, [])
    base = replace(first, manifest=encode_manifest(changed.manifest))
    assert draft_deploy(AppYaml(detected), base).manifest.is_direct
