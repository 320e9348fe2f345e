"""A private repository is deployed from the page, and its next commit goes live by itself."""

import re

import httpx
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.git_server import AUTHOR, TOKEN, git_server
from tests.tiers import sized

DEPLOY_MS = 120_000
SUBJECT = "<img src=x onerror=alert(1)> Say two"


def test_a_private_repository_is_deployed_and_followed(blank_page, own_mesh, tmp_path):
    page = blank_page
    with git_server(tmp_path) as server:
        node = own_mesh.start(sized(1, full=3), "--local-git-hosts", server.host)[-1]
        repository = server.repository("private/shop")
        repository.commit({"index.html": "one"})
        sign_in(page, node)
        visit(page, "/deploy")
        page.get_by_label("Or deploy a Git repository").fill(repository.url)
        page.get_by_role("button", name="Deploy the repository").click()
        expect(page.get_by_text(re.compile("it is private or does not exist", re.IGNORECASE))).to_be_visible(
            timeout=DEPLOY_MS
        )
        page.get_by_label("Access token").fill(TOKEN)
        page.get_by_role("button", name="Deploy the repository").click()
        expect(page.get_by_text("shop is deployed")).to_be_visible(timeout=DEPLOY_MS)
        check_screen(page, "wizard-git")

        page.get_by_role("link", name="View the app").click()
        page.get_by_role("button", name="Webhook").click()
        url, secret = (page.locator(f"[data-copy={name}]").inner_text() for name in ("URL", "secret"))
        page.keyboard.press("Escape")
        commit = repository.commit({"index.html": "two"}, SUBJECT)
        httpx.post(url, headers={"X-Gitlab-Token": secret}, trust_env=False).raise_for_status()
        expect(page.get_by_text(f"Commit {commit[:12]}: deployed")).to_be_visible(timeout=DEPLOY_MS)
        expect(page.get_by_role("row").filter(has_text=SUBJECT)).to_contain_text(AUTHOR)
        assert node.get("shop")[2] == b"two"
        page.get_by_role("button", name="Pause").click()
        expect(page.get_by_text("Paused: on request")).to_be_visible()
        check_screen(page, "app-followed-branch")
