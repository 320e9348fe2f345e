"""An owner undoes mistakes, and clones and renames an app, from its History tab."""

import pytest
from playwright.sync_api import Page, expect

from tests.browser.test_wizard import SERVER, answer_of, write
from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.e2e.cluster import wait_until
from tests.e2e.removed_apps import purge_removed
from tests.tools.restic import require_restic

MANIFEST = """\
name: diary
command: python3 server.py
volumes: {data: data}
secrets: [WIZARD_SHARED]
resources: {cpu: 0.05, memory: 64Mi}
"""
SECRETS = {"WIZARD_KEPT": "right", "WIZARD_CHANGED": "live", "WIZARD_REMOVED": "live"}
CHANGE_MS = 120_000


def button(page: Page, name: str):
    return page.get_by_role("button", name=name, exact=True)


def submit(page: Page, name: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()
    expect(page.get_by_role("dialog")).to_have_count(0)


def wait_for_outcome(page: Page, text: str) -> None:
    expect(page.get_by_role("group", name="Progress")).to_contain_text(text, timeout=CHANGE_MS)


def run(node, *words: str) -> None:
    done = node.run(*words)
    assert done.status == 0, done.err


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_an_owner_undoes_a_secret_and_a_removal_and_clones_and_renames_an_app(browser, page, mesh, tmp_path):
    require_restic()
    node = mesh.nodes[0]
    node.client.call("PUT", "/v1/secrets/WIZARD_SHARED", body={"value": "shared"})
    run(node, "deploy", str(write(tmp_path / "diary", {"server.py": SERVER, "app.yaml": MANIFEST})))
    node.client.post("/v1/apps/diary/secrets", {"values": SECRETS})
    run(node, "apps", "exec", "diary", "--", "touch", "data/entry")

    visit(page, "/apps/diary/history")
    button(page, "Take a checkpoint").click()
    wait_for_outcome(page, "of diary is saved")
    expect(page.get_by_role("list", name="Checkpoints")).to_contain_text("with the volumes of diary")

    undo_a_wrong_secret(page, node)
    with new_page(browser) as reader:
        sign_in(reader, node, "--scope", "read")
        visit(reader, "/apps/diary/history")
        for name in ("Take a checkpoint", "Clone", "Rename", "Restore checkpoint 1"):
            expect(button(reader, name)).to_be_disabled()
    restore_after_removal(page, node)
    clone(page, node)
    rename(page, node)

    for name in ("diary", "journal"):
        run(node, "apps", "remove", name)
    purge_removed(node)
    node.client.delete("/v1/secrets/WIZARD_SHARED")


def undo_a_wrong_secret(page: Page, node) -> None:
    node.client.post("/v1/apps/diary/secrets", {"values": {"WIZARD_KEPT": "wrong"}})
    newest = page.get_by_role("list", name="Checkpoints").get_by_role("listitem").first
    number = node.client.get("/v1/apps/diary/checkpoints")["default"]
    expect(newest).to_contain_text(f"{number}: ")
    button(page, f"Restore checkpoint {number}").click()
    expect(page.get_by_role("list", name="Effects")).to_contain_text("earlier values: diary/WIZARD_KEPT")
    check_screen(page, "history-restore")
    submit(page, "Restore")
    wait_for_outcome(page, "diary is restored")
    assert answer_of(node, "diary")["env"]["WIZARD_KEPT"] == "right"
    expect(newest).to_contain_text("before a restore")
    check_screen(page, "history")

    for value in ("wrong", "right"):  # an undo can be undone too
        undone = node.client.get("/v1/apps/diary/checkpoints")["checkpoints"][0]["number"]
        button(page, "Undo the restore").click()
        wait_for_outcome(page, f"Checkpoint {undone + 1} has the state from before")
        assert answer_of(node, "diary")["env"]["WIZARD_KEPT"] == value


def restore_after_removal(page: Page, node) -> None:
    visit(page, "/apps/diary/settings")
    button(page, "Remove app").click()
    expect(page.get_by_role("dialog")).to_contain_text("You can undo that")
    page.get_by_label("Type diary to confirm").fill("diary")
    submit(page, "Remove app")
    expect(button(page, "Restore diary")).to_be_visible()
    check_screen(page, "history-removed")
    button(page, "Restore diary").click()
    expect(page.get_by_role("list", name="Effects")).to_contain_text("diary comes back with release")
    check_screen(page, "history-removed-restore")
    submit(page, "Restore")
    wait_for_outcome(page, "diary is restored")
    answer = answer_of(node, "diary")
    assert "data/entry" in answer["files"]
    assert answer["env"] == {**SECRETS, "WIZARD_SHARED": "shared"}


def clone(page: Page, node) -> None:
    button(page, "Clone").click()
    page.get_by_label("Name of the copy").fill("draft")
    expect(page.get_by_role("list", name="Effects")).to_contain_text("diary is copied to draft")
    check_screen(page, "history-clone")
    submit(page, "Clone")
    wait_for_outcome(page, "diary is cloned to draft")
    secrets = page.get_by_role("list", name="Unconfirmed secrets").get_by_role("listitem")
    expect(secrets).to_have_count(4)
    expect(button(page, "Start")).to_be_disabled()
    expect(page.get_by_role("group", name="Progress")).not_to_contain_text("freecloud")
    check_screen(page, "history-unconfirmed")

    button(page, "Keep WIZARD_KEPT").click()
    button(page, "Change WIZARD_CHANGED").click()
    page.get_by_label("Value", exact=True).fill("test")
    submit(page, "Replace value")
    for name in ("WIZARD_REMOVED", "WIZARD_SHARED"):
        button(page, f"Remove {name}").click()
        submit(page, "Remove secret")
    expect(secrets).to_have_count(0)
    button(page, "Start").click()
    submit(page, "Start")
    wait_until("the clone runs", lambda: node.client.get("/v1/apps/draft")["healthy"])
    answer = answer_of(node, "draft")
    assert "data/entry" in answer["files"]
    assert answer["env"] == {"WIZARD_KEPT": "right", "WIZARD_CHANGED": "test"}
    assert answer_of(node, "diary")["env"] == {**SECRETS, "WIZARD_SHARED": "shared"}


def rename(page: Page, node) -> None:
    button(page, "Rename").click()
    page.get_by_label("New name").fill("diary")
    expect(page.get_by_role("dialog")).to_contain_text("cannot use the name diary")
    page.get_by_label("New name").fill("journal")
    expect(page.get_by_role("list", name="Effects")).to_contain_text("draft becomes journal")
    check_screen(page, "history-rename")
    submit(page, "Rename")
    wait_for_outcome(page, "draft is renamed to journal")
    expect(page.get_by_role("heading", level=1)).to_have_text("journal")
    check_screen(page, "history-renamed")
    assert "data/entry" in answer_of(node, "journal")["files"]
