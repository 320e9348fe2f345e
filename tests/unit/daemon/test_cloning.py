"""The releases of a clone name only the clone's data, also after a later change of settings."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.records import Release
from daemon.apps.projects.cloning import clone_names, clone_notes, cloned_releases
from daemon.apps.projects.process_manifests import matches, process_files
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of


def release_of(text, **fields):
    manifest = replace(parse(text), **fields)
    return Release(manifest.name, 7, "source", 1, encode_manifest(manifest), text, 0, ())


def clone(*releases, databases=None):
    by_name = {each.app: each for each in releases}
    manifests = {app: decode_manifest(each.manifest) for app, each in by_name.items()}
    names = clone_names("shop", "copy", manifests, databases or {})
    cloned = {each.app: each for each in cloned_releases(by_name, names, 1).values()}
    for release in cloned.values():
        changed = draft_change(release, {"env.A": "1"}, ()).manifest
        assert settings_of(changed) == settings_of(decode_manifest(release.manifest)) | {"env.A": "1"}
    return cloned, [note for each in manifests.values() for note in clone_notes(each, names)]


def settings(release):
    return settings_of(decode_manifest(release.manifest))


@pytest.mark.parametrize(
    ("line", "key", "value", "note"),
    [
        ("bucket: shop-files", "bucket", "copy-files", ""),
        ("bucket: photos", "bucket", "copy-photos", ""),
        ("database: true", "database", "true", ""),
        ("database: crm", "database", None, "the database of crm"),
        ("database: {engine: neon}", "database", None, "the attached database neon"),
        ("uses: [search]", "uses", None, "its connection to search"),
        ("redis: cache", "redis", None, "its connection to cache"),
        ("shares_data_with: [crm]", "shares_data_with", None, ""),
        ("folders: {media: /srv/media}", "folders", None, "the shared folder /srv/media"),
        ("public: true", "public", None, ""),
        ("domains: [shop.example.com]", "domains", None, ""),
        ("publish: [2222]", "publish", None, "its published ports"),
        ("cron: [{name: a, schedule: '0 3 * * *', command: x}]", "cron", None, "are paused"),
        ("http: {allow: [inside]}", "http.allow", "inside", ""),
    ],
)
def test_a_clone_has_no_way_to_the_data_or_the_visitors_of_the_original(line, key, value, note):
    cloned, notes = clone(release_of(f"name: shop\ncommand: run\n{line}"))
    assert settings(cloned["copy"]).get(key) == value
    assert note in "".join(notes) and bool(notes) == bool(note)


def test_unsetting_a_stored_bucket_does_not_lead_back_to_the_original():
    original = release_of("name: shop\ncommand: run\nbucket: old-files")
    changed = draft_change(original, {"bucket": "shop-files"}, ()).manifest
    cloned, _ = clone(replace(original, manifest=encode_manifest(changed)))
    assert draft_change(cloned["copy"], {}, ["bucket"]).manifest.bucket == ""


@pytest.mark.parametrize(("line", "source"), [("true", "shop"), ("{engine: restored}", "restored")])
def test_a_copied_postgres_database_becomes_the_clones_own(line, source):
    cloned, notes = clone(release_of(f"name: shop\ncommand: run\ndatabase: {line}"), databases={source: "shop"})
    assert (settings(cloned["copy"])["database"], notes) == ("{engine: postgres}", [])


def test_services_reach_each_others_copies_under_their_old_host_names():
    web = "name: shop-web\nimage: web\nproject: shop\nuses: {db: shop-db}\nmounts: {/f: shop-db/files}\nnetworks: proxy"
    db = "name: shop-db\nimage: db\nkind: service\nport: 5432\nproject: shop\nvolumes: {files: /data}"
    cloned, notes = clone(release_of(web), release_of(db))
    found = settings(cloned["copy-web"])
    assert (found["project"], found["uses"], found["mounts"]) == ("copy", "{db: copy-db}", '{"/f": "copy-db/files"}')
    assert "networks" not in found and notes == ["copy-web does not get the network proxy"]


def test_the_copy_of_a_process_follows_the_copy_of_its_main_app():
    main = release_of("name: shop\ncommand: run\ndatabase: true\nbucket: shop-files\nprocesses: {worker: work}")
    (file,) = process_files(decode_manifest(main.manifest), AppYaml(main.manifest_text)).values()
    cloned, _ = clone(main, release_of(file.text, main_app="shop"))
    assert matches(cloned["copy-worker"], cloned["copy"])
    assert settings(cloned["copy-worker"])["database"] == "copy"


@pytest.mark.parametrize("name", ["Copy", "a" * 36, ""])
def test_a_name_that_does_not_fit_every_app_is_refused(name):
    with pytest.raises(UsageError, match="invalid name"):
        clone_names("shop", name, {"shop-worker": parse("name: shop-worker\ncommand: run")}, {})
