"""The wizard offers a removed app's data, and the list of apps purges it."""

from playwright.sync_api import expect

from tests.browser.test_wizard import START, answer_of, choose, click, review, write
from tests.e2e.browser import check_screen, visit
from tests.tools.restic import require_restic


def test_a_removed_app_gets_its_stored_volume_back_and_can_be_purged(page, mesh, tmp_path):
    require_restic()
    node, folder = mesh.nodes[0], write(tmp_path / "ledger", START)
    for words in (
        ("deploy", str(folder)),
        ("apps", "set", "ledger", "volumes={data: data}"),
        ("apps", "exec", "ledger", "--", "touch", "data/row"),
        ("apps", "remove", "ledger"),
    ):
        done = node.run(*words)
        assert done.status == 0, done.err

    visit(page, "/deploy")
    choose(page, folder)
    review(page)
    expect(page.get_by_role("button", name="Deploy ledger")).to_be_disabled()
    page.get_by_role("checkbox", name="Use the data that ledger still has").check()
    page.get_by_label("Replace ledger with this project").check()  # without Git, an upload is not known as the folder
    click(page, "Deploy ledger")
    assert "data/row" in answer_of(node, "ledger")["files"]

    visit(page, "/apps")
    node.client.delete("/v1/apps/ledger")
    expect(page.get_by_role("table", name="Removed apps")).to_contain_text("the volume ledger/data")
    check_screen(page, "apps-removed")
    page.get_by_role("button", name="Purge ledger").click()
    expect(page.get_by_role("list", name="Effects")).to_contain_text("Deletes the volume ledger/data")
    page.get_by_label("Type ledger to confirm").fill("ledger")
    page.get_by_role("button", name="Delete permanently").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert node.client.get("/v1/removed-apps", name="ledger")["apps"] == []
