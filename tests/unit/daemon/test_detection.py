"""Detection chooses a manifest that the real parser accepts, or says what is wrong and where."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from daemon.apps.detection.detect import detect, name_from
from daemon.apps.detection.manifest_text import yaml_of
from daemon.documents.detection import Detection
from mesh.errors import UsageError
from scheduler.manifest.manifest import MIB, AppKind, Manifest
from scheduler.manifest.manifest_reader import parse

FLASK = "from flask import Flask\napp = Flask(__name__)\n"
FASTAPI = "import fastapi\napp: fastapi.FastAPI = fastapi.FastAPI(\n    title='x')\n"
FACTORY = "def create_app(config=None):\n    app = Flask(__name__)\n    return app\n"
MANAGE = "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'site_.settings')\n"
DJANGO = {"manage.py": MANAGE, "site_/wsgi.py": "", "site_/asgi.py": "", "other/wsgi.py": ""}


def pyproject(*requirements: str) -> dict[str, str]:
    return {"pyproject.toml": f"[project]\nname = 'x'\ndependencies = {json.dumps(requirements)}\n"}


def package(*names: str, **fields: Any) -> dict[str, str]:
    return {"package.json": json.dumps({"dependencies": dict.fromkeys(names, "*"), **fields})}


def detected(files: dict[str, str], **options: Any) -> Detection:
    """Answer each request for files, as a client does."""
    texts: dict[str, str] = {}
    while (found := detect("My Shop", files, texts, **options))["wanted"]:
        assert found["manifest"] is None
        assert not texts.keys() & found["wanted"]
        texts |= {path: files[path] for path in found["wanted"]}
    return found


def manifest(files: dict[str, str], **options: Any) -> Manifest:
    return parse(detected(files, **options)["manifest"] or "")


@pytest.mark.parametrize(
    ("files", "start", "path"),
    [
        ({"app.py": FLASK}, "gunicorn app:app ", ""),
        ({"hello.py": FLASK.replace("app =", "site ="), "test_app.py": FLASK}, "gunicorn hello:site ", ""),
        ({"flaskr/__init__.py": FACTORY}, "gunicorn 'flaskr:create_app()' ", ""),
        ({"shop/__init__.py": FACTORY, "wsgi.py": "application = create_app()"}, "gunicorn wsgi:application ", ""),
        ({"main.py": FASTAPI}, "uvicorn main:app ", ""),
        ({"app/main.py": FASTAPI, "app/__init__.py": "", "main.py": "print()"}, "uvicorn app.main:app ", ""),
        ({"app/main.py": "from .db import x\n" + FASTAPI}, "uvicorn app.main:app ", ""),
        ({"app/app.py": FASTAPI}, "uvicorn app:app ", "app"),
        ({"src/shop/main.py": FASTAPI, "src/shop/__init__.py": ""}, "uvicorn shop.main:app ", "src"),
        ({"src/a/api/app.py": FASTAPI, "src/a/__init__.py": ""}, "uvicorn a.api.app:app ", "src"),
        ({"main.py": FACTORY.replace("Flask", "FastAPI")}, "uvicorn main:create_app --factory ", ""),
        ({"serve.py": "port = os.environ['PORT']"}, "python serve.py", ""),
    ],
)
def test_the_module_that_creates_a_python_app_is_found(files: dict[str, str], start: str, path: str) -> None:
    found = manifest({"requirements.txt": "Gunicorn==23.0\nuvicorn[standard] >= 0.30 # server\n", **files})
    assert found.command.startswith(start)
    assert (found.name, found.install, found.build) == ("my-shop", "requirements.txt", "")
    assert dict(found.env).get("PYTHONPATH", "") == path
    assert found.resources.memory_bytes == 256 * MIB


@pytest.mark.parametrize(
    "files",
    [
        pyproject("fastapi", "uvicorn"),
        pyproject("FastAPI[Standard]>=0.115"),
        {"pyproject.toml": "[tool.poetry.dependencies]\nfastapi = {version = '*', extras = ['standard']}"},
        {"requirements.txt": "# see pyproject.toml\n", **pyproject("fastapi[all]")},
    ],
)
def test_pyproject_toml_is_installed(files: dict[str, str]) -> None:
    found = manifest({**files, "main.py": FASTAPI})
    assert (found.install, found.build) == ("pyproject.toml", "")


def test_included_requirements_and_the_fastapi_entrypoint_are_read() -> None:
    files = {"requirements.txt": "-r deps/prod.txt", "deps/prod.txt": "-r base.txt\n-r ../requirements.txt"}
    assert manifest({**files, "deps/base.txt": "gunicorn", "app.py": FLASK}).build == ""
    toml = pyproject("fastapi[standard]")["pyproject.toml"] + "[tool.fastapi]\nentrypoint = 'web:api'"
    assert manifest({"pyproject.toml": toml, "web.py": "", "main.py": FASTAPI}).command.startswith("uvicorn web:api ")


@pytest.mark.parametrize(
    ("files", "server"),
    [
        ({"requirements.txt": "flask", "app.py": FLASK}, "gunicorn"),
        ({"requirements.txt": "flask", "Procfile": "web: gunicorn app:app"}, "gunicorn"),
        ({**pyproject("fastapi"), "main.py": FASTAPI}, "uvicorn"),
    ],
)
def test_a_server_that_is_not_listed_is_installed_by_the_build(files: dict[str, str], server: str) -> None:
    found = manifest(files)
    assert found.build.endswith(f"pip install {server}")
    assert found.command.startswith(server)


@pytest.mark.parametrize(
    ("requirements", "build"),
    [
        ("gunicorn==19.9.0", "pip install 'setuptools<82'"),
        ("Gunicorn[gevent] ~= 20.1", "pip install 'setuptools<82'"),
        ("gunicorn==20.1.0\nsetuptools==69.0.3", ""),
        ("gunicorn>=20.1", ""),
        ("gunicorn==21.2.0", ""),
    ],
)
def test_an_old_gunicorn_gets_the_setuptools_that_it_imports(requirements: str, build: str) -> None:
    assert manifest({"requirements.txt": requirements, "Procfile": "web: gunicorn app:app"}).build == build


CREATE = "def init_db():\n    run('CREATE TABLE IF NOT EXISTS a (b)')\n"
FROM_FILE = "def init_db():\n    run(open('schema.sql').read())\n"


def with_main_block(module: str, block: str) -> dict[str, str]:
    text = f"app = Flask(__name__)\ndb = SQLAlchemy(app)\n{module}if __name__ == '__main__':\n{block}    app.run()\n"
    return {"requirements.txt": "flask", "app.py": text}


@pytest.mark.parametrize(
    ("files", "call"),
    [
        (with_main_block("", "    with app.app_context():\r\n        db.create_all()  # once\r\n"), "db.create_all()"),
        (with_main_block("", "    if is_new:\n        db.metadata.create_all(bind=db.engine)\n"), "(bind=db.engine)"),
        (with_main_block(CREATE + "def forget():\n    run('DROP TABLE a')\n", "    init_db()\n"), "init_db()"),
        ({**with_main_block("import store\n", "    store.init_db()\n"), "store.py": CREATE}, "store.init_db()"),
        (
            {
                **with_main_block("from store import (\n    add,\n    init_db,\n)\n", "    init_db()\n"),
                "store.py": CREATE,
            },
            "init_db()",
        ),
        ({**with_main_block(FROM_FILE, "    init_db()\n"), "schema.sql": "create table if not exists a"}, "init_db()"),
        (with_main_block("", "    db.drop_all()\n    db.create_all()\n"), "push(); db.create_all()"),
    ],
)
def test_the_tables_of_a_main_block_are_created_before_the_server_starts(files: dict[str, str], call: str) -> None:
    creation, server = manifest(files).command.split(" && exec ")
    assert f"{call}; os._exit(0)" in creation
    assert server.startswith("gunicorn app:app ")


@pytest.mark.parametrize(
    "files",
    [
        with_main_block(CREATE + "    run('DROP TABLE a')\n", "    init_db()\n"),
        with_main_block(CREATE + "    os.remove('a.db')\n", "    init_db()\n"),
        with_main_block(CREATE, "    if is_new:\n        init_db()\n"),
        with_main_block("NAME = 'a.base'\n", "    from models import base\n    base.create_all()\n"),
        {**with_main_block(FROM_FILE, "    init_db()\n"), "schema.sql": "DROP TABLE a; CREATE TABLE IF NOT EXISTS a"},
        {**with_main_block("", "    db.create_all()\n"), "requirements.txt": "flask\nflask-migrate"},
    ],
)
def test_a_main_block_that_may_harm_the_data_is_not_run(files: dict[str, str]) -> None:
    assert manifest(files).command.startswith("gunicorn app:app ")


def test_the_command_for_a_main_block_creates_the_tables_and_ends(tmp_path: Path) -> None:
    module = (
        "import sqlite3, threading\nfrom unittest.mock import Mock\n"
        "Flask = lambda name: Mock()\napp = Flask(__name__)\n"
        "threading.Thread(target=threading.Event().wait).start()\n"
        "def init_db():\n    sqlite3.connect('a.db').execute('CREATE TABLE IF NOT EXISTS notes (text)')\n"
        "if __name__ == '__main__':\n    init_db()\n    app.run()\n"
    )
    (tmp_path / "app.py").write_text(module)
    creation = manifest({"requirements.txt": "flask", "app.py": module}).command.partition(" && ")[0]
    subprocess.run([sys.executable, *shlex.split(creation)[1:]], cwd=tmp_path, check=True, timeout=60)
    assert b"notes" in (tmp_path / "a.db").read_bytes()


def test_a_new_django_project_migrates_its_sqlite_file_at_start() -> None:
    files = {**DJANGO, "requirements.txt": "Django", "site_/settings.py": "ENGINE = 'django.db.backends.sqlite3'"}
    found = manifest(files)
    assert found.command.startswith("python manage.py migrate --noinput && exec python manage.py runserver")
    assert (found.release_command, found.has_database) == ("", False)


def test_django_with_a_database_url_gets_a_database_and_a_release_command() -> None:
    settings = "DATABASES = {'default': dj_database_url.config()}\nSTATIC_ROOT = 'static'"
    files = {**DJANGO, "requirements.txt": "django\ngunicorn\npsycopg[binary]", "site_/settings/base.py": settings}
    found = manifest(files)
    assert found.command.startswith("gunicorn site_.wsgi:application ")
    assert (found.release_command, found.has_database) == ("python manage.py migrate --noinput", True)
    assert found.build == "python manage.py collectstatic --noinput"
    assert not manifest(files, database=False).has_database
    files["Procfile"] = "web: gunicorn site_.wsgi\nrelease: ./migrate\nworker: celery worker"
    worker = manifest(files, process="worker")
    assert (worker.name, worker.database_app, worker.release_command) == ("my-shop-worker", "my-shop", "")
    assert (worker.kind, worker.command) == (AppKind.WORKER, "celery worker")


@pytest.mark.parametrize(
    ("value", "is_read"),
    [
        ("os.environ['KEY']", True),
        ("os.getenv('KEY', '')", True),
        ("env.str('KEY', 'dev')", True),
        ("os.environ.get(\n    'KEY',\n    default=token())", True),
        ("config('KEY', default='dev')", True),
        ("'x'", False),
    ],
)
def test_a_secret_key_from_the_environment_is_generated(value: str, is_read: bool) -> None:
    files = {**DJANGO, "requirements.txt": "django\ngunicorn", "site_/settings.py": f"SECRET_KEY = {value}"}
    assert (manifest(files).generated_secrets, detected(files)["warnings"]) == (("KEY",) * is_read, [])


@pytest.mark.parametrize(
    ("files", "command", "build"),
    [
        (package("express", scripts={"start": "node ./bin/www"}), "npm start", ""),
        ({**package("express", main="./lib/web"), "lib/web.js": "", "app.js": ""}, "node lib/web.js", ""),
        ({**package("express", main="index.js"), "server.js": ""}, "node server.js", ""),
        ({**package("express"), "app.js": "app.listen(port)", "public/index.html": ""}, "node app.js", ""),
        (package("next", scripts={"build": "next build", "start": "next start"}), "npm start", "npm run build"),
        (package("@nestjs/core", scripts={"start": "x", "start:prod": "y"}), "npm run start:prod", ""),
        (
            {**package("vite", "express", scripts={"build": "vite build", "start": "node s.js"}), "index.html": ""},
            "npm start",
            "npm run build",
        ),
        (
            {**package("express"), "requirements.txt": "yt-dlp", "Procfile": "web: node web.js"},
            "node web.js",
            "pip install -r requirements.txt",
        ),
    ],
)
def test_a_node_server_is_found(files: dict[str, str], command: str, build: str) -> None:
    found = manifest(files)
    assert (found.install, found.command, found.build) == ("package.json", command, build)
    assert found.resources.memory_bytes >= 512 * MIB


def test_a_fixed_port_is_followed_without_a_warning() -> None:
    files = package("express", scripts={"start": "node app.js"})
    fixed = {**files, "app.js": "const port = 3000"}
    assert manifest(fixed).listening.is_followed
    assert not detected(fixed)["warnings"]


ANGULAR = {"projects": {"shop": {"architect": {"build": {"builder": "@angular/build:application"}}}}}


@pytest.mark.parametrize(
    ("tool", "start", "files", "root"),
    [
        ("vite", "", {"index.html": "", "src/index.js": ""}, "dist"),
        ("vite", "vite --open", {"index.html": "", "vite.config.ts": "// outDir: 'a'\noutDir: './out/'"}, "out"),
        ("vite", "", {"src/index.html": "", "vite.config.js": "  root: 'src',\n outDir: '../www'"}, "www"),
        ("react-scripts", "react-scripts start", {"public/index.html": "", "src/index.js": ""}, "build"),
        ("@angular/cli", "ng serve", {"angular.json": json.dumps(ANGULAR)}, "dist/shop/browser"),
    ],
)
def test_a_single_page_app_is_built_and_served(tool: str, start: str, files: dict[str, str], root: str) -> None:
    found = manifest({**package(devDependencies={tool: "*"}, scripts={"build": "x", "start": start}), **files})
    assert (found.runtime, found.install, found.build) == ("static", "package.json", "npm run build")
    assert (found.root, found.spa) == (root, True)


@pytest.mark.parametrize("others", [{}, {**package("prettier"), "app.js": "document.title = 'x'"}])
def test_a_plain_site_is_served_as_it_is(others: dict[str, str]) -> None:
    found = manifest({"index.html": "", **others})
    assert (found.runtime, found.root, found.spa, found.install) == ("static", ".", False, "")


def test_a_procfile_gives_the_command_and_the_release_command() -> None:
    text = '\ufeff# processes\r\n\r\nrelease:./migrate\r\n Web : run --at "a: b" \\\r\n  $PORT #1\r\nclock: tick\r\n'
    found = manifest({"Procfile": text})
    assert (found.command, found.release_command, found.kind) == (
        'run --at "a: b"   $PORT #1',
        "./migrate",
        AppKind.WEB,
    )
    assert "leaves out clock of Procfile" in detected({"Procfile": text})["warnings"][0]
    assert manifest({"Procfile": "worker: python bot.py"}).kind is AppKind.WORKER
    found = manifest({"Procfile": "release: ./migrate", "requirements.txt": "gunicorn", "app.py": FLASK})
    assert (found.command.split()[0], found.release_command) == ("gunicorn", "./migrate")


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"Procfile": "# a\ngunicorn app:app"}, "Procfile:2: expected TYPE: COMMAND"),
        ({"Procfile": "web: a\n\nweb: b"}, "Procfile:3: process type web is already defined on line 1"),
        ({"Procfile": "web:\n  gunicorn app:app"}, "Procfile:1: process type web has no command"),
        ({"Procfile": "w.b: a"}, "Procfile:1: invalid process type"),
        ({"Procfile": "web: a\x1b[2Jb"}, "Procfile:1: the command contains the invisible character U+001B"),
        ({"Procfile": "web: " + "a" * 9000}, "Procfile:1: the command is longer than 8192 bytes"),
        ({"Procfile": "\n"}, "Procfile:1: the file defines no process"),
        ({"Procfile": "#" * 300_000}, "Procfile is larger than 256 KiB"),
        ({"package.json": '{\n"name": x}'}, "package.json:2: invalid JSON"),
        ({"package.json": "[]"}, "package.json:1: expected a JSON object"),
        ({"package.json": "[" * 100_000}, "package.json:1: invalid JSON"),
        ({"pyproject.toml": "[project]\nname = x\n"}, "pyproject.toml:2: invalid TOML"),
        ({"notes.txt": ""}, "found no app to deploy"),
        ({"requirements.txt": "requests", "bot.py": "", "index.html": ""}, "cannot tell how to start the app"),
        ({**package("webpack", scripts={"build": "x"}), "index.html": ""}, "cannot tell how to start the app"),
        (package(scripts=[], main=7, devDependencies="x"), "cannot tell how to start the app"),
    ],
)
def test_a_project_that_cannot_be_deployed_gets_the_cause(files: dict[str, str], message: str) -> None:
    with pytest.raises(UsageError) as caught:
        detected(files)
    assert str(caught.value).startswith(message)


def test_detection_asks_for_no_file_that_it_does_not_need() -> None:
    paths = ["requirements.txt", "Procfile", ".env", "id_rsa", "app.py", "index.html"]
    assert detect("x", paths, {})["wanted"] == ["Procfile", "requirements.txt"]
    texts = {"Procfile": "web: a", "requirements.txt": "flask"}
    assert detect("x", paths, texts)["wanted"] == ["app.py"]
    assert detect("x", paths, {**texts, "app.py": ""})["wanted"] == []


@pytest.mark.parametrize(
    ("folder", "name"),
    [("Café_Straße (1)", "cafe-strasse-1"), ("2024", "2024"), ("no", "no"), ("a" * 39 + "-bc", "a" * 39)],
)
def test_the_folders_name_becomes_a_valid_name(folder: str, name: str) -> None:
    assert parse(detect(folder, ["index.html"], {})["manifest"] or "").name == name


def test_a_folder_name_without_latin_letters_needs_a_name() -> None:
    with pytest.raises(UsageError, match="--name"):
        name_from("商店")


@given(st.text("ab :#'\"\\{}[],&*!|>%@`-=$é\t", min_size=1).filter(str.strip))
def test_any_command_survives_being_written_as_yaml(command: str) -> None:
    assert parse(f"name: a\ncommand: {yaml_of(command)}\n").command == command


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("app.py", FLASK),
        ("api/login.PHP", ""),
        ("data/a/b/c/users.sqlite3", ""),
        ("users.db", ""),
        ("tls.key", ""),
        ("Gemfile", ""),
        ("server.js", ""),
        ("backend/index.js", "const app = require('express')()\napp.listen(process.env.PORT)"),
    ],
)
def test_a_folder_with_server_code_or_data_is_not_published(path: str, text: str) -> None:
    with pytest.raises(UsageError, match="runtime: static") as caught:
        detected({"index.html": "", path: text})
    assert path in caught.value.why


def test_only_the_files_that_would_be_served_count_against_a_static_site() -> None:
    scripts = {"app.js": "history.listen(render)", "main.js": "import x from './x.js'"}
    assert manifest({"index.html": "", "img/Thumbs.db": "", ".github/check.py": "", **scripts}).runtime == "static"
    assert manifest({"public/index.html": "", "tools/resize.py": ""}).root == "public"
    with pytest.raises(UsageError, match=r"public/index\.php"):
        detected({"public/index.html": "", "public/index.php": ""})


@pytest.mark.parametrize(
    ("path", "text", "command"),
    [
        ("app.py", "port = os.environ['PORT']", "python app.py"),
        ("app.js", "require('node:http').createServer(f).listen(process.env.PORT)", "node app.js"),
    ],
)
def test_a_server_that_lists_no_packages_is_run_and_not_published(path: str, text: str, command: str) -> None:
    found = manifest({"index.html": "", "users.db": "", path: text})
    assert (found.runtime, found.command, found.install) == ("process", command, "")


def test_the_deployable_process_types_are_listed_with_the_default_first() -> None:
    files = {"Procfile": "clock: ./tick\nrelease: ./migrate\nweb: ./serve\nworker: ./work\n"}
    assert detected(files)["processes"] == detected(files, process="clock")["processes"] == ["web", "clock", "worker"]
    assert detected({"index.html": ""})["processes"] == []
