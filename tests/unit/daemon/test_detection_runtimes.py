"""Detection chooses versions, uv, Go and the starters."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from daemon.apps.detection.existing_app import app_names
from daemon.apps.detection.version_syntax import node_range, python_pin, python_range
from mesh.errors import UsageError
from scheduler.manifest.version_ranges import parse_range
from tests.unit.daemon.test_detection import FASTAPI, FLASK, detected, manifest, package, pyproject

PYTHON = {"Procfile": "web: python app.py"}
NODE = package("express", scripts={"start": "node app.js"})
MAIN = 'package main\n\nfunc main() {\n\tos.Getenv("PORT")\n}\n'
GO_MOD = {"go.mod": "module example.test/team/shop/v2\n\ngo 1.22\n"}


def requires(text):
    return {"pyproject.toml": f"[project]\nname = 'x'\nrequires-python = '{text}'\n"}


def versions(files):
    return dict(manifest(files).packages.versions)


def warnings(files, **options):
    return "\n".join(detected(files, **options)["warnings"])


@pytest.mark.parametrize(
    ("translate", "text", "expected"),
    [
        (python_range, ">= 3.10, < 3.13", ">=3.10,<3.13"),
        (python_range, "~=3.11", ">=3.11,<4"),
        (python_range, "~=3.11.2", ">=3.11.2,<3.12"),
        (python_range, "==3.12.*", "3.12"),
        (python_range, ">=3.9,!=3.9.7,<=3.12", ">=3.9,!=3.9.7,<3.13"),
        (python_range, "^3.10", ">=3.10,<4"),
        (python_range, "~3.10 || >=3.13.0rc1", "3.10|>=3.13.0"),
        (python_pin, "python-3.10.14", "3.10"),
        (python_pin, "cpython@3.13", "3.13"),
        (python_pin, "3.12.1/envs/shop", "3.12"),
        (node_range, "22.x", "22"),
        (node_range, "v20.11.1", ">=20.11.1,<21"),
        (node_range, "^20.19.0 || >=22.12.0", ">=20.19.0,<21|>=22.12.0"),
        (node_range, "~16.13.0", ">=16.13.0,<16.14"),
        (node_range, "18 - 20", ">=18,<21"),
        (node_range, ">18 <=22.x", ">=19,<23"),
        (node_range, "lts/*", "22|24"),
        (node_range, "lts/Iron", "20"),
        (node_range, "node", "*"),
    ],
)
def test_a_version_is_translated(translate, text, expected):
    assert translate(text) == expected


@given(st.text("0123.x*<>=!~^|, -v", max_size=20), st.sampled_from([python_pin, python_range, node_range]))
def test_a_translation_is_a_valid_range_or_a_value_error(text, translate):
    try:
        translated = translate(text)
    except ValueError:
        return
    assert parse_range(translated)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, None),
        ({".python-version": "\ufeff# ours\r\n3.13.1\r\n3.12", "runtime.txt": "python-3.9.1"}, "3.13"),
        ({".python-version": "3.13", **requires(">=3.10")}, "3.13"),
        ({"runtime.txt": "python-3.10.4"}, "3.10"),
        ({".tool-versions": "nodejs 20.1.0\npython 3.12.4 3.11.9"}, "3.12"),
        ({"Pipfile": "[requires]\npython_version = '3.10'"}, "3.10"),
        (requires(">=3.12"), ">=3.12"),
        ({"pyproject.toml": "[tool.poetry.dependencies]\npython = '^3.12'"}, ">=3.12,<4"),
        ({"uv.lock": 'version = 1\nrequires-python = ">=3.13"\n', **pyproject("flask")}, ">=3.13"),
        ({"requirements.txt": "Django==6.0.1"}, ">=3.12"),
        ({"requirements.txt": "django>=5.2,<6.1\ndjango-cors-headers==7"}, None),
        ({"requirements.txt": "django~=6.0", **requires(">=3.10,<3.14")}, ">=3.12,<3.14"),
    ],
)
def test_the_python_version_comes_from_the_projects_files(files, expected):
    assert versions({**PYTHON, **files}).get("python") == expected


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, "*"),
        ({".nvmrc": "lts/jod\n", **package("x", engines={"node": ">=18"})}, "22"),
        ({".node-version": "24", ".nvmrc": "20"}, "24"),
        (package("x", volta={"node": "22.3.0"}), ">=22.3.0,<23"),
        ({".tool-versions": "nodejs 22.3.0"}, ">=22.3.0,<23"),
        (package("x", engines={"node": "20.x"}), "20"),
        (package(devDependencies={"vite": "^7.0.4"}), ">=20.19"),
        (package(devDependencies={"next": "16.0.1"}, engines={"node": "18 || 20 || 22"}), ">=20.19,20|22"),
    ],
)
def test_the_nodejs_version_comes_from_the_projects_files(files, expected):
    assert versions({**package("x"), "Procfile": "web: node app.js", **files}) == {"nodejs": expected}


def test_an_unusable_or_contradicted_version_gets_a_warning():
    files = {**PYTHON, ".python-version": "my-venv", "runtime.txt": "python-3.9.1", **requires(">=3.12")}
    assert versions(files) == {"python": ">=3.12"}
    assert "ignoring 'my-venv' in .python-version" in warnings(files)
    assert "runtime.txt asks for Python 3.9, but requires-python in pyproject.toml needs >=3.12" in warnings(files)
    files = {**PYTHON, "requirements.txt": "flask", "pyproject.toml": "requires-python = >=3.12"}
    assert "pyproject.toml:1: invalid TOML" in warnings(files)


def test_uv_installs_a_locked_project_and_its_workspace():
    files = {**pyproject("fastapi[standard]"), "uv.lock": "", "requirements.txt": "fastapi", "main.py": FASTAPI}
    assert manifest(files).install == "uv.lock"
    assert manifest({**files, **pyproject()}).install == "requirements.txt"
    assert manifest({**files, "Procfile": "web: uv run --frozen main.py"}).command == "python main.py"
    found = manifest(
        {
            "pyproject.toml": "[tool.uv.workspace]\nmembers = ['packages/*']",
            "uv.lock": "",
            "packages/api/pyproject.toml": pyproject("fastapi", "uvicorn", "psycopg")["pyproject.toml"],
            "packages/api/src/api/__init__.py": "",
            "packages/api/src/api/main.py": FASTAPI,
        }
    )
    assert (found.install, found.build, found.has_database) == ("uv.lock", "", True)
    assert (found.command.split()[1], dict(found.env)) == ("api.main:app", {"PYTHONPATH": "packages/api/src"})


def test_scripts_run_with_the_package_manager_of_the_lock_file():
    files = package("express", scripts={"build": "tsc", "start": "node a.js"})
    assert manifest({**files, "pnpm-lock.yaml": ""}).build == "pnpm run build"
    assert manifest({**files, "yarn.lock": "", ".yarnrc.yml": ""}).command == "yarn start"
    assert manifest({**files, "Procfile": "web: yarn start"}).command == "npm run start"


@pytest.mark.parametrize(
    ("files", "build", "command"),
    [
        ({"main.go": MAIN, "vendor/x/main.go": MAIN}, "bin/shop .", "bin/shop"),
        ({"lib.go": "package shop", "cmd/a/main.go": MAIN, "cmd/web/x.go": MAIN}, "bin/web ./cmd/web", "bin/web"),
        ({"main.go": MAIN, "Procfile": "web: shop -v"}, "bin/shop .", "bin/shop -v"),
        ({"main.go": MAIN, "Procfile": "web: ./server"}, "./server .", "./server"),
        ({"main.go": MAIN, "Procfile": "web: go run main.go"}, "bin/shop .", "bin/shop"),
        ({"main.go": MAIN, "cmd/api/main.go": MAIN, "Procfile": "web: bin/api"}, "bin/api ./cmd/api", "bin/api"),
    ],
)
def test_the_main_package_of_a_go_module_is_built(files, build, command):
    found = manifest({**GO_MOD, **package(devDependencies={"tailwindcss": "*"}), **files})
    assert (found.build, found.command, found.install) == (f"go build -o {build}", command, "")
    assert found.packages.versions == (("go", ">=1.22"),)


def test_go_mod_gives_the_toolchain_and_the_database():
    go_mod = "module shop\ngo 1.22.0\ntoolchain go1.23.4\nrequire (\n\tgithub.com/jackc/pgx/v5 v5.7.1\n)\n"
    found = manifest({"go.mod": go_mod, "main.go": MAIN})
    assert (found.packages.versions, found.has_database) == ((("go", ">=1.23.4"),), True)
    with pytest.raises(UsageError, match="a main package in the Go module"):
        detected({"go.mod": go_mod, "lib.go": "package shop"})


@pytest.mark.parametrize(
    ("files", "packages", "start"),
    [
        ({"Gemfile": "gem 'puma'", ".ruby-version": "3.4.1", "config.ru": ""}, {"ruby": "3.4"}, "bundle exec puma"),
        ({"composer.json": "{}", "public/index.php": ""}, {"php": "*"}, "php -S 127.0.0.1:$PORT -t public"),
        ({"pom.xml": "<java.version>17</java.version>"}, {"openjdk": "17", "maven": "*"}, "java "),
        ({"Cargo.toml": "[package]\nname = 'shop'"}, {"rust": "*"}, "bin/shop"),
    ],
)
def test_init_writes_a_start_for_other_languages_and_deploy_points_to_it(files, packages, start):
    found = manifest(files, arguments=None)
    assert packages.items() <= dict(found.packages.listed).items()
    assert found.command.startswith(start)
    with pytest.raises(UsageError) as caught:
        detected(files)
    assert "run `freecloud init`" in caught.value.hint


def test_sessions_in_one_process_get_sticky_and_sveltekit_gets_the_protocol():
    assert "sticky: true" in detected(package("socket.io", scripts={"start": "x"}))["manifest"]
    assert "sticky: true" in detected({"requirements.txt": "streamlit", "app.py": "import streamlit"})["manifest"]
    assert "sticky" not in detected({**package("socket.io"), "Procfile": "worker: node bot.js"})["manifest"]
    files = package("@sveltejs/adapter-node", scripts={"build": "vite build"})
    assert dict(manifest(files).env) == {"PROTOCOL_HEADER": "x-forwarded-proto"}


def test_the_choices_hide_secret_values():
    files = {**pyproject("flask", "gunicorn"), "app.py": FLASK, "uv.lock": "", ".python-version": "3.13"}
    files["app.json"] = json.dumps({"env": {"MODE": "live", "API_TOKEN": "hunter2"}})
    assert "hunter2" not in warnings(files) + str(detected(files)["choices"])


def test_a_detected_manifest_has_the_comment_that_the_previous_release_reads():
    assert "\n# detection rules 6\n" in detected(NODE)["manifest"]


def test_the_names_that_an_app_may_have():
    assert app_names("My Shop", "", "worker") == ["my-shop-worker", "my-shop"]
