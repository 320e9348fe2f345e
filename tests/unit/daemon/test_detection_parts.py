"""Detection of projects with several parts, and of apps whose files name no start command."""

from __future__ import annotations

import io
import json
from argparse import Namespace
from typing import Any

import pytest

from cli.project.entry_choice import chosen_source, with_entry
from daemon.apps.detection.container_app import ComposeFound, Source
from daemon.apps.detection.entry_points import SeveralEntries
from mesh.errors import ManifestError, UsageError
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_detection import DJANGO, FASTAPI, FLASK, detected, manifest, package
from tests.unit.daemon.test_detection_volumes import kept

LISTENS = "app.listen(process.env.PORT)"
VITE_SCRIPTS = {"dev": "vite", "build": "vite build"}
VITE = {**package("react", devDependencies={"vite": "*"}, scripts=VITE_SCRIPTS, name="@shop/web"), "index.html": ""}
EXPRESS = {**package("express", "pg", scripts={"start": "node index.js"}, name="@shop/api"), "index.js": LISTENS}
PYTHON_API = {"requirements.txt": "fastapi\nuvicorn\nasyncpg", "main.py": FASTAPI}
NEXT = package("next", scripts={"build": "next build", "start": "next start"})


def inside(folder: str, files: dict[str, str]) -> dict[str, str]:
    return {f"{folder}/{path}": text for path, text in files.items()}


def warnings(files: dict[str, str], **options: Any) -> str:
    return "\n".join(detected(files, **options)["warnings"])


def kind_of(files: dict[str, str]) -> str:
    return next((one["value"] for one in detected(files)["choices"] if one["key"] == "kind"), "")


@pytest.mark.parametrize(("code", "root"), [(LISTENS, "dist"), (f'app.use(express.static("dist")); {LISTENS}', ".")])
def test_the_server_beside_a_front_end_runs(code: str, root: str) -> None:
    scripts = VITE_SCRIPTS | {"server": "nodemon server/index.js", "seed": "node server/seed.js"}
    files = {**package("express", "vite", scripts=scripts), "index.html": "", "server/index.js": code}
    found = manifest(files | {"server/seed.js": LISTENS})
    assert (found.runtime, found.command, found.build) == ("process", "node server/index.js", "npm run build")
    assert found.root == root
    assert manifest(files, source=Source("site")).runtime == "static"


@pytest.mark.parametrize(
    "files",
    [
        {"server.js": f"app.use(signIn, express.static(config.pages)); {LISTENS}", "config.js": "pages: './dist'"},
        {"server.js": 'app.use(signIn); require("vite-express").listen(app, process.env.PORT)'},
    ],
)
def test_no_file_server_bypasses_a_server_that_serves_its_front_end(files: dict[str, str]) -> None:
    scripts = VITE_SCRIPTS | {"start": "node server.js"}
    assert manifest({**package("express", "vite", scripts=scripts), "index.html": "", **files}).root == "."


def test_a_server_dependency_without_an_entry_point_is_named() -> None:
    files = {**package("express", "vite", scripts=VITE_SCRIPTS), "index.html": ""}
    assert manifest(files).runtime == "static"
    assert "depends on the server express" in warnings(files)


@pytest.mark.parametrize(
    ("files", "lists", "build"),
    [
        (package("esbuild", scripts={"build": "esbuild"}), ("package.json",), "npm run build"),
        (
            package("tailwindcss", scripts={"build:css": "x", "build:js": "x --watch"}),
            ("package.json",),
            "npm run build:css",
        ),
        (package("bootstrap"), ("package.json",), ""),
        (package(devDependencies={"prettier": "*"}), (), ""),
        (
            inside("theme/src", {**package("tailwindcss", scripts={"build": "x"}), "yarn.lock": ""}),
            ("theme/src/package.json",),
            "(cd theme/src && yarn run build)",
        ),
        (inside("docs", VITE) | inside("tests/e2e", EXPRESS) | inside("junk", {"package.json": "{"}), (), ""),
    ],
)
def test_the_node_packages_of_a_python_app_are_installed_and_built(files, lists, build) -> None:
    files = {"requirements.txt": "flask\ngunicorn", "app.py": FLASK, **files}
    found = manifest(files)
    assert (found.install, found.also_install, found.build, found.root) == ("requirements.txt", lists, build, ".")
    assert ("nodejs" in dict(found.packages.versions), warnings(files)) == (bool(lists), "")


def test_a_front_end_is_built_before_django_collects_it() -> None:
    settings = "STATIC_ROOT = 's'\nSTATICFILES_DIRS = [BASE_DIR / 'frontend/dist']"
    files = {**DJANGO, "requirements.txt": "django\ngunicorn", "site_/settings.py": settings}
    found = manifest(files | inside("frontend", VITE))
    assert found.build == "(cd frontend && npm run build) && python manage.py collectstatic --noinput"
    assert found.root == "."


@pytest.mark.parametrize(("back", "front"), [("backend", "frontend"), ("server", "client"), ("apps/api", "apps/web")])
@pytest.mark.parametrize(("server", "start"), [(EXPRESS, "npm start"), (PYTHON_API, "uvicorn main:app")])
def test_sibling_folders_become_one_app(back: str, front: str, server: dict[str, str], start: str) -> None:
    files = inside(back, server) | inside(front, VITE)
    found = manifest(files)
    assert found.command.startswith(f"cd {back} && {start}")
    assert (found.install, found.also_install) == (f"{back}/{next(iter(server))}", (f"{front}/package.json",))
    assert (found.build, found.root, found.spa) == (f"(cd {front} && npm run build)", f"{front}/dist", True)
    assert (found.name, found.has_database, warnings(files)) == ("my-shop", True, "")


def test_a_site_at_the_top_gets_the_server_of_a_subfolder() -> None:
    found = manifest(VITE | inside("server", EXPRESS))
    assert (found.command, found.build, found.root) == ("cd server && npm start", "npm run build", "dist")
    assert (found.install, found.also_install) == ("server/package.json", ("package.json",))


def test_a_front_end_of_plain_files_needs_no_build() -> None:
    found = manifest(inside("backend", EXPRESS) | {"frontend/index.html": "", "frontend/app.js": ""})
    assert (found.root, found.spa, found.also_install, found.build) == ("frontend", False, (), "")


@pytest.mark.parametrize(
    ("top", "command", "release"),
    [
        (package(scripts={"start": "npm start --prefix server"}), "npm start", ""),
        (package(scripts={"start": "concurrently npm:a npm:b", "a": "cd server && x", "b": "cd client && x"}), "", ""),
        ({"Procfile": "web: node server/index.js\nrelease: ./migrate"}, "node server/index.js", "./migrate"),
    ],
)
def test_a_command_at_the_top_is_kept_unless_it_starts_a_development_server(top, command, release) -> None:
    found = manifest(top | inside("server", EXPRESS) | inside("client", VITE))
    assert (found.command, found.release_command) == (command or "cd server && npm start", release)
    assert (found.install, found.has_database, found.root) == ("server/package.json", True, "client/dist")


def test_a_build_script_at_the_top_replaces_the_builds_that_it_runs() -> None:
    top = package("express", scripts={"start": "node s.js", "build": "npm run build --prefix client"})
    found = manifest(top | {"s.js": "app.use(express.static('client/dist'))"} | inside("client", VITE))
    assert (found.build, found.also_install, found.root) == ("npm run build", ("client/package.json",), ".")


@pytest.mark.parametrize(
    ("top", "install", "manager"),
    [
        (package(workspaces=["apps/*", "packages/*"]), "package.json", "npm"),
        (package(workspaces={"packages": ["**"]}) | {"yarn.lock": ""}, "package.json", "yarn"),
        (package() | {"pnpm-lock.yaml": "", "pnpm-workspace.yaml": "packages: ['*/*']"}, "package.json", "pnpm"),
        (package(workspaces=["apps/*", "packages/*"]) | {"bun.lock": ""}, "bun.lock", "bun"),
    ],
)
def test_a_workspace_is_installed_once_and_built_in_order(top: dict[str, str], install: str, manager: str) -> None:
    built = {"build": "tsc"}
    files = top | inside("apps/web", VITE)
    files |= inside("apps/api", package("hono", "@shop/db", scripts=built | {"start": "node dist/index.js"}))
    files |= inside("packages/db", package("@shop/types", "pg", name="@shop/db", scripts=built))
    files |= inside("packages/types", package(name="@shop/types", scripts=built))
    files |= inside("packages/cli", package(name="@shop/cli", scripts=built))
    found = manifest(files)
    steps = [f"(cd {folder} && {manager} run build)" for folder in ("apps/web", "packages/types", "packages/db")]
    assert found.build == " && ".join([*steps, f"cd apps/api && {manager} run build"])
    assert (found.install, found.also_install, found.command) == (install, (), "cd apps/api && npm start")
    assert (found.has_database, found.packages.listed) == (True, ())
    root = json.loads(top["package.json"]) | {"scripts": {"build": "turbo run build"}}
    assert manifest(files | {"package.json": json.dumps(root)}).build == f"{manager} run build"


def test_with_two_servers_the_user_chooses_and_the_other_is_named() -> None:
    files = inside("backend", PYTHON_API) | inside("frontend", NEXT)
    with pytest.raises(SeveralEntries, match="--entry backend") as caught:
        detected(files | inside("server", EXPRESS))
    assert list(caught.value.choices) == ["backend", "frontend", "server"]
    chosen = Source("app", entry="./backend/")
    command = manifest(files, source=chosen).command
    assert command.startswith("cd backend && uvicorn")
    assert "`freecloud deploy --entry frontend --name my-shop-frontend`" in warnings(files, source=chosen)
    assert manifest(files, source=Source("app", command=command)).command == command


def test_an_api_and_a_front_end_that_is_a_server_run_together() -> None:
    front = NEXT | {".env.example": "NEXT_PUBLIC_API_URL=http://localhost:4000/v1\nNEXTAUTH_URL=http://localhost:3000"}
    files = inside("backend", PYTHON_API) | inside("frontend", front)
    found, alone = manifest(files), manifest(files, source=Source("app", entry="backend"))
    start = "freecloud-front --port 3000 --api-port 4000 --api-path /api 'cd frontend && npm start'"
    assert found.command == f"{start} '{alone.command}'"
    assert dict(found.env) == {"NEXT_PUBLIC_API_URL": "http://localhost:4000/v1"}
    assert (found.also_install, found.url_variable) == (("frontend/package.json",), "NEXTAUTH_URL")
    assert found.build.endswith("(cd frontend && npm run build)")
    assert (found.has_database, warnings(files)) == (True, "")
    assert manifest(files, source=Source("app", command=found.command)).command == found.command


def test_an_api_behind_a_front_end_keeps_its_fixed_port_and_its_folder() -> None:
    api = EXPRESS | {"index.js": 'const multer = require("multer"); multer({dest: "uploads"}); app.listen(3000)'}
    files = inside("api", api) | inside("web", NEXT | {"app/api/ping/route.js": ""})
    assert manifest(files).command.startswith("freecloud-front --port 3100 --api-port 3000 'cd web")
    assert kept(files) == ["api/uploads/"]


def test_a_server_beside_the_app_at_the_top_is_named() -> None:
    assert "does not start the Python server of api" in warnings(NEXT | inside("api", PYTHON_API))
    running = Source("app", command="cd api && uvicorn main:app")
    assert manifest(NEXT | inside("api", PYTHON_API), source=running).command.startswith(running.command)
    assert warnings({"requirements.txt": "fastapi"} | inside("api", PYTHON_API)) == ""  # it is the app
    files = PYTHON_API | EXPRESS
    assert "--entry package.json" in warnings(files)
    assert manifest(files, source=Source("app", entry="package.json")).command == "npm start"


def test_copied_packages_and_committed_output_are_not_built() -> None:
    library = package("rollup", scripts={"build": "rollup"}, files=["dist"])
    files = EXPRESS | inside("chart", library) | inside("static/js/editor", VITE)
    assert manifest(files).also_install == ()
    files |= inside("client", VITE | {"dist/index.html": ""})
    assert (manifest(files).also_install, manifest(files).build, manifest(files).root) == ((), "", "client/dist")
    assert "client/dist is in the source" in warnings(files)
    assert manifest(files | {"client/.gitignore": "/dist/\n"}).also_install == ("client/package.json",)


def test_a_terminal_is_asked_for_the_entry_point(monkeypatch: pytest.MonkeyPatch) -> None:
    files, options = {"bot.py": "x", "worker.py": "x"}, Namespace(entry=None, json=False, dockerfile=None)
    monkeypatch.setattr("sys.stdin", io.StringIO("2\n"))

    def command() -> str:
        return manifest(files, source=chosen_source(options, Source())).command

    with pytest.raises(SeveralEntries):
        with_entry(options, command)
    monkeypatch.setattr("cli.providers.prompts.can_ask", lambda: True)
    assert with_entry(options, command) == "python worker.py"


def test_a_site_does_not_hide_the_pages_of_a_server() -> None:
    files = {"requirements.txt": "flask", "app.py": FLASK, "templates/index.html": ""} | inside("admin", VITE)
    assert manifest(files).root == "."
    assert "`freecloud apps set my-shop root=admin/dist spa=true`" in warnings(files)


@pytest.mark.parametrize("back", [{"backend/pom.xml": ""}, {"Gemfile": ""}, {"server/index.php": ""}])
def test_a_site_is_not_deployed_without_a_back_end_that_cannot_be_started(back: dict[str, str]) -> None:
    assert manifest(inside("client", VITE)).root == "client/dist"
    with pytest.raises(UsageError, match="cannot tell how to start"):
        detected(inside("client", VITE) | back)


@pytest.mark.parametrize(
    ("files", "address"),
    [
        ({"src/api.ts": 'import.meta.env.VITE_API_URL || "http://localhost:5000/api"'}, "/api"),
        ({"src/api.ts": "import.meta.env.VITE_API_URL ?? 'http://127.0.0.1:5000'"}, "/."),
        ({"src/api.ts": "import.meta.env.VITE_API_URL", ".env.example": "VITE_API_URL=http://localhost:80/v1"}, "/v1"),
        ({"src/api.ts": 'import.meta.env.VITE_API_URL || "/api"'}, "/api"),
        ({"src/api.ts": "import.meta.env.VITE_API_URL", ".env.example": "VITE_API_URL=/v2"}, "/v2"),
        (
            {"src/pages/a/b/Notes.tsx": "import.meta.env.VITE_API_URL", ".env": "VITE_API_URL=http://localhost/v3"},
            "/v3",
        ),
        ({"src/a.ts": "env.VITE_API_URL", "index.html": '<link href="%VITE_API_URL%">'}, "http://localhost:8000"),
        ({"src/env.ts": "env.VITE_API_URL; z.object({VITE_API_URL: z.url()})"}, "http://localhost:8000"),
        ({"src/api.ts": "import.meta.env.VITE_API_URL", ".env.example": "VITE_API_URL=https://example.com"}, None),
    ],
)
def test_the_front_end_is_pointed_at_its_own_host(files: dict[str, str], address: str | None) -> None:
    assert dict(manifest(inside("server", EXPRESS) | inside("client", VITE | files)).env).get("VITE_API_URL") == address


def test_a_fixed_local_address_in_the_front_end_gets_a_warning() -> None:
    files = inside("server", EXPRESS) | inside("client", VITE | {"src/api.js": "fetch('http://localhost:5000/a')"})
    serving = {"server/index.js": f'app.use(express.static("../client/dist")); {LISTENS}'}
    assert "client/src/api.js names http://localhost:5000/a" in warnings(files | serving)
    assert "is not the API's port 4000" in warnings(files | {"server/index.js": "app.listen(4000)"})


@pytest.mark.parametrize(
    ("front", "options"),
    [
        ({"src/pages/Notes.jsx": "fetch(`http://localhost:5000/a`)"}, "5000"),
        (
            {"vite.config.ts": r"target: 'http://localhost:81', rewrite: (path) => path.replace(/^\/api/, ''),"},
            "8000 --api-prefix /api",
        ),
        ({"vite.config.js": 'rewrite: p => p.replace("/a/b/", "/")'}, "8000 --api-prefix /a/b"),
        ({"vite.config.js": r"rewrite: p => p.replace(/^\/api/, '/api')"}, ""),
    ],
)
def test_a_site_keeps_the_addresses_that_it_has_in_development(front: dict[str, str], options: str) -> None:
    files = inside("server", EXPRESS) | inside("client", VITE | front)
    start = f"freecloud-front --port 5173 --api-port {options} --root client/dist --spa 'cd server && npm start'"
    assert manifest(files).command == (start if options else "cd server && npm start")
    assert warnings(files) == ""


def test_a_proxy_that_adds_to_a_path_gets_a_warning() -> None:
    front = VITE | {"vite.config.js": r"rewrite: p => p.replace(/^\/api/, '/v1')"}
    assert "rewrites paths" in warnings(inside("server", EXPRESS) | inside("client", front))


def test_a_container_keeps_its_precedence_unless_it_is_only_a_database() -> None:
    files = inside("server", EXPRESS) | inside("client", VITE)
    assert manifest(files | {"Dockerfile": "FROM node"}).container is not None
    with pytest.raises(ComposeFound):
        detected(files | {"compose.yaml": "services: {api: {build: server}, db: {image: postgres}}"})
    assert manifest(files | {"compose.yaml": "services: {db: {image: 'postgres:17'}}"}).root == "client/dist"
    optional = "services: {db: {image: postgres}, api: {build: server, profiles: [full]}}"
    assert manifest(files | {"compose.yaml": optional}).root == "client/dist"


def test_a_folder_of_unrelated_projects_is_no_project() -> None:
    with pytest.raises(UsageError, match="found no app"):
        detected(inside("shop", EXPRESS))
    assert manifest(inside("shop", EXPRESS) | {"README.md": ""}).command == "cd shop && npm start"


BUN_SERVER = "Bun.serve({ fetch })"


@pytest.mark.parametrize(
    ("files", "command", "packages"),
    [
        (
            package(scripts={"dev": "bun --watch src/index.ts"}) | {"src/index.ts": BUN_SERVER},
            "bun src/index.ts",
            "bun",
        ),
        (package("tsx", scripts={"dev": "tsx watch --env-file=.env a.ts"}) | {"a.ts": "x"}, "npx tsx a.ts", ""),
        (
            package(scripts={"dev": "nodemon -r ./env.js web"}) | {"web.js": "x", "env.js": "x"},
            "node -r ./env.js web.js",
            "",
        ),
        (package("discord.js") | {"bot.js": "x", "deploy-commands.js": "x", "seed.js": "x"}, "node bot.js", ""),
        (package("tsx") | {"src/app.ts": "export default app", "src/server.ts": LISTENS}, "npx tsx src/server.ts", ""),
        ({"main.ts": "Deno.serve(f)"}, "deno run -A main.ts", "deno"),
        ({"deno.json": '{"tasks": {"start": "x"}}'}, "deno task start", "deno"),
        ({"requirements.txt": "redis", "poll.py": "x", "reset_db.py": "x", "test_poll.py": "x"}, "python poll.py", ""),
        ({"requirements.txt": "redis", "a.py": "if __name__ == '__main__':", "b.py": "x"}, "python a.py", ""),
        ({"requirements.txt": "redis", "src/shop/__main__.py": "x"}, "PYTHONPATH=src python -m shop", ""),
        ({"bot.py": "x"}, "python bot.py", ""),
    ],
)
def test_the_only_entry_point_is_started(files: dict[str, str], command: str, packages: str) -> None:
    found = manifest(files)
    assert (found.command, "".join(dict(found.packages.listed)), kind_of(files)) == (command, packages, "auto")


@pytest.mark.parametrize("name", ["seed", "seedUsers", "reset-db", "db_reset", "test", "drop_tables", "migrate"])
def test_a_seed_a_reset_or_a_test_is_never_started(name: str) -> None:
    for files in (
        {"requirements.txt": "redis", f"{name}.py": "if __name__ == '__main__':"},
        package("pg", scripts={"dev": f"node {name}.js"}) | {f"{name}.js": LISTENS},
    ):
        with pytest.raises(UsageError, match="cannot tell how to start the app"):
            detected(files)


def test_several_entry_points_are_listed_with_the_flag() -> None:
    files = {"requirements.txt": "redis", "bot.py": "x", "worker.py": "x"}
    with pytest.raises(SeveralEntries, match=r"bot\.py.*worker\.py.*--entry bot\.py") as caught:
        detected(files)
    assert caught.value.stable_code == "detect.unknown"
    assert manifest(files, source=Source("app", entry="worker.py")).command == "python worker.py"
    assert manifest(files, source=Source("app", command="python worker.py")).command == "python worker.py"


@pytest.mark.parametrize("entry", ["missing.py", "../bot.py", "/bot.py", "notes.txt", "a;b.py"])
def test_an_invalid_entry_point_is_refused(entry: str) -> None:
    with pytest.raises(UsageError, match="invalid entry point"):
        detected({"bot.py": "x", "notes.txt": "", "a;b.py": "x"}, source=Source("app", entry=entry))


@pytest.mark.parametrize(
    ("files", "packages"),
    [
        ({"Procfile": "web: A=b exec deno run main.ts"}, "deno"),
        (package("x", scripts={"start": "npm run serve", "serve": "bun a.ts"}), "bun"),
        (package("x", scripts={"start": "bun a.ts"}), ""),  # the install fetches it from npm
        (package("deno") | {"Procfile": "web: deno run a.ts"}, ""),
        ({"Procfile": "web: ./serve --with deno"}, ""),
    ],
)
def test_a_runtime_that_a_command_names_is_fetched(files: dict[str, str], packages: str) -> None:
    assert "".join(dict(manifest(files).packages.listed)) == packages


@pytest.mark.parametrize(
    "line", ["also_install: [a/package.json]", "raise_versions: true", "root: dist", "install: bun.lock"]
)
def test_the_keys_for_parts_are_stored(line: str) -> None:
    parsed = parse(f"name: a\ncommand: b\n{line}\n")
    assert decode_manifest(encode_manifest(parsed)) == parsed != parse("name: a\ncommand: b")


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("also_install: [requirements.txt]", "takes only package.json"),
        ("also_install: ../package.json", "inside the source"),
        ("root: ./", "would publish the server's source"),
        ("root: dist\nkind: worker", "does not apply to a worker"),
    ],
)
def test_a_mistake_in_those_keys_is_explained(lines: str, message: str) -> None:
    with pytest.raises(ManifestError, match=message):
        parse(f"name: a\ncommand: b\n{lines}\n")
