"""Detection repeats no step that the project does not repeat, and changes nothing that it does not understand."""

from __future__ import annotations

import json
import os
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from daemon.apps.detection.version_syntax import intersection, overlaps
from scheduler.manifest.version_ranges import in_range
from tests.unit.daemon.test_detection import DJANGO, detected, manifest, package
from tests.unit.daemon.test_detection_platforms import DATABASE, PYTHON, blueprint
from tests.unit.daemon.test_detection_runtimes import requires, versions, warnings

FLUSH, MIGRATE = "python manage.py flush --no-input", "python manage.py migrate"


def heroku(postdeploy, **scripts):
    files = package("pg", scripts={"start": "node a.js", **scripts})
    return {**files, "app.json": json.dumps({"scripts": {"postdeploy": postdeploy}})}


def render(script, command="./build.sh"):
    return {**PYTHON, "build.sh": script, **blueprint(buildCommand=command, envVars=[DATABASE])}


@pytest.mark.parametrize(
    "command",
    [
        "npx sequelize db:migrate:undo:all",
        "npx prisma db push --force-reset",
        "npx prisma db push --accept-data-loss",
        "python manage.py migrate shop zero",
        "rake db:migrate VERSION=0",
        "export VERSION=0; rake db:migrate",
        "npx node-pg-migrate down",
        "alembic upgrade head || ./reset",
        "npm run migrate:fresh",
        "npm run migrate",
        "npm run hooked",
    ],
)
def test_a_postdeploy_step_that_may_destroy_data_is_left_out(command):
    scripts = {"migrate": "npm run x", "x": "knex migrate:rollback", "hooked": "npm run hooked"}
    files = heroku(command, **scripts)
    assert manifest(files).release_command == ""
    assert "a step of postdeploy" in warnings(files)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("npx sequelize db:migrate:undo:all && npx sequelize db:migrate", "npx sequelize db:migrate"),
        ("npm run up", "npm run up"),
        ("npm run reset", "knex migrate:latest"),
        ("export A=b; cd db; alembic -c a.ini upgrade head", "(export A=b && cd db && alembic -c a.ini upgrade head)"),
    ],
)
def test_the_forward_migrations_of_postdeploy_are_repeated_unless_there_is_a_release(command, expected):
    files = heroku(command, up="knex migrate:latest --env live", reset="knex migrate:latest", prereset="dropdb x")
    assert manifest(files).release_command == expected
    files["Procfile"] = "web: npm start\nworker: node w.js\nrelease: ./release"
    assert (manifest(files).release_command, manifest(files, process="worker").release_command) == ("./release", "")
    assert "a step of postdeploy" in warnings(files)


def test_an_initial_deploy_hook_is_only_named():
    files = {**PYTHON, **blueprint(initialDeployHook=FLUSH, envVars=[DATABASE])}
    assert manifest(files).release_command == ""
    assert f"exec my-shop -- sh -c '{FLUSH}'" in warnings(files)


@pytest.mark.parametrize(
    "block",
    [
        'if [ "$RESET" = 1 ]; then\n%s\nfi',
        "if false\nthen\nif true; then echo fi; fi\n%s\nfi",
        "case $RESET in\n1)\n%s\n;;\n(2) echo;;\nesac",
        "for one in $NONE; do\n%s\ndone",
        "reset() {\n%s\n}",
        "function reset {\n%s\n}",
        "true || (\n%s\n)",
        "true || {\n%s\n}",
        "true ||\n# why\n%s",
        "true || \\\n%s",
        'test -n "$RESET" && %s',
        "cat <<'END'\nit's\n%s\nEND",
        'echo "run\n%s\n"\nif true; then :; fi',
        'if [ -n "$RESET" ]; then\n' + MIGRATE + "\n%s\nfi",
    ],
)
def test_only_the_unconditional_steps_of_a_script_move(block, tmp_path):
    script = f"python() {{ echo ran; }}\n{block % FLUSH}\n{MIGRATE}\n"
    found = manifest(render(script))
    assert found.release_command == MIGRATE
    (tmp_path / "build.sh").write_text(script)
    assert b"ran" not in subprocess.check_output(["sh", "-ec", found.build], cwd=tmp_path)
    assert (tmp_path / "build.freecloud.sh").read_text() == script.removesuffix(f"{MIGRATE}\n") + ":\n"


@pytest.mark.parametrize(
    "start",
    [
        'test -n "$RESET" || exit 0\n',
        "make || exit 0\n",
        'if [ -z "$RESET" ]; then\nexit\nfi\n',
        "if true; then\nexport DATABASE_URL=$OTHER\nfi\n",
        "if true; then\nNAME=a\nfi\nexport DATABASE_URL=$NAME\n",
        'cd "$PLACE"\n',
        'make; test -n "$RESET" && ',
    ],
)
def test_a_step_that_depends_on_earlier_lines_stays_and_is_named(start):
    for files in (render(start + FLUSH), render("", start + FLUSH)):
        assert manifest(files).release_command == ""
        assert f"{FLUSH}` stays in the build" in warnings(files)


@pytest.mark.parametrize(
    "start",
    [
        "export MODE='a b'\ncd api\n",
        "set -a\nsource vars\nset +a\ncd api\n",
        'cd "$(dirname "$0")"\nif false; then exit 1; fi\nM="a b"\nexport MODE=$M # c\ncd api || exit\n',
    ],
)
@pytest.mark.parametrize("is_script", [True, False])
def test_a_moved_step_keeps_its_variables_and_folder(start, is_script, tmp_path):
    files = render(start + MIGRATE) if is_script or "$0" in start else render("", start + MIGRATE)
    (tmp_path / "api").mkdir()
    (tmp_path / "vars").write_text("MODE='a b'")
    (tmp_path / "python").write_text('#!/bin/sh\necho "$MODE in ${PWD##*/}"')  # a double
    (tmp_path / "python").chmod(0o755)
    command, variables = manifest(files).release_command, {"PATH": f"{tmp_path}:{os.defpath}"}
    assert subprocess.check_output(["sh", "-ec", command], cwd=tmp_path, env=variables) == b"a b in api\n"


@pytest.mark.parametrize(
    ("build", "expected"),
    [
        ("node scripts/seed-search-index.js && next build && node scripts/migrate-assets.js", ("npm run build", "")),
        ("npm run migrate:assets && npm run seed-images && next build", ("npm run build", "")),
        ("tsc && node scripts/seed.js", ("tsc", "node scripts/seed.js")),
        ("npm run all", ("tsc", "npm run schema")),
    ],
)
def test_only_known_commands_leave_a_build_script(build, expected):
    scripts = {"start": "x", "build": build, "all": "npm run schema && tsc", "schema": "prisma migrate deploy"}
    files = package("pg", scripts=scripts)
    assert (manifest(files).build, manifest(files).release_command) == expected
    assert expected[1] in manifest({**files, "Procfile": "web: npm start\nrelease: ./x"}).release_command


def test_services_share_a_database_only_if_they_name_the_same():
    services = [
        {"name": name, "runtime": "python", "startCommand": "gunicorn a:b", "buildCommand": "flask db upgrade"}
        | {"envVars": [{"key": "DATABASE_URL", "fromDatabase": {"name": database, "property": "connectionString"}}]}
        for name, database in {"a": "x", "b": "x", "c": "y", "d": "y"}.items()
    ]
    files = {**PYTHON, "render.yaml": json.dumps({"services": services})}
    b, c, d = (manifest(files, process=name) for name in "bcd")
    assert (b.database_app, c.has_database, d.database_app) == ("my-shop", True, "my-shop-c")
    assert c.release_command == "flask db upgrade"


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("redis-cli -p 6379 ping; gunicorn a:b", None),
        ("gunicorn a:b --statsd-host 127.0.0.1:8125", None),
        ("python app.py --cache redis://127.0.0.1:6379", None),
        ("./wait -p 5432 -- gunicorn a:b -b :8000", "./wait -p 5432 -- gunicorn a:b -b :$PORT"),
        ("node a.js --port 3000 & redis-server --port 6379", "node a.js --port $PORT & redis-server --port 6379"),
        ("DB_PORT=5432 PORT=3000 node a.js", "DB_PORT=5432 PORT=$PORT node a.js"),
        ("python manage.py runserver 127.0.0.1:8000", "python manage.py runserver 127.0.0.1:$PORT"),
        ("bin/server --port 8000", "bin/server --port $PORT"),
    ],
)
def test_only_the_servers_port_is_replaced(command, expected):
    assert manifest({**PYTHON, **blueprint(startCommand=command)}).command == (expected or command)


@pytest.mark.parametrize(("allowed", "expected"), [("~=3.11.9", ">=3.11.9,3.11"), ("==3.11.9", "3.11.9")])
def test_a_range_narrows_a_pin(allowed, expected):
    assert (
        versions({"Procfile": "web: python a", ".python-version": "3.11.9", **requires(allowed)})["python"] == expected
    )


RANGES = st.sampled_from(["*", "20", "20|22", ">=20.19.0,<21|>=22.12.0", ">20.1,!=20.19", "<=22.12", "20.19.1"])


@given(RANGES, RANGES, st.tuples(st.integers(19, 23), st.sampled_from([0, 1, 12, 19, 20]), st.integers(0, 2)))
def test_an_intersection_has_the_versions_of_both_ranges(one, other, version):
    is_inside = overlaps(one, other) and in_range(version, intersection(one, other))
    assert is_inside == (in_range(version, one) and in_range(version, other))


@pytest.mark.parametrize(
    ("engine", "files", "variables", "version"),
    [
        ("20.11.1", {"yarn.lock": ""}, {"YARN_IGNORE_ENGINES": "true"}, ">=20.11.1,<21"),
        ("20.11.1", {"yarn.lock": "__metadata:\n  version: 8"}, {}, ">=20.11.1,<21"),
        ("20.11.1", {".npmrc": "engine-strict=true"}, {"NPM_CONFIG_ENGINE_STRICT": "false"}, ">=20.11.1,<21"),
        ("20.11.1", {"pnpm-lock.yaml": "", "pnpm-workspace.yaml": "engineStrict: true"}, {}, "20.11.1"),
        ("20.x", {"yarn.lock": ""}, {}, "20"),
    ],
)
def test_a_widened_engine_is_not_enforced(engine, files, variables, version):
    found = manifest({**package("x", engines={"node": engine}, scripts={"start": "x"}), **files})
    assert (dict(found.env), found.packages.versions) == (variables, (("nodejs", version),))


def test_a_public_secret_key_is_generated_and_debug_gets_a_warning():
    variables = {"KEY": "changeme", "SESSION_SECRET": "changeme", "STRIPE_SECRET_KEY": "x", "DEBUG": True}
    files = {**DJANGO, "requirements.txt": "django", "app.json": json.dumps({"env": variables})}
    files["site_/settings.py"] = "SECRET_KEY = os.environ['KEY']\nos.getenv('RENDER_EXTERNAL_HOSTNAME')"
    assert manifest(files).generated_secrets == ("SESSION_SECRET", "KEY")
    assert "changeme" not in detected(files)["manifest"]
    for part in ("KEY is generated", "SESSION_SECRET is generated", "DEBUG=true", "apps set my-shop env.RENDER_EXT"):
        assert part in warnings(files)


@pytest.mark.parametrize(
    ("value", "expected"), [("other", ("other", "")), ("{engine: main}", ("my-shop", "main")), (None, ("", ""))]
)
def test_a_stored_database_replaces_the_detected_one(value, expected):
    found = manifest(
        package("pg", scripts={"start": "x"}), stored={"database": value, "packages": "a>=1,<2, b"}, arguments=None
    )
    assert (found.database_app, found.engine) == expected
    assert found.packages.listed == (("a", ">=1,<2"), ("b", "*"))
