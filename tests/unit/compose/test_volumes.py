"""Volumes keep their names and owners while a compose file is edited, or the edit is refused."""

from __future__ import annotations

import json
import random
from dataclasses import replace
from typing import Any

import pytest

from daemon.apps.compose import names
from daemon.apps.compose.plan import Facts, FolderUse, Import, Translation
from daemon.apps.compose.problems import ComposeError
from daemon.apps.compose.volumes import mounted
from scheduler.images.config import ImageConfig
from scheduler.manifest.manifest import Manifest
from tests.tiers import sized
from tests.unit.compose.samples import Files, translated

FILES = {"site/index.html": "", "site/sub/a": "", "empty/": "", "app.conf": ""}
NAMED = dict.fromkeys(["one", "two", "three"])


class Mesh:
    """A double of the cluster state: a deploy replaces manifests and creates volumes, and nothing deletes a volume."""

    def __init__(self) -> None:
        self.apps: dict[str, Manifest] = {}
        self.volumes: dict[str, set[str]] = {}
        self.images: dict[str, ImageConfig] = {}
        self.replicas: dict[str, int] = {}
        self.may_detach = False

    def plan(
        self,
        services: dict[str, Any],
        named: dict[str, Any] = NAMED,
        folders: dict[str, FolderUse] | None = None,
        files: Files = FILES,
        **options: Any,
    ) -> Translation:
        """Translate services, each given as its keys or as its `volumes` separated by spaces."""
        keys = {name: {"volumes": each.split()} if isinstance(each, str) else each for name, each in services.items()}
        text = json.dumps({"services": {name: {"image": "x", **each} for name, each in keys.items()}, "volumes": named})
        facts = Facts(self.images, self.volumes, self.apps, folders or {})
        return translated(text, files, replace(facts, replicas=self.replicas, may_detach=self.may_detach), **options)

    def deploy(self, services: dict[str, Any], *arguments: Any, **options: Any) -> dict[str, dict[str, str]]:
        """Return the APP/VOLUME at each path of each service."""
        self.last = self.plan(services, *arguments, **options)
        declared = {(app.app, volume.name) for app in self.last.apps for volume in app.manifest.volumes}
        for app in self.last.apps:
            self.apps[app.app] = app.manifest
            for owner, name in mounted(app.manifest).values():
                assert (owner, name) in declared
                self.volumes.setdefault(owner, set()).add(name)
        return {
            app.service: {path: "/".join(volume) for path, volume in mounted(app.manifest).items()}
            for app in self.last.apps
        }

    def refusal(self, services: dict[str, Any], *arguments: Any) -> str:
        with pytest.raises(ComposeError) as caught:
            self.plan(services, *arguments)
        return caught.value.why


def test_the_names_never_change_because_deployed_projects_depend_on_them() -> None:
    assert names.named_volume("DB_data") == "db-data"
    assert names.named_volume("a" * 31) == "aaaaaaaaaaaaaaaaaaaaaaa-61c60b"
    assert names.folder_volume("blog", "var/data") == "data-b45ce0"
    assert names.anonymous_volume("blog-db", "/var/lib/mysql") == "mysql-ad8a6f"
    assert names.file_volume("blog-a", "/9") == "9-2ac9a6"
    assert names.app_name("blog", "a" * 40) == "blog-aaaaaaaaaaaaaaaaaaaaaaaaaaaa-bf492d"


def test_each_kind_of_mount_becomes_a_volume_or_files() -> None:
    mesh = Mesh()
    mounts = (
        "one:/1 /2 ./missing:/3 ./empty:/4 /srv/x:/5 ../x:/6 ~/x:/7 ./site:/8:ro ./app.conf:/9:ro ./app.conf:/10:ro"
    )
    volumes = mesh.deploy({"a": mounts})["a"]
    assert len(set(volumes.values())) == 7 and sorted(volumes) == [f"/{n}" for n in range(1, 8)]
    container = mesh.apps["blog-a"].container
    assert container is not None and container.files == (("/10", "app.conf"), ("/8", "site"), ("/9", "app.conf"))
    assert [each.folder for each in mesh.last.questions] == ["empty", "/srv/x", "../x", "~/x"]
    assert mesh.last.data_folders == ("empty", "missing")


@pytest.mark.parametrize(
    ("mount", "key"),
    [("/srv/x:/x", "/srv/x"), ("./empty:/x", "empty"), ("./dist:/x:ro", "dist"), ("one:/x", "volume:media")],
)
def test_a_mount_that_may_have_content_starts_empty_only_after_an_answer(mount: str, key: str) -> None:
    mesh, services, named = Mesh(), {"a": mount}, {"one": {"external": True, "name": "media"}}
    (question,) = mesh.plan(services, named).questions
    assert question.folder == key
    volume = mesh.deploy(services, named, {key: FolderUse.EMPTY})["a"]["/x"]
    assert (mesh.last.questions, mesh.last.emptied, question.volume) == ((), (question,), volume)
    volumes, mesh.volumes = mesh.volumes, {}  # the service has not started yet
    assert not mesh.plan(services, named).questions
    mesh.volumes, mesh.apps = volumes, {}  # the volume was imported, or the project was removed
    assert not mesh.plan(services, named).questions


def test_the_answer_to_start_empty_does_not_ship_or_drop_a_folder_with_content() -> None:
    (question,) = Mesh().plan({"a": "./site:/x"}, NAMED, {"site": FolderUse.EMPTY}).questions
    assert (question.folder, question.volume) == ("site", "")


def test_a_writable_file_is_shipped_and_gets_a_volume_in_each_service() -> None:
    mesh = Mesh()
    found = mesh.deploy({"a": "one:/x ./app.conf:/app.conf", "b": "one:/x ./app.conf:/app.conf", "c": "./app.conf:/c"})
    assert found["a"]["/app.conf"] != found["b"]["/app.conf"] and found["b"]["/app.conf"].startswith("blog-a/")
    assert found["c"] == {"/c": f"blog-c/{names.file_volume('blog-c', '/c')}"}
    assert [app.paths for app in mesh.last.apps] == [("app.conf",)] * 3
    assert (mesh.last.questions, mesh.last.notices) == ((), ())
    assert "add `x-freecloud: {name: blog-c}` to renamed" in mesh.refusal({"renamed": "./app.conf:/c"})


@pytest.mark.parametrize("target", ["/c:ro", "/etc/nginx/conf.d/a.conf", "/docker-entrypoint-initdb.d/a.js", "/a.sh"])
def test_a_file_that_is_only_read_ties_its_service_to_no_node(target: str) -> None:
    assert Mesh().deploy({"a": {"volumes": [f"./app.conf:{target}"], "scale": 2}}) == {"a": {}}


def test_replicas_cannot_have_a_writable_file_unless_they_had_it_before() -> None:
    mesh, scaled = Mesh(), {"a": {"volumes": ["./app.conf:/c"], "scale": 2}}
    assert "cannot be kept (add :ro, or run one replica)" in mesh.refusal(scaled)
    mesh.deploy({"a": "./app.conf:/c:ro"})
    assert mesh.deploy(scaled) == {"a": {}}
    mesh.replicas = {"blog-a": 2}  # as after `apps scale`
    assert mesh.deploy({"a": "./app.conf:/c"}) == {"a": {}}


@pytest.mark.parametrize("services", [{"a": "two:/x"}, {"renamed": "/x"}])
def test_consent_lets_an_edit_leave_a_volume_behind(services: dict[str, str]) -> None:
    mesh = Mesh()
    volume = mesh.deploy({"a": "/x"})["a"]["/x"]
    assert "to start empty, add --detach-data" in mesh.refusal(services)
    mesh.may_detach = True
    mesh.deploy(services)
    assert f"no service mounts the volume {volume} any more" in mesh.last.notices[0]


def test_a_group_has_one_owner_and_the_others_mount_its_volumes() -> None:
    mesh = Mesh()
    found = mesh.deploy({"b": "one:/x two:/y", "a": "one:/x:ro one:/w one:/z", "c": "two:/y:ro", "d": "three:/z"})
    assert (found["c"], found["d"]) == ({"/y": "blog-a/two"}, {"/z": "blog-d/three"})
    assert "  two:\n    path: none\nmounts:\n  /x: blog-a/one:ro\n  /z: blog-a/one\n" in mesh.last.apps[0].text


def test_the_owner_stays_when_sharing_begins_and_ends() -> None:
    mesh = Mesh()
    mesh.deploy({"z": "one:/x"})
    assert mesh.deploy({"a": "one:/x two:/y", "z": "one:/x"})["a"] == {"/x": "blog-z/one", "/y": "blog-z/two"}
    assert mesh.deploy({"z": "", "a": "two:/y one:/moved"})["a"] == {"/moved": "blog-z/one", "/y": "blog-z/two"}
    assert not mesh.last.notices


def test_services_with_volumes_of_their_own_cannot_begin_to_share() -> None:
    mesh = Mesh()
    mesh.deploy({"a": "one:/x", "b": "two:/y"})
    for services in ({"a": "one:/x", "b": "two:/y one:/x"}, {"a": "one:/x three:/z", "b": "two:/y three:/z"}):
        assert "blog-a/one, blog-b/two have several (keep one app's volumes" in mesh.refusal(services)
    del mesh.volumes["blog-b"]
    assert mesh.deploy({"a": "one:/x", "b": "two:/y one:/x"})["b"] == {"/x": "blog-a/one", "/y": "blog-a/two"}


@pytest.mark.parametrize("mounts", ["one:/x", "./data:/x", "/x"])
def test_a_renamed_service_is_refused_until_it_takes_the_old_app_s_name(mounts: str) -> None:
    mesh = Mesh()
    before = mesh.deploy({"db": mounts})["db"]
    assert "add `x-freecloud: {name: blog-db}` to sql" in mesh.refusal({"sql": mounts})
    assert mesh.deploy({"sql": {"volumes": [mounts], "x-freecloud": {"name": "blog-db"}}})["sql"] == before


def test_a_member_can_succeed_an_owner_that_left_the_file() -> None:
    mesh = Mesh()
    before = mesh.deploy({"a": "one:/x /own", "b": "one:/x /own"})["b"]
    assert "no service becomes the app blog-a" in mesh.refusal({"b": "one:/x /own"})
    assert mesh.deploy({"b": {"volumes": ["one:/x", "/own"], "x-freecloud": {"name": "blog-a"}}})["b"] == before


def test_a_service_with_a_profile_is_not_chosen_as_the_owner() -> None:
    mesh, services = Mesh(), {"a": {"volumes": ["one:/x", "/own"], "profiles": ["p"]}, "b": "one:/x"}
    assert mesh.deploy(services, profiles=["p"])["b"] == mesh.deploy(services)["b"] == {"/x": "blog-b/one"}
    assert not mesh.last.notices


@pytest.mark.parametrize("old", ["one:/x", "./data:/x", "/x"])
def test_an_empty_volume_cannot_replace_one_with_data_by_accident(old: str) -> None:
    mesh = Mesh()
    before = mesh.deploy({"a": old})
    name = before["a"]["/x"].partition("/")[2]
    assert f"mount a named volume that has `name: {name}`" in mesh.refusal({"a": "two:/x"})
    assert mesh.deploy({"a": "two:/x"}, {"two": {"name": name}}) == before
    del mesh.apps["blog-a"]
    assert mesh.deploy({"a": "two:/x"}) == {"a": {"/x": "blog-a/two"}}
    assert f"no service mounts the volume blog-a/{name} any more" in mesh.last.notices[0]


def test_a_removed_project_finds_its_volumes_and_another_project_does_not() -> None:
    mesh = Mesh()
    before = mesh.deploy({"z": "one:/x ./data:/y"}, name="blog-staging")
    assert mesh.deploy({"a": "one:/x"}) == {"a": {"/x": "blog-a/one"}} and not mesh.last.notices
    mesh.apps.clear()
    assert mesh.deploy({"a": "one:/x", "z": "one:/x ./data:/y"}, name="blog-staging")["z"] == before["z"]
    assert mesh.deploy({"a": "one:/x ./data:/y"})["a"]["/y"].startswith("blog-a/")


def test_nobody_is_told_to_delete_a_volume_that_may_be_another_project_s() -> None:
    mesh = Mesh()
    mesh.deploy({"db": "one:/x"}, name="blog-staging")
    mesh.apps.clear()
    refusal = mesh.refusal({"db": "one:/x"})
    assert "or to another (to start empty and leave it alone, give one another `name`" in refusal
    assert mesh.deploy({"db": "one:/x"}, {"one": {"name": "own"}}) == {"db": {"/x": "blog-db/own"}}
    (notice,) = mesh.last.notices
    assert "may have belonged to another project" in notice and "volumes rm" not in notice + refusal


def test_the_image_s_volumes_are_kept_also_while_the_image_is_unknown() -> None:
    mesh = Mesh()
    mesh.images["a"] = ImageConfig("amd64", volumes=("/data/", "/named", "/tmp"))
    services = {"a": {"volumes": ["one:/named"], "tmpfs": "/tmp"}}
    before = mesh.deploy(services)
    assert sorted(before["a"]) == ["/data", "/named"]
    mesh.images.clear()
    assert mesh.deploy(services) == mesh.deploy({"a": "one:/named /data"}) == before
    mesh.images["a"] = ImageConfig("amd64")
    mesh.deploy(services)
    assert f"no service mounts the volume {before['a']['/data']}" in mesh.last.notices[0]


def test_replicas_drop_an_image_s_volume_only_if_it_has_no_data() -> None:
    mesh = Mesh()
    mesh.images["a"] = ImageConfig("amd64", volumes=("/data",))
    assert mesh.deploy({"a": {"scale": 2}}) == {"a": {}} and "empty in each release" in mesh.last.notices[0]
    mesh.deploy({"a": {"scale": 1}})
    assert "services.a.scale: an app with volumes cannot have more than one replica" in mesh.refusal(
        {"a": {"scale": 2}}
    )


def test_a_folder_is_imported_once_and_readers_share_the_volume() -> None:
    mesh, services = Mesh(), {"a": "./site:/x:ro", "b": "${PWD}/site/:/y"}
    (question,) = mesh.plan(services).questions
    assert (question.folder, question.services) == ("site", ("a", "b"))
    found = mesh.deploy(services, NAMED, {"site": FolderUse.IMPORT})
    assert found["a"]["/x"] == found["b"]["/y"]
    assert mesh.last.apps[0].imports == (Import("site", *found["a"]["/x"].split("/")),)
    for folders in ({}, {"site": FolderUse.IMPORT}):
        assert mesh.deploy(services, NAMED, folders) == found
        assert not mesh.last.questions and not any(app.imports for app in mesh.last.apps)
        assert mesh.last.data_folders == ("site",)
    assert mesh.deploy(services, files={}) == found  # as in a checkout without the folder


def test_the_choice_to_ship_a_folder_is_remembered() -> None:
    mesh = Mesh()
    mesh.deploy({"a": "./site:/x"}, NAMED, {"site": FolderUse.SHIP})
    again = mesh.plan({"a": "./site:/x"})
    assert (again.questions, again.apps[0].paths) == ((), ("site",))
    assert "changes to it are lost" in again.notices[0]


def test_a_folder_that_is_shipped_after_an_import_stays_shipped_and_its_volume_is_named() -> None:
    mesh, services = Mesh(), {"a": "./site:/x"}
    volume = mesh.deploy(services, NAMED, {"site": FolderUse.IMPORT})["a"]["/x"]
    assert mesh.deploy(services, NAMED, {"site": FolderUse.SHIP}) == mesh.deploy(services) == {"a": {}}
    assert f"no service mounts the volume {volume}" in mesh.last.notices[-1]
    assert mesh.deploy(services, NAMED, {"site": FolderUse.IMPORT})["a"]["/x"] == volume


@pytest.mark.parametrize("files", [{}, {"site/": ""}])
def test_a_shipped_folder_that_is_missing_or_empty_is_refused(files: Files) -> None:
    mesh, expected = Mesh(), "site is to be shipped, but is missing or empty"
    assert expected in mesh.refusal({"a": "./site:/x"}, NAMED, {"site": FolderUse.SHIP}, files)
    mesh.deploy({"a": "./site:/x:ro"})
    for mount in ("./site:/x:ro", "./site:/moved"):
        assert expected in mesh.refusal({"a": mount}, NAMED, {}, files)


def test_a_read_only_folder_that_was_empty_at_first_names_the_flag_that_ships_it() -> None:
    mesh, services = Mesh(), {"a": "./site:/x:ro"}
    for files in ({}, {}, FILES):
        assert mesh.deploy(services, files=files)["a"]
        assert "`--ship-folder site`" in mesh.last.notices[0]
    assert mesh.deploy(services, NAMED, {"site": FolderUse.SHIP}) == mesh.deploy(services) == {"a": {}}


def test_an_inactive_service_s_folder_is_data_once_it_is_a_volume() -> None:
    mesh, files = Mesh(), {**FILES, "Dockerfile": "FROM x"}
    services = {"a": {"build": "."}, "b": {"volumes": ["./site:/x"], "profiles": ["p"]}}
    before = mesh.plan(services, files=files)
    assert before.data_folders == () and "an inactive service can write to site" in before.notices[0]
    mesh.deploy(services, NAMED, {"site": FolderUse.IMPORT}, files, profiles=["p"])
    after = mesh.plan(services, files=files)
    assert (after.data_folders, after.notices) == (("site",), ())


def test_a_folder_s_volume_is_the_same_whichever_folder_is_deployed() -> None:
    text = "name: blog\nservices: {a: {image: x, volumes: ['./data:/x', '../up:/y', '../../top:/z']}}"
    from_above = translated(text, {"deploy/compose.yaml": text}, files=["deploy/compose.yaml"])
    assert from_above.apps[0].manifest.volumes == translated(text).apps[0].manifest.volumes


def test_overlapping_folders_and_colliding_names_are_reported() -> None:
    assert "/media/tv is inside /media" in Mesh().refusal({"a": "/media:/x", "b": "/media/tv:/x"})
    assert "do not share files" in Mesh().plan({"a": "./data:/x ./data/logs:/y"}).notices[0]
    assert "would both be called a-b" in Mesh().refusal({"a": "a_b:/x a-b:/y"}, {"a_b": None, "a-b": None})


def test_a_top_level_volume_takes_the_settings_of_a_volume() -> None:
    named = {"one": {"name": "blog_media", "x-freecloud": {"size": "50Gi", "pause": False}}}
    (volume,) = Mesh().plan({"a": "one:/x"}, named).apps[0].manifest.volumes
    assert (volume.name, volume.size_bytes, volume.pause) == ("media", 50 << 30, False)


def test_no_sequence_of_edits_gives_a_mount_another_volume() -> None:
    outcomes = set()
    for seed in range(sized(2, full=500)):
        rng, mesh, services, known = random.Random(seed), Mesh(), dict[str, list[str]](), dict[str, str]()
        for _ in range(12):
            edited = {name: mounts for name, mounts in services.items() if rng.random() < 0.9}
            edited[rng.choice("abcd")] = rng.sample(["one", "two", "three", "./data", "/srv/x", ""], rng.randrange(3))
            edited = dict(rng.sample(sorted(edited.items()), len(edited)))
            paths = {name: {f"/{index}": each for index, each in enumerate(mounts)} for name, mounts in edited.items()}
            keys = {
                name: " ".join(f"{each}:{path}".lstrip(":") for path, each in paths[name].items()) for name in paths
            }
            try:
                found, services = mesh.deploy(keys), edited
            except ComposeError as error:
                assert all(problem.hint for problem in error.problems), seed
                outcomes.add("refused")
                continue
            outcomes.add("deployed")
            for name, path in [(each, path) for each in paths for path in paths[each]]:
                assert known.setdefault(paths[name][path] or name + path, found[name][path]) == found[name][path], seed
            used = {volume for mounts in found.values() for volume in mounts.values()}
            assert all(
                f"mounts the volume {each}" in " ".join(mesh.last.notices) for each in {*known.values()} - used
            ), seed
            for app in [app for app in mesh.apps if rng.random() < 0.1]:
                del mesh.apps[app]
    assert outcomes == {"refused", "deployed"}
