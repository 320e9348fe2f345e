"""A second app gets another app's data only where the owner has asked for that."""

from __future__ import annotations

from dataclasses import replace

import pytest

from mesh.errors import ManifestError, RefusedError
from scheduler.manifest.manifest_reader import parse
from scheduler.shared_data import check_shared_data, sharing_notices
from tests.unit.daemon.untrusted_mesh import TRUSTED, assign, three_members

WEB, WORKER, IMAGE = "command: serve\n", "kind: worker\ncommand: work\n", "image: acme/shop:1\nport: 80\n"
BUCKET, ENGINE = "bucket: media\n", "database: {engine: neon}\n"
FOLDER = "folders: {inbox: /srv/inbox}\nnode: n1\n"
LONG = "a" * 34


def mesh_with(**apps):
    state = three_members()
    for name, keys in apps.items():
        text = f"name: {name.replace('_', '-')}\n{keys}"
        placed = assign(state, parse(text), TRUSTED)
        key = placed.app, placed.release
        state._facts.releases[key] = replace(state.releases[key], manifest_text=text)
    return state


@pytest.mark.parametrize(
    ("first", "second", "data"),
    [
        (WEB + BUCKET, WEB + BUCKET, "the bucket media"),
        (WEB + BUCKET, WORKER + BUCKET, "the bucket media"),
        (WEB + BUCKET, WEB + BUCKET + "shares_data_with: [blog]", "the bucket media"),
        (WEB + BUCKET + "database: true", WEB + BUCKET + "database: true", "the bucket media"),
        (WEB + ENGINE, WEB + ENGINE, "the database neon"),
        (WEB + "database: shop", WEB + "database: shop", "the database of shop"),
        (WEB + FOLDER, WEB + FOLDER, "the folder n1:/srv/inbox"),
        (IMAGE + BUCKET + "project: one", IMAGE + BUCKET + "project: two", "the bucket media"),
    ],
)
def test_a_second_app_is_refused_with_its_choices(first, second, data):
    with pytest.raises(RefusedError, match=f"copy cannot use {data}") as caught:
        check_shared_data(mesh_with(shop=first), parse(f"name: copy\n{second}"))
    assert caught.value.stable_code == "app.shares-data" and "it is used by shop" in caught.value.why
    assert "its own" in caught.value.hint and "`shares_data_with: [shop]`" in caught.value.hint


@pytest.mark.parametrize(
    ("first", "second", "data"),
    [
        (WEB + BUCKET, WEB + BUCKET + "shares_data_with: [shop]", "the bucket media"),
        (WEB + ENGINE + "shares_data_with: [copy]", WEB + ENGINE, "the database neon"),
        (WEB + BUCKET + "database: true", WORKER + BUCKET + "database: shop", "the bucket media"),
        (WEB + "database: true", WEB + "database: shop", "the database of shop"),
        (WEB + "redis: cache", WEB + "redis: cache", "the server cache"),
        (WEB + "redis: true", WORKER + "redis: shop-redis", "the server shop-redis"),
        (WEB + FOLDER, WORKER + FOLDER, "the folder n1:/srv/inbox"),
    ],
)
def test_sharing_that_was_asked_for_is_named(first, second, data):
    state, manifest = mesh_with(shop=first), parse(f"name: copy\n{second}")
    check_shared_data(state, manifest)
    assert f"copy shares {data} with shop" in sharing_notices(state, manifest)


@pytest.mark.parametrize("keys", ["database: true", "database: {engine: postgres}", "redis: true", "volumes: {a: a}"])
def test_a_copy_gets_its_own_of_what_is_named_after_the_app(keys):
    assert not sharing_notices(mesh_with(shop=WEB + keys), parse(f"name: copy\n{WEB}{keys}"))


def test_apps_that_share_already_and_members_of_one_project_go_on():
    state = mesh_with(shop=WEB + BUCKET, old=WEB + BUCKET, blog_web=f"{IMAGE}{ENGINE}project: blog")
    process = replace(parse(f"name: shop-worker\n{WORKER}{BUCKET}"), main_app="shop")
    service = parse(f"name: blog-api\n{IMAGE}{ENGINE}project: blog")
    for manifest in (parse(f"name: old\n{WEB}{BUCKET}"), parse(f"name: shop\n{WEB}{BUCKET}"), process, service):
        check_shared_data(state, manifest)
        assert not sharing_notices(state, manifest)


def test_a_process_cannot_be_given_another_apps_bucket_by_a_setting():
    process = replace(parse(f"name: blog-worker\n{WORKER}{BUCKET}"), main_app="blog", stored=(("bucket", "media"),))
    with pytest.raises(RefusedError, match="the bucket media"):
        check_shared_data(mesh_with(shop=WEB + BUCKET), process)


def test_a_copy_of_a_compose_project_does_not_reach_into_the_original():
    worker = "image: acme/jobs:1\nkind: worker\ndatabase: blog-web\nproject: "
    state = mesh_with(blog_web=f"{IMAGE}database: true\nproject: blog", blog_jobs=worker + "blog")
    with pytest.raises(RefusedError, match="the database of blog-web"):
        check_shared_data(state, parse(f"name: trial-jobs\n{worker}trial"))


def test_two_long_names_do_not_get_the_same_server():
    with pytest.raises(RefusedError, match=f"the server {LONG}-redis"):
        check_shared_data(mesh_with(**{LONG: WEB + "redis: true"}), parse(f"name: {LONG}-test\n{WEB}redis: true"))


def test_only_names_can_be_listed():
    with pytest.raises(ManifestError, match="must list names of apps"):
        parse(f"name: shop\n{WEB}shares_data_with: ['*']")
