"""Detection prints the volumes that keep an app's local data, and stops warning once the app has them."""

from __future__ import annotations

import json
import re
import shlex

import pytest

from daemon.apps.detection.advice import manifest_warnings
from daemon.apps.detection.project import Project
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import AppKind
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_detection import DJANGO, FLASK, detected, manifest, package
from tests.unit.daemon.test_detection_platforms import PYTHON, blueprint
from tests.unit.daemon.test_detection_runtimes import warnings

SETTINGS = """
BASE_DIR = Path(__file__).resolve().parent.parent
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": BASE_DIR / "db.sqlite3",  # the default
    }
}
"""
SITE = {**DJANGO, "requirements.txt": "django\ngunicorn", "site_/settings.py": SETTINGS}
ALCHEMY = FLASK + "import flask_sqlalchemy\napp.config['SQLALCHEMY_DATABASE_URI'] = 'sqlite:///shop.db'\n"
PRISMA = {"prisma/schema.prisma": 'datasource db {\n provider = "sqlite"\n url = "file:./dev.db"\n}'}


def python(text, **more):
    return {"Procfile": "web: python app.py", "app.py": text, **more}


def node(name, text, path="server.js"):
    return {**package(name), "Procfile": "web: node server.js", path: text}


def advice(files, lines, stored=None):
    return "\n".join(manifest_warnings(Project(files, files), f"name: shop\n{lines}", "app.yaml", (), stored or {}))


def suggested(said):
    """Return the value of `volumes` in the command that all warnings give."""
    (command,) = set(re.findall(r"`(freecloud apps set my-shop 'volumes=.*?)`", said))
    return shlex.split(command)[4].removeprefix("volumes=")


def paths(text):
    return sorted(volume.path + "/" * (not volume.is_file) for volume in parse(text).volumes)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (python("sqlite3.connect('visits.db', timeout=5)"), ["visits.db"]),
        (python("sqlite3.connect('a.db')\nsqlite3.connect(\"it's, b.db\")"), ["a.db", "it's, b.db"]),
        (python("DB = os.environ.get('DB', 'data/a.db')\nsqlite3.connect(DB)", **{"data/.gitkeep": ""}), ["data/"]),
        (python("sqlite3.connect('db/a.db')", **{"db/schema.sql": ""}), ["db/a.db"]),
        (python("sqlite3.connect(f'users/{name}.db')"), ["users/"]),
        (python("sqlite3.connect(Path.home() / '.shop' / 'a.db')"), [".shop/"]),
        (python("from config import DB\nsqlite3.connect(DB)", **{"config.py": "DB: str = 'a.db'"}), ["a.db"]),
        (
            python("", **{"shop/db.py": "sqlite3.connect(os.path.join(os.path.dirname(__file__), 'a.db'))"}),
            ["shop/a.db"],
        ),
        (python("create_engine('sqlite+aiosqlite:///./a.db?timeout=5')"), ["a.db"]),
        (python("json.load(f)\nwith open('notes.json', 'w') as f: json.dump(notes, f)"), ["notes.json"]),
        (python("NOTES = Path('n.json')\njson.loads(text)\nNOTES.write_text(json.dumps(notes))"), ["n.json"]),
        (python("shelve.open('state/shelf')"), ["state/"]),
        (python(ALCHEMY), ["instance/"]),
        (python(ALCHEMY, **{"instance/config.py": ""}), ["instance/shop.db"]),
        (python(ALCHEMY, **{"requirements.txt": "Flask-SQLAlchemy==2.5.1"}), ["shop.db"]),
        (python("", **{"src/shop/__init__.py": ALCHEMY}), ["src/instance/"]),
        (
            python(
                FLASK + "app.config.from_mapping(DATABASE=os.path.join(app.instance_path, 'a.sqlite'))",
                **{"db.py": "sqlite3.connect(\n    current_app.config['DATABASE'], detect_types=1)"},
            ),
            ["instance/"],
        ),
        (python("UPLOAD_FOLDER = 'static/up'\napp.config['UPLOAD_FOLDER'] = UPLOAD_FOLDER"), ["static/up/"]),
        (python("f = request.files['a']\nf.save(os.path.join('photos', f.filename))"), ["photos/"]),
        ({**SITE, "words.db": "", "views.py": "sqlite3.connect('words.db').execute('SELECT 1')"}, ["db.sqlite3"]),
        (SITE, ["db.sqlite3"]),
        (
            {**SITE, "site_/settings.py": SETTINGS + "MEDIA_ROOT = os.path.join(BASE_DIR, 'media/')"},
            ["db.sqlite3", "media/"],
        ),
        ({**node("prisma", ""), **PRISMA}, ["prisma/dev.db"]),
        (node("better-sqlite3", "const db = new Database(process.env.DB ?? './app.db');"), ["app.db"]),
        (node("sqlite3", "new sqlite3.Database(path.join(__dirname, '..', 'var', 'a.db'))", "src/db.ts"), ["var/"]),
        (node("sqlite3", "const DIR = 'store'\nopen({ filename: `${DIR}/a.db`, driver })"), ["store/"]),
        (node("sqlite3", "new Sequelize({dialect: 'sqlite',\n storage: './a.sqlite'})"), ["a.sqlite"]),
        (node("lowdb", "await JSONFilePreset('data/db.json', {})"), ["data/"]),
        (node("multer", "multer({ dest: 'uploads/' })"), ["uploads/"]),
        (
            node("multer", "diskStorage({destination: (req, file, cb) => cb(null, __dirname + '/public/up')})"),
            ["public/up/"],
        ),
        (
            {
                "go.mod": "module a\nrequire modernc.org/sqlite v1.34.0",
                "main.go": 'package main\nfunc main() { sql.Open("sqlite", "a.db") }',
            },
            ["a.db"],
        ),
        (
            {**blueprint(rootDir="api"), "api/requirements.txt": "", "api/app.py": "sqlite3.connect('a.db')"},
            ["api/a.db"],
        ),
    ],
)
def test_the_printed_volumes_parse_and_end_the_warning(files, expected):
    value, text = suggested(warnings(files)), detected(files)["manifest"]
    assert parse(text).volumes == ()
    assert paths(unflatten("shop", flatten(text) | {"volumes": value})) == expected
    assert "lost" not in warnings(files, stored={"volumes": value})
    assert f"add `volumes: {value}` to app.yaml" in warnings(files, arguments=None)

    lines = re.sub(r"(?m)^name:.*", "", text)
    assert f"add `volumes: {value}` to app.yaml" in advice(files, lines)
    assert paths(f"{text}volumes: {value}") == expected
    assert advice(files, f"{lines}volumes: {value}") == advice(files, lines, {"volumes": value}) == ""


@pytest.mark.parametrize(
    ("files", "why"),
    [
        (python("sqlite3.connect('/var/lib/a.db')"), "data/ (an absolute path cannot be a volume)"),
        (python("sqlite3.connect('../a.db')"), "data/ (it needs its own folder)"),
        (python("path = 'a'\ndef load(path): sqlite3.connect(path)"), "data/ (its path is not clear"),
        (python("A = B\nB = A + A\nsqlite3.connect(A)", **{"data/words.txt": ""}), "data2/ (its path is not clear"),
        (python("UPLOAD_DIR = 'static'", **{"static/site.css": ""}), "uploads/ (it needs its own folder)"),
        (node("lowdb", "new JSONFile('db.json')"), "data/ (it needs its own folder)"),
        (node("sqlite3", "new Database(join(__dirname, 'a.db'))", "src/db.ts"), "data/ (its path is not clear"),
        (
            python("json.load(f)\njson.dump(a, open('a.json', 'w'))\nos.replace(a, b)"),
            "data/ (it needs its own folder)",
        ),
    ],
)
def test_a_path_that_cannot_be_a_volume_must_change_first(files, why):
    said = warnings(files)
    assert f"make the app store it in {why}" in said
    assert paths(f"name: a\ncommand: a\nvolumes: {suggested(said)}") == [why.split()[0]]


def test_a_volume_elsewhere_does_not_end_the_warning_and_is_kept():
    files, lines = python("sqlite3.connect(os.getenv('DB', 'a.db'))"), "command: python app.py\n"
    other = "volumes: {db: {path: files, size: 5Gi, failover: 2m}}"
    (line,) = re.findall(r"set `(volumes: .*?)` in app.yaml", advice(files, lines + other))
    found = parse(f"name: shop\n{lines}{line}").volumes
    assert [(one.path, one.size_bytes >> 30, one.failover_s) for one in found] == [("files", 5, 120), ("a.db", 1, 120)]
    assert "a.db" in advice(files, lines + other, {"volumes": "{db: {file: a.db}}"})  # app.yaml replaces the stored one
    assert advice(files, f"{lines}{other}\nenv: {{DB: files/a.db}}") == ""
    assert advice(files, lines + other, {"env.DB": "files/a.db"}) == ""
    assert "an absolute path" in advice(files, lines + other, {"env.DB": "/tmp/a.db"})
    assert advice(python("sqlite3.connect(os.environ['FREECLOUD_VOLUME_DB'] + '/a.db')"), lines + other) == ""
    assert "and remove `replicas`" in advice(files, lines + "replicas: 3")


def test_a_database_url_that_names_a_file_needs_a_volume():
    files = {**node("prisma", ""), "prisma/schema.prisma": 'provider = "sqlite"\nurl = env("DATABASE_URL")'}
    assert suggested(warnings(files, stored={"env.DATABASE_URL": "file:../var/a.db"})) == "{db: {path: var}}"
    files = python("create_engine(os.environ['DATABASE_URL'])")
    assert "{db: {file: a.db}}" in advice(files, "command: python app.py\nenv: {DATABASE_URL: 'sqlite:///a.db'}")


def test_migrations_reach_the_database_on_a_volume():
    stored, migrate = {"volumes": "{db: {file: db.sqlite3}}"}, "python manage.py migrate"
    assert manifest(SITE, stored=stored).command.startswith(migrate)
    files = {**SITE, **blueprint(buildCommand="./build.sh"), "build.sh": f"python manage.py collectstatic\n{migrate}"}
    assert (manifest(files).release_command, manifest(files, stored=stored).release_command) == ("", migrate)

    lines = f"command: gunicorn a\nbuild: {migrate}\n"
    assert f"add `release_command: {migrate}` to app.yaml" in advice(SITE, lines, stored)
    assert advice(SITE, f"{lines}release_command: {migrate}", stored) == ""

    def prisma(build, start="node a.js"):
        return {**package("prisma", scripts={"build": f"{build} && tsc", "start": start}), **PRISMA}

    assert manifest(prisma("prisma migrate deploy"), stored=stored).release_command == "prisma migrate deploy"
    assert manifest(prisma("prisma db push"), stored=stored).release_command == ""
    assert "run it in `release_command` too" in warnings(prisma("prisma db push"), stored=stored)
    assert "release_command" not in warnings(prisma("prisma db push", "prisma db push && node a.js"), stored=stored)


def test_a_disk_in_the_project_becomes_a_volume_of_a_new_app():
    disk = {"name": "Data", "mountPath": "/opt/render/project/src/var/", "sizeGB": 5}
    files = {**PYTHON, **blueprint(disk=disk), "app.py": "sqlite3.connect('var/a.db')"}
    assert [(one.path, one.size_bytes) for one in manifest(files).volumes] == [("var", 5 * 10**9)]
    assert warnings(files) == ""
    assert "`volumes: {disk: {path: var, size: 5G}}`" in advice(files, "command: ./run")
    assert manifest(files, stored={"volumes": "{a: var}"}, arguments=None).volumes == ()  # the stored value stays


@pytest.mark.parametrize("mount", ["/var/data", "/opt/render/project/src", "/opt/render/project/src/../a", ""])
def test_another_disk_gets_a_note(mount):
    files = {**PYTHON, **blueprint(disk={"mountPath": mount})}
    assert manifest(files).volumes == ()
    assert suggested(warnings(files)) == "{data: {path: data}}"


def test_a_private_service_becomes_an_app_without_a_url():
    private = {"type": "pserv", "name": "search", "runtime": "python", "startCommand": "gunicorn a:b -b 0.0.0.0:9200"}
    web = json.loads(blueprint()["render.yaml"])["services"]
    files = {"requirements.txt": "gunicorn\ngradio", "render.yaml": json.dumps({"services": [private, *web]})}
    found = manifest(files, process="search")
    assert (found.name, found.kind, found.command) == (
        "my-shop-search",
        AppKind.SERVICE,
        "gunicorn a:b -b 0.0.0.0:$PORT",
    )
    assert "at my-shop-search:80 after `freecloud apps set APP uses=my-shop-search`" in warnings(
        files, process="search"
    )
    assert manifest(files).kind is AppKind.WEB
