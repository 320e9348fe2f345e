"""The credentials screen: API tokens, browser sign-ins and secrets."""

import http.client

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.tools.docs import ROOT

HTML = "<img src=x onerror=alert(1)>"


def _status(node, token, path):
    connection = http.client.HTTPConnection(node.addresses["http"])
    try:
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().status
    finally:
        connection.close()


def _create_token(page, name):
    visit(page, "/credentials")
    page.get_by_role("button", name="Create token").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill(name)
    dialog.get_by_role("checkbox", name="data Read and change").check()
    dialog.get_by_label("Expires after").select_option("7d")
    return dialog


def test_a_token_is_shown_once_and_works_until_it_is_revoked(page, mesh):
    node = mesh.nodes[0]
    dialog = _create_token(page, HTML)
    expect(dialog).to_contain_text(f"freecloud auth tokens create '{HTML}' --scope read --scope data --expires 7d")
    dialog.get_by_role("button", name="Create token").click()
    token = page.locator("[data-copy=token]").inner_text()
    assert (_status(node, token, "/v1/buckets"), _status(node, token, "/v1/tokens")) == (200, 403)

    page.get_by_role("button", name="Done").click()
    row = page.get_by_role("row").filter(has_text=HTML)
    expect(row).to_contain_text("in 7 days")
    assert token not in page.content()
    assert page.locator("main img").count() == 0
    check_screen(page, "credentials-tokens")

    row.get_by_role("button", name="Revoke").click()
    dialog.get_by_role("button", name="Revoke").click()
    expect(dialog).to_have_count(0)  # an open dialog hides all rows from role queries
    expect(row).to_have_count(0)
    assert _status(node, token, "/v1/buckets") == 401


def test_a_secret_is_set_and_its_value_is_nowhere_in_the_page(page, mesh):
    value, urls = "correct horse\nbattery staple", []
    page.on("request", lambda request: urls.append(request.url))
    visit(page, "/credentials/secrets")
    page.get_by_role("button", name="Add secret").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("PAGE_SECRET")
    dialog.get_by_label("Value").fill(value)
    expect(dialog.locator("[data-copy=command]")).to_have_text("freecloud secrets set PAGE_SECRET")
    dialog.get_by_role("button", name="Add secret").click()

    expect(page.get_by_role("row").filter(has_text="PAGE_SECRET")).to_contain_text("No app")
    expect(dialog).to_have_count(0)
    stored = page.evaluate("JSON.stringify([localStorage, sessionStorage])")
    assert "horse" not in page.content() + stored + "".join(urls)
    page.get_by_role("button", name="Replace PAGE_SECRET").click()
    expect(dialog.get_by_label("Value")).to_have_value("")
    page.keyboard.press("Escape")

    page.get_by_role("button", name="Remove PAGE_SECRET").click()
    dialog.get_by_role("button", name="Remove secret").click()
    expect(page.get_by_text("PAGE_SECRET was removed")).to_be_visible()
    assert "PAGE_SECRET" not in str(mesh.nodes[0].client.get("/v1/secrets"))


@pytest.mark.nightly
def test_the_token_dialogs_are_accessible(page):
    dialog = _create_token(page, "nightly backup")
    check_screen(page, "credentials-create-token")
    dialog.get_by_role("button", name="Create token").click()
    expect(page.locator("[data-copy=token]")).to_be_visible()
    check_screen(page, "credentials-new-token")
    page.get_by_role("button", name="Done").click()
    expect(page.get_by_role("button", name="Create token")).to_be_focused()
    page.get_by_role("button", name="Revoke nightly backup").click()
    check_screen(page, "credentials-revoke-token")


@pytest.mark.nightly
def test_revoking_a_sign_in_signs_that_browser_out(page, browser, mesh):
    with new_page(browser) as other:
        sign_in(other, mesh.nodes[0], "--scope", "deploy")
        visit(other, "/credentials")
        expect(other.get_by_text("It is needed to list API tokens")).to_be_visible()
        visit(page, "/credentials/browsers")
        own = page.get_by_role("row").filter(has_text="This browser")
        expect(own).to_have_count(1)
        check_screen(page, "credentials-browsers")
        page.get_by_role("row").filter(has_text="deploy").first.get_by_role("button", name="Revoke").click()
        page.get_by_role("dialog").get_by_role("button", name="Revoke").click()
        expect(other.locator("[data-connection]")).to_have_count(0)
    own.get_by_role("button", name="Revoke").click()
    page.get_by_role("button", name="Revoke and sign out").click()
    expect(page.locator("[data-connection]")).to_have_count(0)


@pytest.mark.nightly
def test_an_app_gets_its_secret_after_a_restart(page, mesh):
    node = mesh.nodes[0]
    done = node.run("deploy", str(ROOT / "examples" / "whereami"), "--name", "keeper")
    assert done.status == 0, done.err
    visit(page, "/credentials/secrets")
    page.get_by_role("button", name="Add secret").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("PORT")
    dialog.get_by_label("Value").fill("first line\nsecond ü")
    dialog.get_by_label("Available to").select_option("keeper")
    dialog.get_by_role("button", name="Add secret").click()
    expect(dialog.get_by_role("alert")).to_contain_text("cannot set PORT for keeper")
    check_screen(page, "credentials-add-secret")

    dialog.get_by_label("Name").fill("SIGNING_KEY")
    dialog.get_by_role("button", name="Add secret").click()
    expect(page.get_by_text("freecloud apps restart keeper")).to_be_visible()
    expect(page.get_by_role("row").filter(has_text="SIGNING_KEY")).to_contain_text("keeper")
    check_screen(page, "credentials-secrets")
    page.get_by_role("button", name="Restart keeper").click()
    dialog.get_by_role("button", name="Restart").click()
    expect(dialog.get_by_role("status").first).to_contain_text("keeper: restarted")
    page.keyboard.press("Escape")
    assert node.run("apps", "exec", "keeper", "--", "printenv", "SIGNING_KEY").out == "first line\nsecond ü\n"

    page.get_by_role("button", name="Remove SIGNING_KEY of keeper").click()
    check_screen(page, "credentials-remove-secret")
    dialog.get_by_role("button", name="Remove secret").click()
    expect(dialog).to_have_count(0)
    expect(page.get_by_role("row").filter(has_text="SIGNING_KEY")).to_have_count(0)
    node.client.delete("/v1/apps/keeper")
