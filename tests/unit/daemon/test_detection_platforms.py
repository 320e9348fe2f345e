"""Detection takes settings from render.yaml and app.json, and names what it leaves out."""

from __future__ import annotations

import json
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from daemon.apps.detection.data_volumes import with_data_volumes
from daemon.apps.detection.manifest_text import yaml_of
from daemon.apps.detection.project import Project
from mesh.errors import UsageError
from scheduler.manifest.manifest import AppKind
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_detection import DJANGO, FLASK, detected, manifest, package, pyproject
from tests.unit.daemon.test_detection_runtimes import warnings

DATABASE = {"key": "DATABASE_URL", "fromDatabase": {"name": "db", "property": "connectionString"}}
PYTHON = {"requirements.txt": "gunicorn\nuvicorn"}
SHOP = """
x-python: &python
  env: python
  rootDir: ./api/
  buildCommand: pip install -r requirements.txt
envVarGroups:
  - name: shared
    envVars:
      - {key: MODE, value: test}
      - {key: TOKEN, generateValue: true}
services:
  - {type: keyvalue, name: cache}
  - {type: cron, name: nightly}
  - type: web
    name: Front End
    runtime: static
    buildCommand: cd web && npm ci && npm run build
    staticPublishPath: ./web/out
    routes: [{type: rewrite, source: /*, destination: /index.html}]
  - <<: *python
    type: worker
    name: mail
    startCommand: python mail.py
  - <<: *python
    type: web
    name: api
    startCommand: gunicorn app:app -b 0.0.0.0:10000
    healthCheckPath: /up
    numInstances: 3
    disk: {name: data, mountPath: /data}
    envVars:
      - {key: MODE, value: live}
      - fromGroup: shared
      - fromGroup: elsewhere
      - {key: PYTHON_VERSION, value: 3.10}
      - {key: PORT, value: 10000}
      - {key: STRIPE, sync: false}
      - {key: REDIS_URL, fromService: {type: keyvalue, name: cache, property: connectionString}}
      - {key: PGHOST, fromDatabase: {name: db, property: host}}
databases: [{name: db}, {name: reports}]
"""


def blueprint(**keys):
    service = {"type": "web", "name": "shop", "runtime": "python", "startCommand": "gunicorn app:app", **keys}
    return {"render.yaml": json.dumps({"services": [service]})}


def test_a_blueprint_with_several_services_gives_one_app_for_each():
    files = {"render.yaml": SHOP, "api/requirements.txt": "gunicorn", "web/package.json": package("x")["package.json"]}
    api = manifest(files)
    assert (api.install, api.build, api.health.path, api.has_database) == ("api/requirements.txt", "", "/up", True)
    assert api.command == 'export PGHOST="$FREECLOUD_DB_HOST"; cd api && gunicorn app:app -b 0.0.0.0:$PORT'
    assert (dict(api.env), api.generated_secrets) == ({"MODE": "live", "RENDER": "true"}, ("TOKEN",))
    assert api.packages.versions == (("python", "3.10"),)
    said = warnings(files)
    for part in ("service cache", "job nightly", "disk", "numInstances", "elsewhere", "PORT", "database reports"):
        assert part in said
    assert "no value for STRIPE, REDIS_URL; set a value with `freecloud secrets set STRIPE --app my-shop`" in said
    assert "leaves out front-end, mail of render.yaml" in said
    assert "STRIPE" not in warnings(files, secrets=["STRIPE"])
    mail = manifest(files, process="mail")
    assert (mail.name, mail.kind, mail.command) == ("my-shop-mail", AppKind.WORKER, "cd api && python mail.py")
    site = manifest(files, process="front-end")
    assert (site.runtime, site.root, site.spa) == ("static", "web/out", True)
    assert site.build == "cd web && npm ci && npm run build"


def test_a_django_blueprint_runs_in_production_and_migrates_in_the_release_command():
    files = {
        **DJANGO,
        **blueprint(buildCommand="./build.sh", envVars=[DATABASE]),
        "requirements.txt": "django\ngunicorn\npsycopg",
        "build.sh": "#!/bin/bash\r\nset -e\r\npip install -r requirements.txt  # all\r\n"
        "python manage.py collectstatic\r\n\r\npython manage.py migrate\r\n",
        "site_/settings.py": "SECRET_KEY = os.getenv('KEY', 'x')\nALLOWED_HOSTS = []\nenv('RENDER_EXTERNAL_HOSTNAME')",
    }
    found = manifest(files)
    assert (found.build, found.release_command) == ("python manage.py collectstatic", "python manage.py migrate")
    assert dict(found.env) == {"RENDER": "true", "RENDER_EXTERNAL_HOSTNAME": "my-shop.localhost"}
    assert (found.generated_secrets, found.has_database) == (("KEY",), True)
    assert "ALLOWED_HOSTS" not in warnings(files)


@pytest.mark.parametrize(
    ("files", "command", "expected"),
    [
        (PYTHON, "pip install -U pip; pip install -r requirements.txt", ("requirements.txt", "", "")),
        ({"deps/live.txt": "gunicorn"}, "pip3 install -r ./deps/live.txt", ("deps/live.txt", "", "")),
        (
            PYTHON,
            "pip install pillow\nalembic upgrade head",
            ("requirements.txt", "pip install pillow", "alembic upgrade head"),
        ),
        (PYTHON, "echo 'a && b' && (make; make x)", ("requirements.txt", "echo 'a && b' && (make; make x)", "")),
        (PYTHON, "python -m venv venv && . venv/bin/activate && make", ("requirements.txt", "make", "")),
        (PYTHON, "a || true; b", ("requirements.txt", "{ a || true; } && b", "")),
        (
            pyproject("gunicorn"),
            "poetry install --no-root && poetry run flask db upgrade",
            ("pyproject.toml", "", "flask db upgrade"),
        ),
        (
            {**pyproject("gunicorn"), "uv.lock": ""},
            "pip install uv && uv sync --frozen && uv run make",
            ("uv.lock", "make", ""),
        ),
    ],
)
def test_a_build_command_is_split_into_install_build_and_release(files, command, expected):
    found = manifest({**files, **blueprint(buildCommand=command, envVars=[DATABASE])})
    assert (found.install, found.build, found.release_command) == expected


def test_a_node_build_script_loses_its_migration_and_a_missing_yarn():
    files = package("express", scripts={"build": "prisma migrate deploy && tsc", "start": "node a.js", "css": "x"})
    keys = {"runtime": "node", "buildCommand": "yarn; yarn css; yarn build", "startCommand": "yarn start"}
    found = manifest({**files, **blueprint(**keys, envVars=[DATABASE])})
    assert (found.build, found.command) == ("npm run css && tsc", "npm run start")
    assert found.release_command == "prisma migrate deploy"
    found = manifest({**files, "prisma/schema.prisma": 'provider = "postgresql"'})
    assert (found.build, found.release_command, found.has_database) == ("tsc", "prisma migrate deploy", True)


def test_a_script_with_control_flow_runs_without_its_migration(tmp_path):
    script = "set -e\r\nif [[ -z $NONE ]]; then\r\n  echo built\r\nfi\r\npython manage.py migrate\r\n"
    (tmp_path / "build.sh").write_bytes(script.encode())
    found = manifest({**PYTHON, "build.sh": script, **blueprint(buildCommand="./build.sh", envVars=[DATABASE])})
    assert found.release_command == "python manage.py migrate"
    assert subprocess.check_output(["sh", "-e", "-c", found.build], cwd=tmp_path) == b"built\n"


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("uvicorn a:app --host 0.0.0.0 --port 10000", "uvicorn a:app --host 0.0.0.0 --port $PORT"),
        ("uv run uvicorn a:app --host 0.0.0.0", "uvicorn a:app --host 0.0.0.0 --port $PORT"),
        ("gunicorn --bind=:8000 --timeout 1200 a:app", "gunicorn --bind=:$PORT --timeout 1200 a:app"),
        ("cd src && gunicorn a:app", "cd src && gunicorn a:app"),
    ],
)
def test_a_start_command_listens_on_the_given_port(command, expected):
    found = manifest({**PYTHON, "src/a.py": "", **blueprint(startCommand=command)})
    assert (found.command, found.install) == (expected, "requirements.txt")


@pytest.mark.parametrize(("route", "path"), [("/healthz", "/api/healthz"), ("/other", "")])
def test_a_health_path_is_used_if_the_app_seems_to_serve_it(route, path):
    files = {**PYTHON, "app.py": f"@api.get('{route}')", **blueprint(healthCheckPath="/api/healthz")}
    assert (manifest(files).health.path, "healthCheckPath" in warnings(files)) == (path, not path)


def test_a_variable_that_the_project_generates_gets_no_detected_value():
    files = blueprint(envVars=[{"key": "RENDER", "generateValue": True}, {"key": "PYTHONPATH", "generateValue": True}])
    found = manifest(
        {**PYTHON, **files, "src/app.py": FLASK, "render.yaml": files["render.yaml"].replace("gunicorn app:app", "")}
    )
    assert (found.env, found.generated_secrets) == ((), ("RENDER", "PYTHONPATH"))


def test_a_docker_service_gives_its_variables_and_an_own_url_rules_out_the_database():
    variables = [{"key": "DATABASE_URL", "value": "postgres://me:hunter2@db.example.test/x"}]
    files = {"requirements.txt": "gunicorn\npsycopg", "app.py": FLASK, **blueprint(runtime="docker", envVars=variables)}
    found = manifest(files)
    assert (found.has_database, dict(found.env)["DATABASE_URL"]) == (False, variables[0]["value"])
    assert "Docker image" in warnings(files)
    assert "hunter2" not in str(detected(files)["choices"])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("services:\n\t- type: web", "render.yaml:2: invalid YAML"),
        ("# a\nservices: web", "render.yaml:2: services must be a list"),
        ("a: &a [*a]", "render.yaml:1: invalid YAML"),
        ("[" * 100_000, "render.yaml:1: the file is nested deeper than 30"),
        ("- a", "render.yaml:1: expected one YAML document"),
        ("services:\n- type: web\n  rootDir: ../x", "render.yaml:3: rootDir must be a relative path"),
        ("services:\n- type: web\n  rootDir: gone", "the project has no folder gone"),
    ],
)
def test_a_mistake_in_a_blueprint_gets_its_place(text, message):
    with pytest.raises(UsageError) as caught:
        detected({**PYTHON, "render.yaml": text})
    assert str(caught.value).startswith(message)


def test_nested_aliases_are_not_expanded():
    levels = "".join(f"a{n}: &a{n} {{<<: [{', '.join([f'*a{n - 1}'] * 20)}]}}\n" for n in range(1, 20))
    text = f"a0: &a0 {{startCommand: ./run}}\n{levels}services: [*a19]"
    assert manifest({"render.yaml": text}).command == "./run"


def test_app_json_gives_variables_secrets_and_the_database():
    document = {
        "env": {
            "MODE": "live",
            "WORKERS": {"value": 2},
            "KEY": {"generator": "secret"},
            "STRIPE": {"description": "x"},
            "SENTRY": {"required": False},
        },
        "addons": ["heroku-redis:mini", {"plan": "heroku-postgresql:essential-0"}],
        "scripts": {"postdeploy": "alembic upgrade head && python seed.py"},
        "buildpacks": [{"url": "heroku/python"}, {"url": "https://git.example.test/x/ffmpeg"}],
    }
    files = {**PYTHON, "Procfile": "web: gunicorn app:app", "app.json": json.dumps(document)}
    found = manifest(files)
    assert (dict(found.env), found.generated_secrets) == ({"MODE": "live", "WORKERS": "2"}, ("KEY",))
    assert (found.has_database, found.release_command) == (True, "alembic upgrade head")
    for part in ("no value for STRIPE;", "add-on heroku-redis", "exec my-shop -- sh -c 'python seed.py'", "ffmpeg"):
        assert part in warnings(files)
    assert warnings({**files, "app.json": '{"expo": {}} // not for Heroku'}) == ""


@pytest.mark.parametrize(
    ("setting", "given", "expected"),
    [
        ("env.list('HOSTS', default=[])", None, "localhost,my-shop.localhost"),
        ("[os.getenv('HOSTS')]", None, "my-shop.localhost"),
        ("os.getenv('HOSTS', 'a.example.test 127.0.0.1').split()", None, "a.example.test 127.0.0.1 my-shop.localhost"),
        (
            "[]\nif v := os.getenv('ALLOWED_HOSTS'):\n    ALLOWED_HOSTS = v.split(',')",
            None,
            "localhost,my-shop.localhost",
        ),
        ("os.getenv('HOSTS', '*').split(',')", None, None),
        ("os.environ['HOSTS'].split(',')", "a.example.test", "a.example.test,my-shop.localhost"),
        ("os.environ.get('HOSTS').split(' ')", "a.example.test", "a.example.test my-shop.localhost"),
    ],
)
def test_allowed_hosts_from_a_variable_gets_the_apps_host(setting, given, expected):
    files = {**DJANGO, "requirements.txt": "django", "site_/settings.py": f"ALLOWED_HOSTS = {setting}"}
    files |= blueprint(envVars=[{"key": "HOSTS", "value": given}]) if given else {}
    assert dict(manifest(files).env).get("ALLOWED_HOSTS" if "ALLOWED_" in setting else "HOSTS") == expected


@pytest.mark.parametrize("redirects", [False, True])
def test_dyno_is_set_unless_the_settings_would_redirect_to_https(redirects):
    settings = f"if 'DYNO' in os.environ:\n    SECURE_SSL_REDIRECT = {redirects}\n    dj_database_url.config()\n"
    files = {**DJANGO, "requirements.txt": "django\ngunicorn\npsycopg", "Procfile": "web: gunicorn site_.wsgi"}
    files["site_/settings.py"] = settings + "else:\n    DB = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'a.db'}"
    found = manifest(files)
    assert found.release_command == "python manage.py migrate --noinput"
    assert ("DYNO" in dict(found.env), "migrate" in found.command) == (not redirects, redirects)
    assert bool(with_data_volumes(Project(files, files), found, {}, 1).manifest.volumes) == redirects


@pytest.mark.parametrize(("name", "generated"), [("SECRET_KEY", ("SECRET_KEY",)), ("STRIPE_KEY", ())])
def test_flask_gets_its_own_key_but_not_that_of_another_service(name, generated):
    files = {**PYTHON, "app.py": FLASK + f"app.secret_key = os.environ.get('{name}') or 'dev'"}
    assert manifest(files).generated_secrets == generated


@given(st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0")) | st.sampled_from(["null", "-", "~"]))
def test_any_value_survives_being_written_as_yaml(value):
    assert parse(f"name: a\ncommand: b\nenv: {yaml_of({'NULL': value})}\n").env == (("NULL", value),)


@pytest.mark.parametrize(
    ("default", "secrets", "gets_database"),
    [("", (), True), (", 'localhost'", (), True), (", 'db.example.test'", (), False), ("", ("PGHOST",), False)],
)
def test_django_gets_the_parts_of_a_database_address_unless_it_has_its_own(default, secrets, gets_database):
    parts = "".join(f"'{part}': os.environ['PG{part}'],\n" for part in ("NAME", "USER", "PASSWORD", "PORT"))
    host = f"'HOST': os.getenv('PGHOST'{default})"
    settings = f"DATABASES = {{'default': {{\n'ENGINE': 'django.db.backends.postgresql',\n{parts}{host}}}}}"
    files = {**DJANGO, "requirements.txt": "django\ngunicorn\npsycopg", "site_/settings.py": settings}
    found = manifest(files, secrets=secrets)
    assert found.has_database == gets_database
    for command in (found.command, found.release_command):
        assert ('PGHOST="$FREECLOUD_DB_HOST"' in command) == gets_database
