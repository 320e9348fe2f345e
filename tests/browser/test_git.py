"""A private repository is deployed from the page and its next commit goes live. The app is then run from the page."""

import re

import httpx
import pytest
from playwright.sync_api import expect

from tests.browser.test_app_settings import apply_changes, open_terminal, type_line
from tests.browser.test_apps import button, open_tab, submit
from tests.browser.test_sql import run
from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.cluster import freecloud, wait_until
from tests.e2e.git_server import AUTHOR, TOKEN, git_server

DEPLOY_MS = 120_000
SUBJECT = "<img src=x onerror=alert(1)> Say two"

MANIFEST = """\
name: shop
command: python3 app.py
database: true
resources: {cpu: 0.1, disk: 64Mi}
"""

SHOP = """\
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{open('version').read()} {os.environ['GREETING']}".encode())

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def deploy_private_repository(page, url: str) -> None:
    visit(page, "/deploy")
    page.get_by_label("Or deploy a Git repository").fill(url)
    page.get_by_label("Secret variables").fill("GREETING=hello\n")
    button(page, "Deploy the repository").click()
    refusal = page.get_by_text(re.compile("it is private or does not exist", re.IGNORECASE))
    expect(refusal).to_be_visible(timeout=DEPLOY_MS)
    page.get_by_label("Access token").fill(TOKEN)
    button(page, "Deploy the repository").click()
    expect(page.get_by_text("shop is deployed")).to_be_visible(timeout=DEPLOY_MS)
    check_screen(page, "wizard-git")
    page.get_by_role("link", name="View the app").click()


def push(page, repository, version: str) -> None:
    """Commit, send the webhook that the page names, and wait until the page shows the commit as deployed."""
    button(page, "Webhook").click()
    url, secret = (page.locator(f"[data-copy={name}]").inner_text() for name in ("URL", "secret"))
    page.keyboard.press("Escape")
    commit = repository.commit({"version": version}, SUBJECT)
    httpx.post(url, headers={"X-Gitlab-Token": secret}, trust_env=False).raise_for_status()
    expect(page.get_by_text(f"Commit {commit[:12]}: deployed")).to_be_visible(timeout=DEPLOY_MS)


def change_memory_and_a_variable(page) -> None:
    open_tab(page, "Settings")
    page.get_by_label("Memory", exact=True).fill("192Mi")
    open_tab(page, "Variables")
    button(page, "Edit GREETING").click()
    page.get_by_role("dialog").get_by_label("Value").fill("welcome")
    submit(page, "Add to changes")
    button(page, "Review changes").click()
    apply_changes(page)


def make_a_table_and_edit_its_row(page) -> None:
    page.get_by_role("navigation", name="Main").get_by_role("link", name="SQL").click()
    page.get_by_role("combobox", name="Run as").select_option("shop")
    run(page, "CREATE TABLE guests (id int PRIMARY KEY, name text); INSERT INTO guests VALUES (1, 'first')")
    expect(page.get_by_text("INSERT 0 1")).to_be_visible()
    visit(page, "/sql/tables?database=freecloud&schema=app_shop&table=guests")
    button(page, "Edit row 1").click()
    page.get_by_role("dialog").get_by_label("name", exact=True).fill("second")
    submit(page, "Save")
    expect(page.get_by_role("cell", name="second")).to_be_visible()


def test_a_private_repository_is_deployed_followed_and_run_from_the_page(blank_page, own_mesh, tmp_path):
    page = blank_page
    with git_server(tmp_path) as server:
        node = own_mesh.start(3, "--local-git-hosts", server.host)[-1]
        repository = server.repository("private/shop")
        repository.commit({"app.yaml": MANIFEST, "app.py": SHOP, "version": "one"})
        (backups := tmp_path / "backups").mkdir()
        words = ("backup", "schedule", "set", str(backups), "--cron", "@yearly")
        done = freecloud(*words, home=own_mesh.nodes[0].home, extra={"FREECLOUD_BACKUP_PASSPHRASE": "correct horse"})
        assert done.status == 0, done.err
        sign_in(page, node)

        deploy_private_repository(page, repository.url)
        push(page, repository, "two")
        expect(page.get_by_role("row").filter(has_text=SUBJECT)).to_contain_text(AUTHOR)
        assert node.get("shop")[2] == b"two hello"
        button(page, "Pause").click()
        expect(page.get_by_text("Paused: on request")).to_be_visible()
        check_screen(page, "app-followed-branch")

    change_memory_and_a_variable(page)
    wait_until("the old replicas are gone", lambda: len(node.client.get("/v1/apps/shop")["placed"]) == 1)
    assert node.get("shop")[2] == b"two welcome"
    assert {"key": "resources.memory", "value": "192Mi", "origin": "stored"} in node.client.get("/v1/apps/shop")[
        "settings"
    ]
    open_terminal(page)
    type_line(page, 'echo "$(cat version)-$GREETING"', "two-welcome")

    make_a_table_and_edit_its_row(page)
    assert "second" in node.run("db", "query", "SELECT name FROM guests", "--role", "app_shop").out

    page.get_by_role("link", name="Operations").click()
    button(page, "Back up now").click()
    submit(page, "Start backup")
    expect(page.get_by_text("The backup succeeded")).to_be_visible(timeout=DEPLOY_MS)
    (archive,) = backups.glob("*.fcbackup")
    expect(page.get_by_role("table", name="Archives")).to_contain_text(archive.name)


@pytest.mark.nightly
def test_a_deploy_survives_a_reload_and_another_is_cancelled_from_the_list(blank_page, own_mesh, tmp_path):
    page = blank_page
    with git_server(tmp_path) as server:
        (node,) = own_mesh.start(1, "--local-git-hosts", server.host)
        sign_in(page, node)
        listed = page.get_by_role("list", name="Deploys in progress").get_by_role("listitem")
        with server.paused():
            for name in ("kept", "dropped"):
                (repository := server.repository(name)).commit({"index.html": name})
                visit(page, "/deploy")
                page.get_by_label("Or deploy a Git repository").fill(repository.url)
                with page.expect_response("**/v1/git/deploys"):
                    button(page, "Deploy the repository").click()
                page.reload()
            visit(page, "/apps")
            expect(listed).to_have_count(2)
            check_screen(page, "apps-deploying")
            button(listed.filter(has_text="dropped"), "Cancel deploy").click()
            submit(page, "Cancel deploy")
            expect(listed).to_have_count(1)
        expect(listed).to_have_count(0, timeout=DEPLOY_MS)
    assert [app["name"] for app in node.client.get("/v1/apps")["apps"]] == ["kept"]
