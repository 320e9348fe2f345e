"""`database: {engine: postgres}` and `extensions` in app.yaml, and the database that each release gets."""

from dataclasses import replace

import pytest

from consensus.ledger.features.postgres_records import Database
from consensus.ledger.records import Release
from mesh.errors import ManifestError, MissingError, RefusedError
from scheduler.manifest.drafts import draft_change
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.shared_databases import apps_on_database, check_binding, check_shared_database, database_name
from tests.unit.daemon.untrusted_mesh import TRUSTED, assign, three_members

APP = "name: shop\ncommand: run\n"
POSTGRES = "database: {engine: postgres}\n"
NESTED = "database: {engine: postgres, extensions: [vector, pg_trgm, vector]}\n"


@pytest.mark.parametrize("text", [NESTED, POSTGRES + "extensions:\n  - vector\n  - pg_trgm\n"])
def test_a_release_keeps_its_engine_and_extensions(text):
    manifest = decode_manifest(encode_manifest(parse(APP + text)))
    assert (manifest.wants_postgres, manifest.engine, manifest.secrets) == (True, "", ("database:shop",))
    assert manifest.extensions == ("pg_trgm", "vector")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("database: {engine: postgres, extensions: [dblink]}", "'dblink' is not available.*autoinc, bloom"),
        ("database: {engine: postgres, extensions: [pgvector]}", "write `vector`"),
        ("database: {engine: postgres, extensions: vector}", "extensions must be a list"),
        ("database: {extensions: [vector]}", "or postgres"),
        ("database: {engine: postgres, locale: de_DE.ISO-8859-1}", "invalid locale.*such as en-US"),
        ('database: {engine: postgres, locale: "en\' --"}', "invalid locale"),
        ("database: {engine: postgres, locale: ''}", "locale"),
        ("database: {engine: reports, locale: C}", "needs `engine: postgres`"),
        ("database: {engine: postgres, scratch_databases: true}", "database.scratch_databases must be"),
        ("database: {engine: postgres, scratch_databases: 65}", "database.scratch_databases must be"),
        ("extensions: [vector]", "add that line"),
        ("extensions: [vector]\ndatabase: other", "the app.yaml of other"),
        (POSTGRES + "env: {DATABASE_URL: x}", "`database: {engine: postgres}` sets DATABASE_URL"),
    ],
)
def test_a_mistake_names_its_line_and_cause(text, message):
    with pytest.raises(ManifestError, match=message) as refused:
        parse(APP + text)
    assert refused.value.line == 3


@pytest.mark.parametrize(
    ("text", "locale"),
    [
        ("C", "C"),
        ("POSIX", "C"),
        ("c.utf8", "C.UTF-8"),
        ("pg_unicode_fast", "PG_UNICODE_FAST"),
        ("en_US.UTF-8", "en-US"),
        ("no", "no"),
        ("sv-x-icu", "sv"),
        ("zh-hant-tw", "zh-Hant-TW"),
        ("de-u-co-phonebk-kn", "de-u-co-phonebk-kn"),
    ],
)
def test_a_locale_gets_its_usual_spelling(text, locale):
    manifest = parse(APP + f"database: {{engine: postgres, locale: {text}}}")
    assert decode_manifest(encode_manifest(manifest)).locale == locale


def test_scratch_databases_are_stored():
    manifest = parse(APP + "database: {engine: reports, scratch_databases: 3}")
    assert decode_manifest(encode_manifest(manifest)).scratch_databases == 3
    assert manifest.uses_postgres


def test_the_setting_replaces_the_list_inside_database():
    base = Release("shop", 1, "", 1, encode_manifest(parse(APP + NESTED)), APP + NESTED, 0, ())
    assert draft_change(base, {"extensions": "bloom, citext"}, ()).manifest.extensions == ("bloom", "citext")
    without = draft_change(base, {}, ["extensions"]).manifest
    assert (without.wants_postgres, without.extensions) == (True, ())


def test_the_binding_decides_for_every_release_without_another_engine():
    state = three_members()
    old, new, attached = (parse(APP + text) for text in ("database: true", POSTGRES, "database: {engine: neon}"))
    worker = parse("name: worker\ncommand: run\ndatabase: shop")
    assign(state, old, TRUSTED)
    assign(state, worker, TRUSTED)
    assert database_name(state, old) == "freecloud"
    with pytest.raises(MissingError, match="its database was dropped"):
        check_binding(state, new)

    state.postgres._databases["shop"] = Database("shop", "shop")
    assert [database_name(state, each) for each in (old, new, worker, attached)] == ["shop", "shop", "shop", "neon"]
    assert database_name(state, parse(APP)) == ""
    assert apps_on_database(state, "shop") == ["shop", "worker"]
    with pytest.raises(RefusedError, match="it is the database of shop"):
        check_shared_database(state, replace(worker, secrets=("database:worker", "database:engine:shop")))
