"""Which files of a container's layer are data, and how those beside the image's files are kept."""

import errno
import json
import os
from pathlib import Path

import pytest

from scheduler.agent import container_starts
from scheduler.agent.file_kinds import SQLITE_HEADER
from scheduler.manifest.image_volumes import volume_name, with_carried, with_inherited
from scheduler.manifest.manifest import VolumeSpec
from scheduler.manifest.manifest_reader import parse
from scheduler.volumes import linked_files
from scheduler.volumes.layer_data import Layer, find

SHIPPED = ("app/app.py", "app/db.json", "app/seed.db", "app/uploads/.gitkeep", "app/static/a.css", "app/media/a.png")
DURING_START, AFTER_START = 15, 25
DATABASE = SQLITE_HEADER.decode().ljust(512)


def write(root, path, text="written", at_s=AFTER_START):
    (root / path).parent.mkdir(parents=True, exist_ok=True)
    (root / path).write_text(text)
    os.utime(root / path, (at_s, at_s))


@pytest.fixture
def layer(tmp_path):
    for path in SHIPPED:
        write(tmp_path / "image", path, "shipped")
    write(tmp_path / "work", container_starts.RECORD, json.dumps([[10 * 10**9, 20 * 10**9]]))
    (tmp_path / "volume").mkdir()
    return Layer(str(tmp_path / "work"), [str(tmp_path / "image")], "app", ["mounted"])


@pytest.mark.parametrize(
    ("path", "folder"),
    [
        ("app/app.db", ""),
        ("app/notes.json", ""),
        ("app/db.json", ""),
        ("app/seed.db", ""),
        ("app/media/2027/new.png", ""),
        ("app/static/new.png", ""),
        ("app/static/clip.mp4", ""),
        ("root/app.sqlite", ""),
        ("app/uploads/2027/x.zip", "app/uploads"),
        ("app/instance/app.db", "app/instance"),
        ("app/public/uploads/x.png", "app/public/uploads"),
        ("data/store/000003.ldb", "data"),
        ("var/lib/board/board.db", "var/lib/board"),
        ("home/user/.board/board.db", "home/user/.board"),
    ],
)
def test_data_gets_its_folder_as_a_volume_only_where_no_image_has_files(layer, path, folder):
    write(layer.upper, path)
    assert find(layer) == (({folder: [path]}, []) if folder else ({}, [path]))


@pytest.mark.parametrize(
    "path",
    [
        "etc/nginx/conf.d/default.conf",
        "etc/aliases.db",
        "var/cache/nginx/proxy_temp/1",
        "run/nginx.pid",
        "tmp/uploads/part",
        "usr/local/lib/python3.12/site-packages/data/table.json",
        "app/.next/server/app/page.json",
        "app/__pycache__/app.cpython-312.pyc",
        "app/staticfiles/admin/img/icon.png",
        "app/storage/framework/views/1f.php",
        "app/flask_session/1f",
        "app/app.log",
        "app/bundle.js",
        "app/app.py",
        "app/metrics/counter_12.db",
        "home/user/.config/tool/state.json",
        "data/caddy/last_clean.json",
        "mounted/app.db",
    ],
)
def test_the_files_of_a_stateless_container_are_no_data(layer, path):
    write(layer.upper, path)
    assert find(layer) == ({}, [])


def test_of_what_a_start_has_written_only_databases_are_data(layer):
    for path in ("app/config.json", "app/public/media/logo.png", "app/app.db"):
        write(layer.upper, path, at_s=DURING_START)
    write(layer.upper, "app/store", DATABASE, at_s=DURING_START)
    assert find(layer) == ({}, ["app/app.db", "app/store"])


def test_a_shipped_database_that_was_only_opened_is_no_data_until_its_log_has_rows(layer):
    write(layer.upper, "app/seed.db", "shipped")
    write(layer.upper, "app/seed.db-wal", "")
    assert find(layer) == ({}, [])
    write(layer.upper, "app/seed.db-wal", "row")
    assert find(layer) == ({}, ["app/seed.db"])


def test_uploads_count_at_any_time_if_the_starts_were_not_recorded(layer):
    Path(layer.work, container_starts.RECORD).unlink()
    write(Path(layer.work), "overlay", at_s=AFTER_START - 1)
    write(layer.upper, "app/config.json")
    write(layer.upper, "app/uploads/x.png")
    assert find(layer) == ({"app/uploads": ["app/uploads/x.png"]}, [])


def test_data_in_many_folders_is_all_linked(layer):
    paths = [f"app/tenant-{name}/app.db" for name in "abcde"]
    for path in paths:
        write(layer.upper, path)
    assert find(layer) == ({}, paths)


def test_the_record_of_starts_is_bounded_and_keeps_the_first(tmp_path):
    container_starts.begin(tmp_path)
    container_starts.end(tmp_path, 7)
    for _ in range(container_starts.STARTS_MAX + 5):
        container_starts.begin(tmp_path)
    periods = container_starts.load(tmp_path).periods
    assert (len(periods), periods[0][1], periods[-1][1]) == (container_starts.STARTS_MAX, 7, 0)


def do(task, layer, **others):
    """Run a task, and return the volume's files."""
    volume = Path(layer.work).with_name("volume")
    linked_files.main(task, str(volume), layer.work, json.dumps(layer), str(os.geteuid()), json.dumps(others))
    return {str(path.relative_to(volume)): path.read_text() for path in volume.rglob("*") if path.is_file()}


@pytest.mark.parametrize("is_same_disk", [True, False])
def test_a_database_moves_with_its_journal_and_the_next_layer_links_it(layer, tmp_path, monkeypatch, is_same_disk):
    def refuse(*arguments, **options):
        raise OSError(errno.EXDEV, "another file system")

    if not is_same_disk:
        monkeypatch.setattr(os, "link", refuse)
    write(layer.upper, "app/app.db")
    write(layer.upper, "app/app.db-wal", "journal")
    expected = {"app/app.db": "written", "app/app.db-wal": "journal"}
    assert (do("fill", layer), (layer.upper / "app/app.db").is_symlink()) == (expected, False)
    (tmp_path / "next").mkdir()
    for each in (layer, layer._replace(work=str(tmp_path / "next"))):
        assert do("replica", each) == expected
        assert [str(path.readlink()) for path in (each.upper / "app").iterdir()] == ["/freecloud-files/app/app.db"]


def test_a_snapshots_copy_loses_the_journal_and_the_file_that_the_app_has_deleted(layer):
    do("replica", layer)
    for path in ("app/app.db", "app/app.db-wal", "app/note.txt"):
        write(layer.upper, path)
    assert len(do("running", layer)) == 3
    (layer.upper / "app/app.db-wal").unlink()
    (layer.upper / "app/note.txt").unlink()
    assert do("ended", layer) == {"app/app.db": "written"}


def test_a_link_that_the_app_renames_keeps_its_content(layer):
    write(layer.upper, "app/db.json", "first")
    do("replica", layer)
    (layer.upper / "app/db.json").rename(layer.upper / "app/db.bak")
    write(layer.upper, "app/db.json", "second", at_s=DURING_START)
    assert do("ended", layer) == {"app/db.bak": "first", "app/db.json": "second"}


def test_a_restore_is_not_undone_by_what_the_run_before_it_has_deleted(layer, tmp_path):
    write(layer.upper, "app/app.db")
    do("replica", layer)
    (layer.upper / "app/app.db").unlink()
    assert do("ended", layer) == {}
    write(tmp_path / "volume", "app/app.db", "restored")
    assert do("replica", layer) == {"app/app.db": "restored"}


def test_a_later_volume_takes_the_linked_files_at_its_path_unless_it_has_its_own(layer, tmp_path):
    for path in ("app/db.json", "app/deep/app.db", "app/deep/app.db-wal", "app/own.txt", "app/linked.txt"):
        write(tmp_path / "volume", path)
    write(other := tmp_path / "other", "db.json", "shipped")
    write(other, "own.txt", "its own")
    (other / "linked.txt").symlink_to("/freecloud-files/app/linked.txt")
    assert do("replica", layer._replace(mounted=["app"]), app=str(other)) == {"app/own.txt": "written"}
    moved = {str(path.relative_to(other)) for path in other.rglob("*.*") if path.read_text() == "written"}
    assert moved == {"db.json", "deep/app.db", "deep/app.db-wal", "linked.txt"}


def test_an_image_whose_folder_has_become_a_link_does_not_start_without_the_data(layer, tmp_path):
    write(tmp_path / "volume", "srv/app.db")
    (tmp_path / "image/srv").symlink_to("app")
    with pytest.raises(SystemExit, match="/srv is no longer a folder"):
        do("replica", layer)


def test_a_compose_service_inherits_only_the_volumes_that_a_node_has_chosen():
    service = parse("name: shop-web\nimage: web\nproject: shop")
    found = VolumeSpec(volume_name("/uploads"), "/uploads")
    before = with_carried(service, [found, VolumeSpec("data", "/data")])
    assert with_inherited(service, before).volume_names == {found.name}
