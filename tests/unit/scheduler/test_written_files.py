"""Which of the files that an app writes in its replica's folder count as data."""

import os
import shutil
import sqlite3
from contextlib import closing

import pytest

from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.start_output import StartOutput
from scheduler.agent.written_files import find_written, read_inventory, write_inventory
from tests.unit.scheduler_runtime.test_mount_points import PLAN

RELEASE = ["app.py", "static/site.css", "static/img/logo.png", "db.json", "uploads/.gitkeep", "package-lock.json"]


def write(root, *paths, text="x"):
    for path in paths:
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)


@pytest.fixture
def work(tmp_path):
    write(tmp_path / "work", *RELEASE, text="shipped")
    write_inventory(tmp_path, tmp_path / "work")
    return tmp_path / "work"


def look(work, excluded=()):
    return find_written(work, read_inventory(work.parent), excluded)


@pytest.mark.parametrize(
    "paths",
    [
        [],
        ["blog/__pycache__/views.cpython-311.pyc", "debug.log", "logs/django.txt", "app.log.1", "gunicorn.pid"],
        ["staticfiles/admin/img/yes.svg", ".gunicorn/ctl", "django_cache/a.djcache", "celerybeat-schedule.db"],
        [".next/cache/images/a.webp", ".next/server/app/index.html", ".config/nextjs-nodejs/config.json"],
        [".npm/_logs/debug-0.log", "node_modules/.cache/x", ".npm/_update-notifier-last-checked", "package-lock.json"],
        ["flask_session/2029240f", "static/.webassets-cache/a", "tmp/upload-1", ".cache/pip/a", "http_cache.sqlite"],
        [".bash_history", ".python_history", "nohup.out"],
    ],
)
def test_caches_logs_and_temporary_files_are_no_changes(work, paths):
    write(work, *paths)
    assert look(work).changes == ()


async def test_the_output_of_a_start_counts_as_the_releases_and_later_changes_do_not(work):
    write(work, "static/site.css", "notes.txt", text="of an earlier run")
    output = StartOutput(PLAN, ReplicaFolder(work.parent))
    await output.begin()
    write(work, "db.json", "static/site.css", "static/admin/base.css", "static/admin/LICENSE", "key.txt")
    output.end()
    await output.record()
    assert look(work).changes == ("key.txt", "notes.txt", "static/site.css")
    write(work, "db.json", text="a row")
    assert look(work).data == ("db.json", "key.txt", "notes.txt")


def test_assets_that_appear_later_are_no_data_but_are_set_aside(work):
    write(work, "dist/index.html", "dist/main.js")
    assert (look(work).changes, look(work).data) == (("dist/index.html", "dist/main.js"), ())


@pytest.mark.parametrize(
    "path",
    [
        *("uploads/a.png", "uploads/a.js", "static/img/cat.png", "notes.txt", "db.json", "tmp/app.db"),
        *(".local/share/a/b", "uploads/crash.log", "user_uploads/7/package.json", "staticFiles/photos/a.png"),
    ],
)
def test_uploads_and_records_are_data(work, path):
    write(work, path)
    assert look(work).data == (path,)


def test_documents_in_a_folder_for_logs_or_sessions_are_set_aside_and_cost_no_rolling_update(work):
    write(work, "logs/2027-01-05.md", "logs/app.log", "sessions/chat.json", "tmp/page.pdf", "tmp/uploads/a.png")
    assert (look(work).changes, look(work).data) == (("logs/2027-01-05.md", "sessions/chat.json"), ())


def test_rewritten_code_is_a_change_but_no_data(work):
    write(work, "app.py", "static/site.css", "lib/compiled.js")
    assert (look(work).changes, look(work).data) == (("app.py", "lib/compiled.js", "static/site.css"), ())


def test_a_later_upload_beside_generated_assets_is_data(work):
    write(work, "static/admin/base.css", "static/photos/a.png")
    os.utime(work / "static/admin/base.css", (0, 0))
    assert look(work).data == ("static/photos/a.png",)


def write_at(root, seconds, *paths, text="x"):
    write(root, *paths, text=text)
    for path in paths:
        os.utime(root / path, (seconds, seconds))


@pytest.mark.parametrize("folder", ["files", "users", "img/avatars", "data", "media"])
def test_collected_files_of_the_release_are_no_uploads_in_a_folder_of_any_name(tmp_path, folder):
    work = tmp_path / "work"
    write(work, f"blog/static/{folder}/site.css", f"blog/static/{folder}/cv.pdf")
    write_inventory(tmp_path, work)
    write_at(work, 100, f"static_root/{folder}/site.css", f"static_root/{folder}/cv.pdf")
    write_at(work, 101, f"static_root/{folder}/site.0ebcd2e1d497.css.gz", text="compressed")
    write_at(work, 102, f"static_root/{folder}/cv.764efa883dda.pdf", "static_root/staticfiles.json")
    assert look(work).data == ()

    write_at(work, 103, f"static_root/{folder}/new.pdf", f"static_root/{folder}/cv.pdf", text="uploaded")
    assert look(work).data == (f"static_root/{folder}/cv.pdf", f"static_root/{folder}/new.pdf")


def test_files_that_the_build_has_collected_are_no_data_when_the_start_collects_them_again(tmp_path):
    work = tmp_path / "work"
    collected = ["static_root/staticfiles.json", "static_root/admin/base.css", "static_root/admin/yes.png"]
    write_at(work, 100, *collected)
    write_inventory(tmp_path, work)
    write_at(work, 200, "static_root/staticfiles.json")
    assert look(work).data == ()
    write_at(work, 300, *collected)
    assert look(work).data == ()
    write_at(work, 400, "static_root/admin/yes.png")
    assert look(work).data == ("static_root/admin/yes.png",)


def test_collected_files_of_a_package_are_no_uploads(work):
    write_at(work, 100, "static/admin/base.css")
    write_at(work, 101, "static/editor/uploadimage/plugin.js", "static/editor/uploadimage/icon.png")
    write_at(work, 102, "static/editor/editor.js")
    assert look(work).data == ()


def test_an_upload_stays_data_when_the_assets_beside_it_are_generated_again(work):
    write_at(work, 100, "static/admin/base.css")
    write_at(work, 200, "static/photos/a.png", "static/uploads/b.png")
    write_at(work, 300, "static/gen/packed.css")
    assert look(work).data == ("static/photos/a.png", "static/uploads/b.png")


def test_a_database_beside_generated_assets_is_data(work):
    write(work, "dist/main.js", "dist/app.db", "dist/app.db-wal")
    assert look(work).data == ("dist/app.db", "dist/app.db-wal")


def test_a_shipped_database_is_data_under_any_name_once_it_changes(tmp_path):
    work = tmp_path / "work"
    work.mkdir()
    with closing(sqlite3.connect(work / "shop.store", isolation_level=None)) as db:
        db.execute("CREATE TABLE a (b)")
        write_inventory(tmp_path, work)
        assert look(work).data == ()
        db.execute("CREATE TABLE c (d)")
    assert look(work).data == ("shop.store",)


def test_volumes_and_links_to_other_folders_are_not_entered(work, tmp_path):
    write(tmp_path, "elsewhere/secret")
    (work / "outside").symlink_to(tmp_path / "elsewhere")
    write(work, "uploads/a.png", "notes.txt")
    assert look(work, {"uploads", "notes.txt"}).data == ()


def test_a_folder_without_an_inventory_is_compared_with_its_release(work, tmp_path):
    shutil.copytree(work, tmp_path / "original", copy_function=shutil.copy)
    write(work, "db.json", "uploads/a.png", text="changed")
    write_inventory(tmp_path, work, tmp_path / "original")
    assert look(work).data == ("db.json", "uploads/a.png")
