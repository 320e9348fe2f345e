"""The deploy wizard, from a folder or an archive to an app that answers."""

import io
import json
import re
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from daemon.apps.source.identity import project_ids
from daemon.apps.source.source_files import select
from mesh.errors import ExhaustedError
from tests.e2e import notes_app
from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.removed_apps import purge_removed
from tests.tools.docs import ROOT

SERVER = """\
import http.server, json, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        paths = [os.path.join(top, name)[2:] for top, _, names in os.walk(".") for name in names]
        files = {path: os.access(path, os.X_OK) for path in paths}
        env = {name: value for name, value in os.environ.items() if name.startswith("WIZARD_")}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"files": files, "env": env}).encode())

http.server.HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""
START = {"server.py": SERVER, "Procfile": "web: python3 server.py\n"}

TRICKY = {
    **START,
    "Procfile": "web: ./start\nworker: sleep 600\n",
    "start": "#!/bin/sh\nexec python3 server.py\n",
    ".gitignore": "\ufeff*.log\r\n!keep.log\r\n/top.txt\r\nbuild/\r\n.env\r\ndocs/**/*.tmp\r\n[a-c]?.bak\r\n\\#x\r\n",
    ".env": "WIZARD_COLOR='dark blue'\nPORT=5000\n",
    "sub/.gitignore": "!build/\n!again.log\n/local\ncafé*\n".encode("utf-16"),
    "vendor/.gitignore": "!node_modules/\n",
    **dict.fromkeys(
        [
            *("a.log", "keep.log", "top.txt", "sub/top.txt", "build/out.js", "sub/build/out.js", "sub/again.log"),
            *("sub/other.log", "sub/local/x", "sub/deep/local/x", "sub/café.txt", "café.txt", "docs/a/b/c.tmp"),
            *("docs/c.tmp", "c.tmp", "a1.bak", "d1.bak", "#x", ".env.example", "sub/.env", ".DS_Store", "x.pyc"),
            *("node_modules/a/index.js", "vendor/node_modules/b.js", "env/pyvenv.cfg", "env/lib/x.py", "A.LOG"),
            *("__pycache__/x", "excluded.txt", "tracked.txt", "with space/<b>.txt", f"{'long-' * 30}/ü.txt"),
        ],
        "",
    ),
}


def write(folder: Path, files: dict[str, str | bytes]) -> Path:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return folder


def tricky_repository(folder: Path) -> Path:
    write(folder, TRICKY)
    for words in ("init -q", "add tracked.txt", "remote add origin git@example.com:Team/Shop.git"):
        subprocess.run(["git", "-C", folder, *words.split()], check=True)
    return write(folder, {".git/info/exclude": "excluded.txt\ntracked.txt\n"})


def selected_by_cli(source: Path, project: Path) -> list[str]:
    return sorted(file.path.relative_to(source).as_posix() for file in select(source, project).files)


def choose(page: Page, source: Path) -> None:
    with page.expect_file_chooser() as chooser:
        click(page, "Choose a folder" if source.is_dir() else "Choose an archive")
    chooser.value.set_files(source)


def drop(page: Page, source: Path) -> None:
    expect(page.get_by_role("button", name="Choose a folder")).to_be_visible()
    session = page.context.new_cdp_session(page)
    data = {"items": [], "files": [str(source)], "dragOperationsMask": 1}
    for kind in ("dragEnter", "dragOver", "drop"):
        session.send("Input.dispatchDragEvent", {"type": kind, "x": 700, "y": 300, "data": data})


def click(page: Page, *buttons: str) -> None:
    for name in buttons:
        page.get_by_role("main").get_by_role("button", name=name, exact=True).last.click()


def review(page: Page) -> None:
    click(page, "Continue")
    plan(page)


def plan(page: Page) -> None:
    page.locator("form").get_by_role("button", name="Review").click()
    expect(page.get_by_role("list", name="Plan")).to_be_visible()


def included(page: Page) -> list[str]:
    page.get_by_text("Included (").click()
    return sorted(page.get_by_role("list", name="Included files").locator("li > :first-child").all_inner_texts())


def shown_command(page: Page):
    return page.locator("[data-copy=command]")


def answer_of(node: Daemon, app: str) -> dict:
    return json.loads(wait_until(f"{app} answers", lambda: (got := node.get(app))[0] == 200 and got[2]))


def secret_names(node: Daemon) -> set[str]:
    listed = node.client.get("/v1/secrets")
    return {each["name"] for each in listed["secrets"] + listed["app_secrets"] if each["name"].startswith("WIZARD_")}


@pytest.fixture
def wizard(page, mesh):
    """The wizard's first step. The apps and secrets that the test creates are removed afterwards."""
    visit(page, "/deploy")
    yield page
    node = mesh.nodes[0]
    for app in node.client.get("/v1/apps")["apps"]:
        if app["name"].startswith("wizard-") and "main_app" not in app:
            node.client.delete(f"/v1/apps/{app['name']}")
    for name in secret_names(node):
        node.client.delete(f"/v1/secrets/{name}")
    purge_removed(node)


def test_a_folder_without_a_manifest_is_deployed_with_the_files_that_the_cli_selects(wizard, mesh, tmp_path):
    page, node, folder = wizard, mesh.nodes[0], tricky_repository(tmp_path / "Wizard Shop")
    check_screen(page, "deploy-source")
    choose(page, folder)
    expect(page.get_by_label("Name")).to_have_value("wizard-shop")
    expect(page.get_by_text("this app leaves out worker of Procfile")).to_be_visible()
    page.get_by_text("Left out (").click()
    expect(page.get_by_role("list", name="Files left out")).to_contain_text("*.log in .gitignore")
    check_screen(page, "deploy-settings")

    click(page, "Continue", "Import .env")
    expect(page.get_by_label("Name of secret 1")).to_have_value("WIZARD_COLOR")
    check_screen(page, "deploy-secrets")
    plan(page)
    expect(page.get_by_text("PORT is skipped")).to_be_visible()
    expect(shown_command(page)).to_have_text("freecloud deploy --env-file .env")
    check_screen(page, "deploy-review")
    assert not secret_names(node)

    click(page, "Deploy wizard-shop")
    expect(page.get_by_text("wizard-shop is deployed")).to_be_visible()
    check_screen(page, "deploy-done")
    with page.expect_popup() as opened:
        page.get_by_role("link", name="wizard-shop.localhost").click()
    answer = json.loads(opened.value.locator("body").inner_text())
    assert sorted(answer["files"]) == selected_by_cli(folder, folder)
    assert [path for path, is_executable in answer["files"].items() if is_executable] == ["start"]
    assert answer["env"] == {"WIZARD_COLOR": "dark blue"}
    assert node.client.get("/v1/apps/wizard-shop")["project"] == project_ids(folder)[0]


def test_an_archive_gets_its_mistake_fixed_and_its_missing_secret(wizard, mesh, tmp_path):
    page, node, archive = wizard, mesh.nodes[0], tmp_path / "blog-main.zip"
    manifest = "# Our blog\r\nname: wizard-blog\r\nreplica: 1\r\nsource: src\r\ncommand: python3 server.py\r\n"
    with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as packed:
        packed.writestr("blog-main/app.yaml", f"{manifest}secrets: [WIZARD_KEY]\r\n".encode("utf-16"))
        packed.writestr("blog-main/src/server.py", SERVER)
        packed.writestr("blog-main/src/.env", "WIZARD_LEAK=1")
        packed.writestr("__MACOSX/blog-main/._app.yaml", "")
    choose(page, archive)
    expect(page.get_by_role("alert")).to_contain_text("app.yaml, line 3")
    click(page, "Show line 3")
    page.keyboard.type("# ")
    click(page, "Continue")
    page.locator("form").get_by_role("button", name="Review").click()
    expect(page.get_by_role("alert")).to_contain_text("enter a value for WIZARD_KEY")
    page.get_by_label("WIZARD_KEY").fill("s3cret-value")
    expect(page.get_by_label("WIZARD_KEY")).to_have_css("-webkit-text-security", "disc")
    plan(page)
    expect(shown_command(page)).to_have_text("freecloud secrets set WIZARD_KEY && freecloud deploy")
    with page.expect_download() as download:
        click(page, "Save app.yaml")
    assert download.value.path().read_text().startswith("# Our blog\nname: wizard-blog\n# replica: 1\n")
    assert "s3cret" not in page.content() + page.evaluate("JSON.stringify([localStorage, sessionStorage])")
    assert not secret_names(node)

    click(page, "Deploy wizard-blog")
    expect(page.get_by_text("wizard-blog is deployed")).to_be_visible()
    assert answer_of(node, "wizard-blog") == {"files": {"server.py": False}, "env": {"WIZARD_KEY": "s3cret-value"}}


@pytest.mark.nightly
def test_a_database_is_kept_and_the_settings_add_and_attach_volumes(wizard, mesh, tmp_path):
    page, node, app = wizard, mesh.nodes[0], "wizard-notes"
    source = notes_app.SOURCE.replace("data/notes.db", "notes.db")
    folder = write(tmp_path / app, {"notes.py": source, "Procfile": "web: exec python3 notes.py\n"})
    kept = page.get_by_role("list", name="Data that is kept")
    choose(page, folder)
    click(page, "Add or attach a volume")
    page.get_by_label("Volume name").fill("media")
    page.get_by_label("Volume path").fill("media")
    click(page, "Add volume")
    review(page)
    expect(kept).to_contain_text("keeps the file notes.db")
    expect(kept).to_contain_text("media keeps the folder media")
    check_screen(page, "deploy-data")
    click(page, f"Deploy {app}")
    expect(page.get_by_text("Release 1 is running")).to_be_visible()
    notes_app.ask(node, app, "/add/1")

    visit(page, f"/deploy?app={app}")
    choose(page, write(folder, {"app.yaml": f"name: {app}\ncommand: exec python3 notes.py\n"}))
    review(page)
    expect(kept).to_contain_text("keeps the file notes.db")
    click(page, f"Replace {app}")
    expect(page.get_by_text("Release 2 is running")).to_be_visible()
    assert notes_app.ask(node, app, "/notes") == [1]

    assert node.run("apps", "unset", app, "volumes", "--detach-data").status == 0

    def states():
        return sorted(volume["state"] for volume in node.client.get("/v1/volumes", app=app)["volumes"])

    wait_until("the volume is detached", lambda: states() == ["in-use", "unused"])
    visit(page, f"/apps/{app}/settings")
    expect(page.get_by_role("list", name="Volumes")).not_to_contain_text("media")
    expect(page.get_by_role("list", name="Volumes")).to_contain_text("keeps the file notes.db")
    click(page, "Add or attach a volume")
    page.get_by_role("group", name="New volume").get_by_label("Volume", exact=True).select_option("media")
    page.get_by_label("Volume path").fill("media")
    check_screen(page, "settings-volumes")
    click(page, "Attach volume")
    page.get_by_role("button", name="Review changes").click()
    page.get_by_role("dialog").get_by_role("button", name="Apply").click()
    expect(page.get_by_text(f"The changes to {app} are applied")).to_be_visible()
    assert states() == ["in-use"] * 2
    assert notes_app.ask(node, app, "/notes") == [1]


@pytest.mark.nightly
def test_a_failed_deploy_shows_the_reason_and_can_be_fixed(wizard, mesh, tmp_path):
    page = wizard
    manifest = "name: wizard-broken\nbuild: echo '<i>built</i>'\ncommand: python3 -c 'import no_such_module'\n"
    choose(page, write(tmp_path / "broken", {**START, "app.yaml": manifest}))
    review(page)
    click(page, "Deploy wizard-broken")
    expect(page.get_by_role("alert")).to_contain_text("The deploy of wizard-broken failed")
    expect(page.get_by_role("group", name="Last log lines")).to_contain_text("No module named 'no_such_module'")
    expect(page.get_by_role("group", name="Build output")).to_contain_text("<i>built</i>")
    check_screen(page, "deploy-failed")

    click(page, "Edit the settings")
    page.get_by_label("Start command").fill("python3 server.py")
    page.get_by_label("Memory").fill("lots")
    click(page, "Continue", "Show line 4")
    check_screen(page, "deploy-mistake")
    click(page, "Form")
    page.get_by_label("Memory").fill("")
    review(page)
    click(page, "Replace wizard-broken")
    visit(page, "/apps")
    expect(page.get_by_text("wizard-broken is deployed")).to_be_visible()
    visit(page, "/deploy")
    expect(page.get_by_text("Release 2 is running")).to_be_visible()
    assert "server.py" in answer_of(mesh.nodes[0], "wizard-broken")["files"]


@pytest.mark.nightly
def test_a_folder_without_git_is_recognized_at_its_second_deploy(wizard, mesh, tmp_path):
    page, folder = wizard, write(tmp_path / "wizard-again", START)
    choose(page, folder)
    review(page)
    click(page, "Deploy wizard-again")
    expect(page.get_by_text("Release 1 is running")).to_be_visible()

    page.reload()
    choose(page, write(folder, {"second": ""}))
    review(page)
    expect(page.get_by_label("Replace wizard-again with this project")).to_have_count(0)
    click(page, "Replace wizard-again")
    expect(page.get_by_text("Release 2 is running")).to_be_visible()
    assert "second" in answer_of(mesh.nodes[0], "wizard-again")["files"]


@pytest.mark.nightly
def test_another_project_replaces_an_app_only_when_asked_and_keeps_its_scale(wizard, mesh, tmp_path):
    page, node = wizard, mesh.nodes[0]
    assert node.run("deploy", str(write(tmp_path / "one" / "wizard-site", START))).status == 0
    assert node.run("apps", "scale", "wizard-site", "--replicas", "2").status == 0
    choose(page, write(tmp_path / "two" / "wizard-site", {**START, "second": ""}))
    expect(page.get_by_text("An app named wizard-site already exists")).to_be_visible()
    review(page)
    expect(page.get_by_role("button", name="Replace wizard-site")).to_be_disabled()
    expect(shown_command(page)).to_have_text("freecloud deploy --name wizard-site")
    check_screen(page, "deploy-replace")
    page.get_by_label("Replace wizard-site with this project").check()
    click(page, "Replace wizard-site")
    expect(page.get_by_text("Release 2 is running")).to_be_visible()
    assert node.client.get("/v1/apps/wizard-site")["replicas"] == 2

    visit(page, "/deploy?app=wizard-site")
    choose(page, write(tmp_path / "three", START))
    review(page)
    expect(page.get_by_role("button", name="Replace wizard-site")).to_be_enabled()


@pytest.mark.nightly
def test_a_further_process_and_a_failed_update_leave_the_main_app_serving(wizard, mesh, tmp_path):
    page, node = wizard, mesh.nodes[0]
    folder = write(tmp_path / "wizard-pair", {**START, "Procfile": "web: python3 server.py\nworker: sleep 600\n"})
    choose(page, folder)
    click(page, "Continue", "Paste a .env file")
    page.get_by_label("Variables").fill("export WIZARD_MODE=fast")
    check_screen(page, "deploy-paste")
    page.get_by_role("button", name="Import").click()
    plan(page)
    click(page, "Deploy wizard-pair", "Deploy the worker process")
    review(page)
    expect(page.get_by_text("lacks variables")).to_have_count(0)
    click(page, "Deploy wizard-pair-worker")
    expect(page.get_by_text("It has no URL")).to_be_visible()

    visit(page, "/deploy?app=wizard-pair")
    choose(page, folder)
    page.get_by_label("Start command").fill("no-such-command")
    check_screen(page, "deploy-update")
    click(page, "Continue", "Paste a .env file")
    page.get_by_label("Variables").fill("WIZARD_MODE=wrong")
    page.get_by_role("button", name="Import").click()
    plan(page)
    click(page, "Replace wizard-pair")
    expect(page.get_by_role("alert")).to_contain_text("rolled back to release 2")
    expect(page.get_by_text("WIZARD_MODE stay pending")).to_be_visible()
    assert node.run("apps", "restart", "wizard-pair").status == 0
    assert answer_of(node, "wizard-pair")["env"] == {"WIZARD_MODE": "fast"}

    visit(page, "/credentials/secrets")
    expect(page.get_by_text("Pending deploy")).to_be_visible()
    check_screen(page, "secrets-pending")
    click(page, "Discard the pending value of WIZARD_MODE of wizard-pair")
    page.get_by_role("button", name="Discard value").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_text("Pending deploy")).to_have_count(0)
    assert secret_names(node) == {"WIZARD_MODE"}


def test_detection_refuses_more_paths_than_a_source_may_have(mesh):
    request = {"folder": "site", "files": [], "listing": "\0".join(["index.html"] * 20_000)}
    assert mesh.nodes[0].client.post("/v1/apps/detect", request)["summary"] == "a static site"
    with pytest.raises(ExhaustedError, match="too many paths"):
        mesh.nodes[0].client.post("/v1/apps/detect", {**request, "listing": request["listing"] + "\0a"})


@pytest.mark.nightly
def test_a_dropped_folder_and_a_tar_with_links_give_the_files_that_the_cli_selects(wizard, tmp_path):
    page, folder = wizard, tricky_repository(tmp_path / "wizard-dropped")
    drop(page, folder)
    assert included(page) == selected_by_cli(folder, folder)

    for link, target in {"linked": "sub", "copy.txt": "c.tmp", "hidden": "a.log", "docs/up": "../vendor"}.items():
        (folder / link).symlink_to(target)
    for form in (tarfile.GNU_FORMAT, tarfile.PAX_FORMAT):
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w:gz", format=form) as packed:
            packed.add(folder, ".")
        click(page, "Start over")
        drop(page, write(tmp_path, {"wizard.tar.gz": content.getvalue() + bytes(700)}) / "wizard.tar.gz")
        assert included(page) == selected_by_cli(folder, folder)

    for source in ("sub", "build"):
        page.get_by_label("Source folder").evaluate("field => { field.closest('details').open = true }")
        page.get_by_label("Source folder").fill(source)
        paths = page.get_by_role("list", name="Included files").locator("li > :first-child")
        wanted = [file.path.relative_to(folder / source).as_posix() for file in select(folder / source, folder).files]
        expect(paths).to_have_text(wanted)


@pytest.mark.nightly
@pytest.mark.parametrize("example", ["flask", "vite", "express", "fastapi"])
def test_an_example_gets_the_manifest_that_the_cli_detects(wizard, mesh, tmp_path, example):
    page, folder = wizard, shutil.copytree(ROOT / "examples" / example, tmp_path / f"wizard-{example}")
    write(folder, {f"assets/{number}.txt": "" for number in range(1200)})  # more than an array in a request may hold
    choose(page, folder)
    expect(page.get_by_text(re.compile(r"^1,2\d\d files"))).to_be_visible()
    check_screen(page, f"deploy-{example}")
    review(page)
    with page.expect_download() as download:
        click(page, "Save app.yaml")
    assert mesh.nodes[0].run("init", str(folder)).status == 0
    assert download.value.path().read_text() == (folder / "app.yaml").read_text()


@pytest.mark.nightly
def test_a_deploy_is_followed_through_another_node_when_its_node_dies(blank_page, own_mesh, tmp_path):
    page, (first, second, _) = blank_page, own_mesh.start(3)
    assert first.run("nodes", "label", "n2", "role=web").status == 0
    manifest = "name: slow\nconstraints: {role: web}\nbuild: echo building; sleep 15\ncommand: python3 server.py\n"
    sign_in(page, first)
    visit(page, "/deploy")
    choose(page, write(tmp_path / "slow", {**START, "app.yaml": manifest}))
    review(page)
    click(page, "Deploy slow")
    expect(page.get_by_role("group", name="Build output")).to_contain_text("\nbuilding")
    check_screen(page, "deploy-running")
    first.kill_daemon()
    expect(page.get_by_text("The connection to n1 was lost during the deploy")).to_be_visible()
    expect(page.get_by_text("Release 1 is running")).to_be_visible()
    check_screen(page, "deploy-failover")
    assert "server.py" in answer_of(second, "slow")["files"]
