"""How the files that a process app writes reach its volumes, and which volumes it gets for them."""

import errno
import os
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from mesh.errors import UsageError
from scheduler.agent.written_files import write_inventory
from scheduler.manifest.found_volumes import inherit_volumes, with_added
from scheduler.manifest.manifest import FormerVolume, VolumeSpec
from scheduler.manifest.manifest_reader import parse
from scheduler.volumes import first_files, links
from scheduler.volumes.choice import can_take_over, volumes_for
from scheduler.volumes.merged import MergedVolume
from scheduler.volumes.place_checks import follow_file_name
from scheduler.volumes.run_files import VolumeRun, exchange

RELEASE = {"app.py": "code", "static/site.css": "style", "posts.json": "[]"}


def write(root, files):
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / "new").write_text(text)
        (root / "new").rename(root / path)


def texts(root):
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def replica(parent, name, files=RELEASE):
    write(work := parent / name / "work", files)
    write_inventory(work.parent, work)
    return work


def start(work, content):
    volume = MergedVolume(work, ".", content, ())
    volume.collect(with_deletions=False)
    volume.provide(is_running=False)
    return work


def collect(work, content):
    return MergedVolume(work, ".", content, ()).collect(with_deletions=True)


@pytest.fixture(params=["one disk", "two disks"])
def content(tmp_path, request, monkeypatch):
    def refuse(*arguments, **options):
        raise OSError(errno.EXDEV, "the double of another file system")

    if request.param == "two disks":
        monkeypatch.setattr(os, "link", refuse)
    (folder := tmp_path / "volumes/files.1").mkdir(parents=True)
    return folder


def test_only_what_the_app_wrote_reaches_the_next_release(tmp_path, content):
    old = start(replica(tmp_path, "old"), content)
    write(old, {"static/cat.png": "cat", "posts.json": "[1]", "app.py": "patched", "app.log": "", "__pycache__/a": ""})
    assert collect(old, content) and not collect(old, content)
    assert texts(content) == {"static/cat.png": "cat", "posts.json": "[1]"}
    new = start(replica(tmp_path, "new", RELEASE | {"static/site.css": "new style"}), content)
    assert texts(new) == RELEASE | {"static/site.css": "new style", "static/cat.png": "cat", "posts.json": "[1]"}


def test_deletions_and_changes_in_place_follow(tmp_path, content):
    work = start(replica(tmp_path, "a"), content)
    write(work, {"a/b/gone.txt": "x", "kept.txt": "x"})
    collect(work, content)
    shutil.rmtree(work / "a")
    write(work, {"a": "now a file"})
    (work / "kept.txt").write_text("changed")
    collect(work, content)
    assert texts(content) == {"a": "now a file", "kept.txt": "changed"}


def test_a_new_copy_of_the_release_deletes_nothing(tmp_path, content):
    write(work := start(replica(tmp_path, "a"), content), {"kept.txt": "x"})
    collect(work, content)
    shutil.rmtree(work)
    os.utime(replica(tmp_path, "a").with_name("shipped.json"), (1, 1))
    collect(work, content)
    assert texts(content) == {"kept.txt": "x"}


def test_two_runs_lose_nothing_of_each_other(tmp_path, content):
    server, job = start(replica(tmp_path, "server"), content), start(replica(tmp_path, "job"), content)
    write(job, {"report.txt": "job", "both.txt": "job"})
    write(server, {"upload.txt": "server", "both.txt": "server"})
    collect(job, content)
    (volume := MergedVolume(server, ".", content, ())).collect(with_deletions=True)
    volume.provide(is_running=True)
    assert sorted(texts(content).values()) == ["job", "job", "server", "server"]
    assert texts(server).items() >= {"report.txt": "job", "both.txt": "server"}.items()


def test_a_restored_volume_replaces_the_files_of_the_old_one(tmp_path, content):
    write(work := start(replica(tmp_path, "a"), content), {"later.txt": "x", "both.txt": "later"})
    collect(work, content)
    write(restored := content.with_suffix(".2"), {"both.txt": "earlier"})
    assert texts(start(work, restored)) == RELEASE | {"both.txt": "earlier"}
    assert texts(restored) == {"both.txt": "earlier"}


def crashed_database(path):
    """Leave a database whose only row is in its write-ahead log."""
    live = path.with_name("live")
    with closing(sqlite3.connect(live, isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE t (n); INSERT INTO t VALUES (1)")
        for suffix in ("", "-wal"):
            shutil.copy(f"{live}{suffix}", f"{path}{suffix}")
    live.unlink()


def rows(path):
    with closing(sqlite3.connect(path)) as db:
        return db.execute("SELECT n FROM t").fetchall()


def test_the_main_app_keeps_the_name_of_a_database_that_a_process_has_created_too(tmp_path, content):
    with closing(sqlite3.connect((server := replica(tmp_path, "server")) / "app.db")) as db:
        db.execute("CREATE TABLE t (n)")
    crashed_database((worker := replica(tmp_path, "worker")) / "app.db")
    start(server, content)
    (volume := MergedVolume(worker, ".", content, (), is_process=True)).collect(with_deletions=False)
    volume.provide(is_running=False)
    (conflict,) = (path for path in content.glob("app.db.conflict-*") if not path.name.endswith("-wal"))
    assert (rows(server / "app.db"), rows(worker / "app.db"), rows(conflict)) == ([], [], [(1,)])


def test_running_replicas_exchange_files_but_no_database_whose_journal_is_elsewhere(tmp_path, content):
    server, worker = start(replica(tmp_path, "server"), content), start(replica(tmp_path, "worker"), content)
    runs = [
        VolumeRun(app, app, "replica", 1, [content.name], str(work), ["."], [], app, merged=["."])
        for app, work in (("shop-worker", worker), ("", server))
    ]
    write(server, {"upload.txt": "server"})
    write(worker, {"report.txt": "worker"})
    crashed_database(server / "app.db")
    for _ in range(2):
        assert exchange(runs, content.parent, is_mounted=False) == {Path("shop-worker"): [], Path(): ["app.db"]}
    assert texts(worker) == RELEASE | {"upload.txt": "server", "report.txt": "worker"}
    assert (server / "report.txt").read_text() == "worker"
    start(server, content)
    (server / "upload.txt").unlink()
    exchange(runs, content.parent, is_mounted=False)
    assert rows(worker / "app.db") == [(1,)] and not (worker / "upload.txt").exists()


def test_a_database_becomes_a_link_with_its_journal_and_survives_a_rename(tmp_path, content):
    crashed_database((work := replica(tmp_path, "a")) / "app.db")
    assert MergedVolume(work, ".", content, ()).unlinked_databases() == ["app.db"]
    start(work, content)
    assert (work / "app.db").readlink() == content / "app.db" and not (work / "app.db-wal").exists()
    (work / "app.db").rename(work / "old.db")
    collect(work, content)
    assert sorted(path.name for path in content.iterdir()) == ["old.db", "old.db-wal"]
    assert rows(start(replica(tmp_path, "b"), content) / "old.db") == [(1,)]


def test_a_database_whose_link_was_moved_into_another_volume_goes_there(tmp_path, content):
    crashed_database((work := replica(tmp_path, "a")) / "app.db")
    start(work, content)
    (archive := content.with_name("archive.2")).mkdir()
    (work / "app.db").rename(archive / "old.db")
    collect(work, content)
    assert (rows(archive / "old.db"), list(content.iterdir())) == ([(1,)], [])


def test_names_do_not_decide_below_the_top_and_empty_folders_are_kept(tmp_path, content):
    files = dict.fromkeys(["store/000003.log", "uploads/temp/a", "uploads/geo-cache/a", "data/sessions/a.json"], "x")
    work = start(replica(tmp_path, "a", RELEASE | {"todos.conf": "shipped"}), content)
    write(work, files | {"todos.conf": "changed", "logs/a.txt": "", "tmp/b": ""})
    for folder in ("repo/refs/heads", "gone/soon"):
        (work / folder).mkdir(parents=True)
    collect(work, content)
    shutil.rmtree(work / "gone")
    collect(work, content)
    new = start(replica(tmp_path, "b", RELEASE | {"todos.conf": "shipped"}), content)
    assert texts(new) == RELEASE | files | {"todos.conf": "changed"}
    assert (new / "repo/refs/heads").is_dir() and not (new / "gone").exists()


def test_a_job_and_a_replica_that_both_rename_over_a_file_volume_lose_nothing(tmp_path, content):
    spec, server, job = VolumeSpec("files", "s", is_file=True), replica(tmp_path, "server"), replica(tmp_path, "job")

    def save(work, text, *, has_ended):
        write(work, {"s": text})
        links.collect(work, spec, content, has_ended=has_ended)

    save(server, "1", has_ended=False)
    save(job, "22", has_ended=True)
    links.collect(server, spec, content, has_ended=False)
    assert ((server / "s").read_text(), texts(content)) == ("22", {"s": "22"})
    save(job, "333", has_ended=True)
    save(server, "4444", has_ended=True)
    assert sorted(texts(content).values()) == ["333", "4444"]


def test_no_link_of_the_app_or_of_a_volume_is_followed(tmp_path, content):
    write(outside := tmp_path / "outside", {"secret": "kept"})
    (content / "a").symlink_to(outside)
    write(content, {"b/secret": "from the volume"})
    write(work := replica(tmp_path, "a"), {"a/secret": "from the app"})
    (work / "b").symlink_to(outside)
    start(work, content)
    assert texts(outside) == {"secret": "kept"}


def test_a_new_file_volume_takes_the_journal_and_follows_another_name(tmp_path, content):
    crashed_database((work := replica(tmp_path, "a")) / "app.db")
    first_files.create_volume(
        work, spec := VolumeSpec("db", "app.db", is_file=True), new := content.parent / "db.1", None, {}
    )
    first_files.move_in(work, spec, new)
    assert texts(work) == RELEASE
    follow_file_name("var/other.db", new)
    assert rows(new / "other.db") == [(1,)]


def test_a_new_volume_joins_a_former_one_with_the_files_around_it(tmp_path, content):
    write(work := replica(tmp_path, "a"), {"static/cat.png": "cat"})
    write(content, {"dog.png": "dog"})
    former = {FormerVolume("files", "static/up", is_file=False, is_merged=False): content}
    first_files.create_volume(work, VolumeSpec("site", "static"), new := content.parent / "site.1", None, former)
    assert texts(new) == {"site.css": "style", "cat.png": "cat", "up/dog.png": "dog"}
    assert texts(content) == {"dog.png": "dog"}


def test_a_file_that_a_volume_would_hide_is_kept_beside_the_volumes_own(tmp_path, content):
    write(work := replica(tmp_path, "a"), {"data/new.txt": "new", "data/both.txt": "replica"})
    write(content, {"both.txt": "volume"})
    first_files.move_in(work, VolumeSpec("files", "data"), content)
    found = texts(content)
    assert (found.pop("new.txt"), found.pop("both.txt"), list(found.values())) == ("new", "volume", ["replica"])


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (["instance/app.db", "instance/app.db-wal"], {"instance": "path"}),
        (["app.db", "media/a/b.png"], {".": "writes"}),
        (["static/uploads/a.png"], {"static/uploads": "writes"}),
        (["static/2027/a.png", "static/b.png"], {"static": "writes"}),
        (["a\nb/c"], {".": "writes"}),
        ([f"{name}/x" for name in "abcdef"], dict.fromkeys("abcd.", "writes")),
    ],
)
def test_a_folder_with_files_of_the_release_is_never_a_mount(data, expected):
    assert {each.path: each.kind for each in volumes_for(data, {".", "static"}, (), (), ())} == expected


def manifest(lines=""):
    return parse(f"name: a\ncommand: serve\n{lines}")


FOUND = with_added(manifest(), volumes_for(["data/a.db"], {"."}, (), (), ()))


def test_a_found_volume_is_inherited_until_the_owner_gives_it_up():
    assert inherit_volumes(manifest(), FOUND).volumes == FOUND.volumes
    assert inherit_volumes(manifest("volumes: {}"), FOUND).volumes == ()
    with pytest.raises(UsageError, match="cannot keep the data of a in data"):
        inherit_volumes(manifest("replicas: 2"), FOUND)


def test_a_stated_volume_takes_the_place_of_a_found_one_or_lies_inside_it():
    (stated,) = inherit_volumes(manifest("volumes: {mine: data}"), FOUND).volumes
    assert [each.name for each in stated.sources] == [FOUND.volumes[0].name] and can_take_over(stated)
    inside = inherit_volumes(manifest("volumes: {mine: data/db}"), FOUND)
    assert {each.path: each.kind for each in inside.volumes} == {"data": "writes", "data/db": "path"}


def test_a_volume_that_was_renamed_twice_knows_both_former_names():
    second = inherit_volumes(manifest("volumes: {b: data}"), manifest("volumes: {a: data}"))
    (third,) = inherit_volumes(manifest("volumes: {c: data}"), second).volumes
    assert [(each.name, each.successor) for each in third.sources] == [("b", ""), ("a", "b")]


def test_a_found_volume_is_plain_if_all_others_decline_replication():
    found = volumes_for(["data/a.db"], {"."}, (), (), ())
    plain = replace(manifest(), volumes=(VolumeSpec("media", "media", replicate=False),))
    assert [each.replicate for each in with_added(plain, found).volumes] == [False, False]
    assert [each.replicate for each in with_added(manifest(), found).volumes] == [None]
