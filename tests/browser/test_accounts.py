"""Accounts on the dashboard, at a phone's width: adding a user, the link, passwords, codes, sessions and removal."""

from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect

from tests.e2e import accounts
from tests.e2e.accounts import PASSWORD, code_of
from tests.e2e.browser import PHONE, check_screen, new_page, visit
from tests.e2e.signing_client import origin_of, request

HTML = "<img src=x onerror=alert(1)>"


def check_phone(page, name):
    check_screen(page, name)
    page.set_viewport_size(PHONE)


def submit_login(page, name):
    page.get_by_label("User name").fill(name)
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.get_by_role("button", name="Sign in", exact=True).click()


def choose_password(page):
    page.get_by_label("New password").fill(PASSWORD)
    page.get_by_label("Repeat it").fill(PASSWORD)
    page.get_by_role("button", name="Save and sign in").click()


def add_user(page, name, scope):
    page.get_by_role("button", name="Add user").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill(name)
    dialog.get_by_label("Scope").select_option(scope)
    dialog.get_by_role("button", name="Add user").click()
    link = page.locator("[data-copy=link]").inner_text()
    is_local = urlsplit(link).hostname in ("127.0.0.1", "localhost")
    assert ("the link works only on the node's machine" in dialog.inner_text()) == is_local
    page.get_by_role("button", name="Done").click()
    return link


def open_account(page):
    page.get_by_role("button", name="Theme and sign-in").click()
    page.get_by_role("menuitem", name="Your account").click()


def turn_on_codes(page, screen):
    page.get_by_role("button", name="Set up codes").click()
    key = page.locator("[data-copy=key]").inner_text()
    expect(page.get_by_role("img", name="QR code")).to_be_visible()
    check_phone(page, screen)
    page.get_by_label("Code", exact=True).fill(code_of(key))
    page.get_by_label("Current password").fill(PASSWORD)
    page.get_by_role("button", name="Turn on").click()
    expect(page.get_by_role("button", name="Turn off codes")).to_be_visible()
    return key


def test_a_user_is_added_signs_in_with_a_code_and_is_removed(page, mesh, browser):
    page.set_viewport_size(PHONE)
    visit(page, "/credentials/users")
    link = add_user(page, "Grace", "deploy")
    expect(page.get_by_role("list", name="Users")).to_contain_text("grace")
    check_phone(page, "users")

    with new_page(browser) as phone:
        phone.goto(link)
        expect(phone.get_by_label("User name")).to_have_value("grace")
        assert "welcome" not in phone.url
        check_phone(phone, "welcome")
        choose_password(phone)
        expect(phone.locator("[data-connection=live]")).to_be_attached()
        token = accounts.sign_in(mesh.nodes[0], "grace", label=HTML).json["token"]
        open_account(phone)
        expect(phone.get_by_role("list", name="Sessions")).to_contain_text(HTML)
        check_phone(phone, "account")
        phone.get_by_role("button", name=f"End {HTML}").click()
        expect(phone.get_by_role("list", name="Sessions")).not_to_contain_text(HTML)
        assert request(mesh.nodes[0], "GET", "/v1/status", token=token).status == 401

        key = turn_on_codes(phone, "account-codes")
        phone.get_by_role("button", name="Sign out").click()
        submit_login(phone, "grace")
        phone.get_by_label("Code", exact=True).fill(code_of(key, 1))
        check_phone(phone, "sign-in-code")
        phone.get_by_role("button", name="Sign in", exact=True).click()
        expect(phone.locator("[data-connection=live]")).to_be_attached()
        phone.reload()
        expect(phone.locator("[data-connection=live]")).to_be_attached()
        assert phone.context.cookies() == []

        page.get_by_role("button", name="Remove grace").click()
        page.get_by_role("dialog").get_by_role("button", name="Remove").click()
        expect(phone.get_by_role("heading", name="Sign in to the dashboard")).to_be_visible()


def test_a_token_for_one_app_gets_its_page_and_the_removal_of_the_app_names_its_users(page, mesh, browser, tmp_path):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    (tmp_path / "app.yaml").write_text("name: brief\nruntime: static\nreplicas: 0\n")
    assert node.run("deploy", str(tmp_path)).status == 0
    accounts.add_user(node, "visitor", app="brief")
    token = node.run("auth", "tokens", "create", "brief-ci", "--app", "brief", "--json").json["token"]
    with new_page(browser) as own:
        own.goto(origin_of(node))
        own.get_by_label("API token").fill(token)
        own.get_by_role("button", name="Sign in with token").click()
        expect(own.get_by_text("with the token brief-ci, and can manage only this app")).to_be_visible()
        expect(own.get_by_text("0 of 0 replicas")).to_be_visible()

    visit(page, "/apps/brief/settings")
    page.get_by_role("button", name="Remove app").click()
    expect(dialog).to_contain_text("would remove user visitor")
    expect(dialog).to_contain_text("would revoke API token brief-ci")
    dialog.get_by_label("Type brief to confirm").fill("brief")
    dialog.get_by_role("button", name="Remove app").click()
    expect(page.get_by_text("brief was removed")).to_be_visible()
    entry = node.run("audit", "visitor", "--json").json["entries"][0]
    assert (entry["who"], entry["summary"]) == ("the removal of the app brief", "Remove a user")


@pytest.mark.nightly
def test_an_admin_who_resets_the_own_account_chooses_a_new_password(blank_page, mesh):
    page, node = blank_page, mesh.nodes[1]
    accounts.add_user(node, "root", scope="admin")
    page.goto(f"{origin_of(node)}/#/credentials/users")
    submit_login(page, "root")
    page.get_by_role("button", name="Reset root").click()
    page.get_by_role("dialog").get_by_role("button", name="Reset").click()
    choose_password(page)
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()


@pytest.mark.nightly
def test_a_user_for_one_app_gets_a_page_for_that_app(blank_page, mesh, tmp_path):
    page, node = blank_page, mesh.nodes[0]
    (tmp_path / "app.yaml").write_text("name: lone\nruntime: static\nreplicas: 0\n")
    assert node.run("deploy", str(tmp_path)).status == 0
    accounts.add_user(node, "keeper", app="lone")
    page.goto(origin_of(node))
    submit_login(page, "keeper")
    expect(page.get_by_text("0 of 0 replicas")).to_be_visible()
    expect(page.get_by_role("list", name="Sessions")).to_contain_text("This browser")
    check_phone(page, "app-user")
    node.client.delete("/v1/apps/lone")
    expect(page.get_by_role("heading", name="Sign in to the dashboard")).to_be_visible()


@pytest.mark.nightly
def test_a_user_for_two_apps_gets_a_card_for_each(page, mesh, browser, tmp_path):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    for name in ("left", "right"):
        (tmp_path / "app.yaml").write_text(f"name: {name}\nruntime: static\nreplicas: 0\n")
        assert node.run("deploy", str(tmp_path)).status == 0
    visit(page, "/credentials/users")
    page.get_by_role("button", name="Add user").click()
    dialog.get_by_label("Name").fill("both")
    dialog.get_by_label("Scope").select_option("app:left")
    dialog.get_by_role("checkbox", name="right").check()
    expect(dialog).to_contain_text("users add both --app left --app right")
    check_screen(page, "users-add-two-apps")
    dialog.get_by_role("button", name="Add user").click()
    with new_page(browser) as own:
        own.goto(page.locator("[data-copy=link]").inner_text())
        choose_password(own)
        expect(own.get_by_text("0 of 0 replicas")).to_have_count(2)
        check_phone(own, "two-apps-user")
    for name in ("left", "right"):
        node.client.delete(f"/v1/apps/{name}")


@pytest.mark.nightly
def test_a_removal_shows_the_keys_of_the_user_and_keeps_the_chosen_one(page, mesh):
    node = mesh.nodes[0]
    accounts.add_user(node, "leaver", scope="admin")
    token = accounts.sign_in(node, "leaver").json["token"]
    for name in ("leavers-laptop", "leavers-backups"):
        assert request(node, "POST", "/v1/s3/keys", {"name": name, "all_buckets": True}, token=token).status == 200
    visit(page, "/credentials/users")
    page.get_by_role("button", name="Remove leaver").click()
    page.get_by_label("Keep the S3 key leavers-backups").check()
    check_screen(page, "users-remove")
    page.get_by_role("dialog").get_by_role("button", name="Remove").click()
    expect(page.get_by_text("Removed leaver")).to_be_visible()
    names = [key["name"] for key in node.client.get("/v1/s3/keys")["keys"]]
    assert "leavers-backups" in names and "leavers-laptop" not in names
