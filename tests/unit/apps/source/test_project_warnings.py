"""The warnings about data in local files, and about the project's files that an app.yaml does not use."""

from __future__ import annotations

import json

import pytest

from daemon.apps.source.detection import detect_folder, manifest_advice
from tests.unit.apps.source.test_pack import own_configuration, write
from tests.unit.daemon.test_detection import package, pyproject

__all__ = ["own_configuration"]

FALLBACK = "url = os.environ.get('DATABASE_URL', 'sqlite:///app.db')"


def advice(folder, lines, secrets=()):
    return "\n".join(manifest_advice(f"name: shop\n{lines}", folder / "app.yaml", folder, secrets, {}))


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"app.py": "db = sqlite3.connect('visits.db')"}, "app.py uses SQLite"),
        ({"shop/config.py": FALLBACK}, "shop/config.py uses SQLite"),
        ({"store.py": "shelve.open('x')"}, "store.py uses shelve"),
        ({"app.py": "json.load(f)\njson.dump(notes, f)"}, "app.py uses JSON"),
        ({"app.py": "request.files['a'].save(path)"}, "app.py saves uploads"),
        ({"app.py": "sqlite3.connect(':memory:')\n# sqlite3.connect('a')", "tests/db.py": FALLBACK}, ""),
        ({"app.py": "sqlite3.connect('file:words.db?mode=ro', uri=True)"}, ""),
        ({"app.py": "import boto3\nUPLOAD_FOLDER = '/tmp'"}, ""),
        (package("better-sqlite3"), "package.json uses SQLite"),
        ({**package("x"), "prisma/schema.prisma": 'provider = "sqlite"'}, "schema.prisma uses SQLite"),
        ({**package("multer"), "routes/photos.js": "multer({ dest: 'uploads/' })"}, "photos.js saves uploads"),
        ({**package("multer", devDependencies={"sqlite3": "5"}), "app.js": "multer.memoryStorage()"}, ""),
    ],
)
def test_data_in_local_files_gets_a_warning_with_or_without_a_manifest(files, expected, tmp_path):
    command = "node app.js" if "package.json" in files else "python app.py"
    write(tmp_path, {**files, "Procfile": f"web: {command}"})
    for said in ("\n".join(detect_folder(tmp_path)["warnings"]), advice(tmp_path, f"command: {command}")):
        assert (expected in said, "lost with the replica" in said) == (True, bool(expected))


def test_an_app_that_uses_its_database_and_bucket_gets_no_warning(tmp_path):
    write(tmp_path, {"Procfile": "web: python app.py", "requirements.txt": "psycopg", "app.py": FALLBACK})
    assert detect_folder(tmp_path)["warnings"] == detect_folder(tmp_path, database=False)["warnings"] == []
    assert advice(tmp_path, "command: python app.py", ["DATABASE_URL"]) == ""
    write(tmp_path, {"app.py": f"{FALLBACK}\nUPLOAD_DIR = 'x'"})
    assert advice(tmp_path, "command: python app.py\ndatabase: true\nbucket: files") == ""


def test_a_manifest_is_told_the_lines_that_it_lacks_until_it_has_them(tmp_path):
    settings = {"env": {"MODE": "live", "KEY": {"generator": "secret"}}, "addons": ["heroku-postgresql"]}
    write(tmp_path, {**pyproject("flask"), "uv.lock": "#" * 300_000, "Procfile": "web: python app.py"})
    write(tmp_path, {"app.json": json.dumps(settings)})
    (tmp_path / ".python-version").write_text("3.13\r\n", "utf-16")
    lines = ["versions: {python: 3.13}", "install: uv.lock", "env: {MODE: live}", "generated_secrets: [KEY]"]
    lines.append("database: true")
    said = advice(tmp_path, "command: python app.py\ninstall: pyproject.toml")
    assert [line for line in lines if f"`{line}`" not in said] == []
    assert advice(tmp_path, "\n".join(["command: python app.py", *lines])) == ""
    assert advice(tmp_path, detect_folder(tmp_path)["manifest"]) == ""


def test_a_mistake_in_another_file_does_not_stop_a_manifest(tmp_path):
    write(tmp_path, {"render.yaml": "a: ["})
    assert "render.yaml:1: invalid YAML" in advice(tmp_path, "command: ./run")
