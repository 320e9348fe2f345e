"""A deploy adds the volumes that keep the data in an app's source, and later releases keep them."""

from __future__ import annotations

import json

import pytest

from consensus.ledger.records import Release
from daemon.apps.detection.advice import manifest_warnings
from daemon.apps.detection.data_volumes import may_get_volumes, with_data_volumes
from daemon.apps.detection.project import Project
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.manifest import AppKind, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_detection import DJANGO, FLASK, manifest, package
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


def searched(files, lines="", *, secrets=None, replicas=1):
    """Search the files as a deploy does, for the detected manifest or for one with these lines."""
    release = parse(f"name: shop\n{lines}") if lines else manifest(files)
    return with_data_volumes(Project(files, files), release, secrets or {}, replicas)


def shown(release):
    """List a release's volumes: a folder ends with a slash, and one of the kind `writes` with a star."""
    ends = {"file": "", "path": "/", "writes": "/*"}
    return sorted(volume.path + ends[volume.kind] for volume in release.volumes)


def kept(files, lines="", **options):
    return shown(searched(files, lines, **options).manifest)


def release_of(release, text):
    return Release("shop", 1, "bundle", 0, encode_manifest(release), text, 0, ())


def deployed(files, lines, base=None):
    """Return the release that a deploy of these files creates."""
    draft = draft_deploy(AppYaml(f"name: shop\n{lines}"), base)
    release = draft.manifest
    if may_get_volumes(release):
        release = with_data_volumes(Project(files, files), release, {}, release.replicas).manifest
    return release, release_of(release, draft.written.text)


RUN = "command: python app.py\n"
MEDIA = "MEDIA_ROOT = BASE_DIR / 'media'\n"
PHOTOS = {"site_/models.py": "file = models.ImageField()"}
S3 = "STORAGES = {'default': {'BACKEND': 'storages.backends.s3.S3Storage'}}\n"


def django(settings):
    return {**SITE, **PHOTOS, "site_/settings.py": f"BASE_DIR = Path(__file__).parent.parent\n{settings}"}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (python("sqlite3.connect('visits.db', timeout=5)"), ["visits.db"]),
        (python("create_engine('sqlite:///test.db')"), ["test.db"]),
        (python("A = 'sqlite:///data-test.db'\nB = 'sqlite:///data.db'"), ["data.db"]),
        (python("sqlite3.connect('/tmp/a.db' if os.getenv('VERCEL') else 'a.db')"), ["a.db"]),
        (python("sqlite3.connect('data/a.db')", **{"data/a.db": "", "data/a.db-wal": ""}), ["data/"]),
        (python("UPLOAD_DIR = 'static'", **{"static/site.css": ""}), ["static/*"]),
        (python("UPLOAD_DIR = 'files'", **{"files/sample.png": ""}), ["files/*"]),
        (python("UPLOAD_DIR = 'var'\nsqlite3.connect('var/db/a.db')"), ["var/"]),
        (node("lowdb", "new JSONFile('db.json')"), ["./*"]),
        (python("json.load(f)\njson.dump(a, open('a.json', 'w'))\nos.replace(a, b)"), ["./*"]),
        (django(f"if os.getenv('FAR'):\n    MEDIA_URL = '/far/'\nelse:\n    {MEDIA}"), ["media/"]),
        (django(f"{MEDIA}if os.getenv('FAR'):\n    {S3}"), ["media/"]),
        (django(f"{MEDIA}import boto3"), ["media/"]),
        (django("MEDIA_ROOT = '/data' if os.getenv('MODE') == 'far' else BASE_DIR / 'media'"), ["media/"]),
        (node("multer", "if (process.env.S3_BUCKET) require('multer-s3'); else multer({dest: 'up'})"), ["up/"]),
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
            {**SITE, **PHOTOS, "site_/settings.py": SETTINGS + "MEDIA_ROOT = os.path.join(BASE_DIR, 'media/')"},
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
            node("multer", "diskStorage({destination: './pics/',\n filename: (req, file, cb) => cb(null, 'a.png')})"),
            ["pics/"],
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
def test_data_in_the_source_gets_its_volume_once(files, expected):
    first = searched(files)
    assert (shown(first.manifest), first.warnings) == (expected, [])
    assert all(any(volume.name in change for change in first.changes) for volume in first.manifest.volumes)
    assert with_data_volumes(Project(files, files), first.manifest, {}, 1) == (first.manifest, [], [])


FALLBACK = "create_engine(os.environ.get('DATABASE_URL', 'sqlite:///dev.db'))"


@pytest.mark.parametrize(
    ("files", "lines", "secrets"),
    [
        (python("path = 'a'\ndef load(path): sqlite3.connect(path)"), "", {}),
        (python("A = B\nB = A + A\nsqlite3.connect(A)"), "", {}),
        (python("sqlite3.connect(os.getenv('DB', 'a.db'))"), "", {"DB": "hunter2"}),
        (python("sqlite3.connect(':memory:')\n# sqlite3.connect('a')", **{"tests/db.py": FALLBACK}), "", {}),
        (python("sqlite3.connect('file:words.db?mode=ro', uri=True)"), "", {}),
        (python("sqlite3.connect('words.db').execute('SELECT 1')"), "", {}),
        (python("", **{"scrape.py": "json.load(f)\njson.dump(a, open('a.json', 'w'))"}), "", {}),
        (python("json.load(f)\njson.dump(a, open('cache.json', 'w'))"), "", {}),
        (python(FALLBACK), "database: true", {}),
        (python(FALLBACK), "", {"DATABASE_URL": "postgres://far/shop"}),
        (python("os.getenv('DB_HOST') or 'sqlite:///dev.db'"), "env: {DB_HOST: far}", {}),
        (python("import boto3\nUPLOAD_FOLDER = 'up'"), "", {}),
        (python("UPLOAD_FOLDER = '/tmp/up'"), "", {}),
        (python("UPLOAD_FOLDER = 'up'"), "bucket: files", {}),
        (python("UPLOAD_FOLDER = 'up'"), "kind: worker", {}),
        (django(MEDIA + S3), "", {}),
        (django(f"{MEDIA}if os.getenv('USE_S3'):\n    {S3}"), "env: {USE_S3: 'true'}", {}),
        (django(f"{MEDIA}if os.getenv('AWS_BUCKET'):\n    {S3}"), "", {"AWS_BUCKET": "photos"}),
        ({**django(MEDIA), "site_/models.py": ""}, "", {}),
    ],
)
def test_an_app_without_clear_local_data_stays_stateless(files, lines, secrets):
    found = searched(files, RUN + lines, secrets=secrets, replicas=2)
    assert (found.manifest.volumes, found.changes, found.warnings) == ((), [], [])


def test_a_switch_turns_remote_storage_off_although_it_has_a_key():
    files = django(f"{MEDIA}if os.getenv('USE_S3') == 'true':\n    {S3}")
    assert kept(files, RUN, secrets={"USE_S3": "false", "AWS_SECRET_ACCESS_KEY": "k"}) == ["media/"]


def test_a_volume_does_not_hide_what_the_build_creates():
    files = python("sqlite3.connect('data/a.db')\nUPLOAD_DIR = 'public'", **{"make.py": "open('data/words', 'w')"})
    assert kept(files, RUN) == ["data/", "public/"]
    assert kept(files, RUN + "build: python make.py") == ["data/a.db", "public/*"]


def test_a_volume_is_added_beside_the_stated_ones_unless_they_cover_the_data():
    files = python("sqlite3.connect(os.getenv('DB', 'a.db'))")
    lines = RUN + "volumes: {db: {path: files, failover: 2m}}\n"
    volumes = searched(files, lines).manifest.volumes
    assert [(volume.path, volume.failover_s) for volume in volumes] == [("a.db", 120), ("files", 120)]
    assert (
        kept(files, lines + "env: {DB: files/a.db}") == kept(files, lines, secrets={"DB": "files/a.db"}) == ["files/"]
    )
    assert kept(python("sqlite3.connect(os.environ['FREECLOUD_VOLUME_DB'] + '/a.db')"), lines) == ["files/"]
    assert kept(files, RUN + "volumes: {all: {writes: .}}") == ["./*"]
    assert kept(python("UPLOAD_DIR = 'var'"), RUN + "volumes: {db: var/db}") == ["var/*", "var/db/"]


def test_a_database_url_that_names_a_file_gets_a_volume():
    files = {**node("prisma", ""), "prisma/schema.prisma": 'provider = "sqlite"\nurl = env("DATABASE_URL")'}
    assert kept(files, secrets={"DATABASE_URL": "file:../var/a.db"}) == ["var/"]
    assert kept(python(FALLBACK), RUN + "env: {DATABASE_URL: 'sqlite:///a.db'}") == ["a.db"]


@pytest.mark.parametrize(
    ("lines", "replicas", "choice"),
    [("", 3, "replicas: 1"), ("autoscale: {max: 2, cpu: 50%}", 1, "autoscale")],
)
def test_an_app_that_cannot_have_a_volume_is_refused_with_its_choices(lines, replicas, choice):
    with pytest.raises(UsageError, match=r"the data of shop in a\.db, up/") as refusal:
        searched(python("sqlite3.connect('a.db')\nUPLOAD_DIR = 'up'"), RUN + lines, replicas=replicas)
    assert choice in refusal.value.hint and "`volumes: {}`" in refusal.value.hint
    assert not may_get_volumes(parse(f"name: shop\n{RUN}{lines}\nvolumes: {{}}"))


def test_an_app_that_merely_allows_untrusted_nodes_gets_its_volume():
    assert kept(python("sqlite3.connect('a.db')"), RUN + "untrusted: true") == ["a.db"]


def test_a_database_outside_the_apps_folder_gets_no_volume():
    with pytest.raises(UsageError, match=r"/tmp/a\.db") as refusal:
        searched(python("sqlite3.connect('/tmp/a.db')"))
    assert "emptied at every restart" in refusal.value.why
    for path in ("/var/lib/a.db", "../a.db"):
        found = searched(python(f"sqlite3.connect('{path}')"))
        assert found.manifest.volumes == () and f"at {path}, and a volume cannot have that path" in found.warnings[0]


def test_an_app_with_further_processes_gets_its_volume_without_a_warning():
    found = searched(python("sqlite3.connect('a.db')"), RUN + "processes: {worker: python work.py}")
    assert (shown(found.manifest), found.warnings) == (["a.db"], [])


NOTES = python("sqlite3.connect('data/a.db')")


def test_a_detected_volume_outlasts_deploys_and_settings_until_the_owner_gives_it_up():
    first, base = deployed(NOTES, RUN)
    assert deployed(python(""), RUN, base)[0].volumes == first.volumes
    assert draft_change(base, {"env.A": "1"}, ()).manifest.volumes == first.volumes
    assert shown(draft_change(base, {"volumes": "{up: up}"}, ()).manifest) == ["data/", "up/"]
    assert shown(draft_change(base, {"volumes": "{db: {file: data/a.db}}"}, ()).manifest) == ["data/*", "data/a.db"]
    assert [volume.name for volume in deployed(NOTES, RUN + "volumes: {own: data}", base)[0].volumes] == ["own"]
    with pytest.raises(UsageError, match="the data of shop in data"):
        draft_change(base, {"replicas": "2"}, ())
    assert draft_change(base, {"replicas": "2", "volumes": "{}"}, ()).manifest.volumes == ()


def test_a_detected_manifest_does_not_undo_that_the_files_may_go():
    _, base = deployed(NOTES, RUN + "volumes: {}")
    assert deployed(NOTES, RUN + "# detected in project abc\n", base)[0].volumes == ()


def test_a_detected_folder_in_which_a_later_release_has_files_keeps_only_the_writes():
    first, base = deployed(NOTES, RUN)
    second, base = deployed(python("", **{"data/words.txt": ""}), RUN, base)
    assert (shown(second), second.volumes[0].name) == (["data/*"], first.volumes[0].name)
    assert deployed(NOTES, RUN, base)[0].volumes == second.volumes


def docker(code, steps="WORKDIR /app\nCOPY . .", path="app.py"):
    return {"Dockerfile": f'FROM python\n{steps}\nCMD ["python", "app.py"]', path: code}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (docker("sqlite3.connect('data/a.db')", "WORKDIR /app\nCOPY . .\nRUN mkdir ./data"), ["/app/data/"]),
        (
            docker("UPLOAD_DIR = 'up'", "COPY src /usr/src/app\nWORKDIR /usr/src/app", "src/app.py"),
            ["/usr/src/app/up/"],
        ),
        (docker("sqlite3.connect(os.getenv('DB', 'a.db'))", "ENV DB=/data/a.db"), ["/data/"]),
        (docker("sqlite3.connect('/data/db/a.db')", "VOLUME /data"), ["/data/"]),
        (docker("sqlite3.connect('data/a.db')", "FROM python AS base\nWORKDIR /srv/a\nFROM base"), ["/srv/a/data/"]),
        (docker("sqlite3.connect('data/a.db')", "COPY . ."), []),
    ],
)
def test_a_folder_for_data_in_a_container_gets_a_volume(files, expected):
    assert kept(files, "dockerfile: true") == expected


@pytest.mark.parametrize(
    ("files", "path"),
    [
        (docker("sqlite3.connect('a.db')"), "/app/a.db"),
        ({**docker("UPLOAD_DIR = 'static/uploads'"), "static/uploads/sample.png": ""}, "/app/static/uploads/"),
    ],
)
def test_a_containers_data_beside_its_code_is_left_to_its_node_if_it_has_one_replica(files, path):
    found = searched(files, "dockerfile: true")
    assert (found.manifest.volumes, found.warnings) == ((), [])
    assert f"keep {path} in a volume" in found.changes[0]
    with pytest.raises(UsageError, match="one writer"):
        searched(files, "dockerfile: true", replicas=2)


def test_a_container_with_a_database_among_other_files_is_refused_unless_it_states_volumes():
    files = docker("sqlite3.connect('/data/a.db')", "COPY words.txt /data/")
    with pytest.raises(UsageError, match=r"a\.db") as refusal:
        searched(files, "dockerfile: true")
    assert "a folder of its own" in refusal.value.hint
    assert "a.db" in searched(files, "dockerfile: true\nvolumes: {other: /other}").warnings[0]


def test_migrations_reach_the_database_on_a_volume():
    stored, migrate = {"volumes": "{db: {file: db.sqlite3}}"}, "python manage.py migrate"
    assert manifest(SITE, stored=stored).command.startswith(migrate)
    files = {**SITE, **blueprint(buildCommand="./build.sh"), "build.sh": f"python manage.py collectstatic\n{migrate}"}
    assert manifest(files).release_command == manifest(files, stored=stored).release_command == migrate
    assert manifest(files, stored={"volumes": "{}"}).release_command == ""

    lines = f"command: gunicorn a\nbuild: {migrate}\n"
    assert f"add `release_command: {migrate}` to app.yaml" in advice(SITE, lines)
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
    assert "'volumes={data: {path: data}}'" in warnings(files)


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
