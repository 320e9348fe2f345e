"""A second person uses the reference mesh from a phone, at the dashboard's domain, and the owner reads the audit log.

The name has an address for each node, so Chromium itself moves on when one dies. `--full-size` runs all programs.
"""

import re

import pytest
from playwright.sync_api import expect

from bench.meshes import scratch
from tests.browser.test_accounts import (
    add_user,
    check_phone,
    choose_password,
    open_account,
    submit_login,
    turn_on_codes,
)
from tests.browser.test_wizard import START, answer_of, choose, click, review, write
from tests.e2e.accounts import code_of
from tests.e2e.browser import AXE, PHONE, chromium, chromium_path, new_page, trusting, with_records
from tests.e2e.cluster import wait_until
from tests.e2e.pebble import wait_for_certificate
from tests.e2e.reference import PROGRAMS, missing, reference_mesh
from tests.e2e.reference.commands import run
from tests.tiers import sized

ONLY = sized(("radicale", "django"), full=PROGRAMS)
NAME = "cloud.example.com"
LIVE = "[data-connection=live]"

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(sized(1200, full=5400))]


@pytest.fixture
def mesh():
    if why := missing(ONLY):
        pytest.skip(why)
    if chromium_path() is None or not AXE.exists():
        pytest.skip("needs Chromium and the dashboard's npm packages")
    with scratch() as folder, reference_mesh(folder, only=ONLY) as started:
        run(started.node, "domains", "add", NAME, "--dashboard")
        started.cluster.wait_applied()
        for node in started.cluster.nodes:
            wait_for_certificate(node, NAME)
        yield started


@pytest.fixture
def phones(mesh, tmp_path):
    nodes = mesh.cluster.nodes
    flag = trusting(*(wait_until("a certificate", lambda node=node: mesh.ca.served(node, NAME)) for node in nodes))
    program = with_records(tmp_path, NAME, (node.addresses["https"].rpartition(":")[0] for node in nodes))
    with (
        chromium(NAME, flags=(flag,), program=program) as browser,
        new_page(browser, has_touch=True) as first,
        new_page(browser, has_touch=True) as second,
    ):
        for page in (first, second):
            page.set_viewport_size(PHONE)
        yield first, second


def open_screen(page, screen, tab=None):
    page.get_by_role("button", name="Menu", exact=True).click()
    page.get_by_role("navigation", name="Main").get_by_role("link", name=screen, exact=True).click()
    if tab:
        page.get_by_role("main").get_by_role("link", name=tab, exact=True).click()


def node_in_use(page, mesh):
    name = page.get_by_text("Live via").filter(visible=True).inner_text().split()[-1]
    return next(node for node in mesh.cluster.nodes if node.name == name)


def set_up_account(page, link):
    page.goto(link)
    check_phone(page, "journey-2-welcome")
    choose_password(page)
    open_account(page)
    key = turn_on_codes(page, "journey-3-codes")
    page.get_by_role("button", name="Sign out").click()
    return key


def sign_in_with_code(page, key):
    submit_login(page, "grace")
    page.get_by_label("Code", exact=True).fill(code_of(key, 1))
    check_phone(page, "journey-4-sign-in")
    page.get_by_role("button", name="Sign in", exact=True).click()
    expect(page.locator(LIVE)).to_be_attached()


def deploy(page, folder):
    open_screen(page, "Apps")
    check_phone(page, f"journey-5-apps-{folder.name}")
    click(page, "Deploy")
    choose(page, write(folder, START))
    review(page)
    check_phone(page, f"journey-6-review-{folder.name}")
    click(page, f"Deploy {folder.name}")
    expect(page.get_by_text(f"{folder.name} is deployed")).to_be_visible()
    check_phone(page, f"journey-7-deployed-{folder.name}")
    click(page, "Deploy another app")


def find_in_audit_log(page, first_node, second_node):
    steps = (
        ("Add a domain: cloud.example.com", "dashboard: yes", "the local owner"),
        ("Add a user: grace", "scope: deploy", "user 'ada'"),
        ("Choose a password", "ok", "user 'grace'"),
        ("Require codes", "ok", "user 'grace'"),
        ("Sign a browser in", "asked for a code"),
        ("Sign a browser in", "ok", "user 'grace'", "from 127.0.0."),
        ("Deploy an app: notes", "ok", "user 'grace'", f"at {first_node}"),
        ("Deploy an app: wiki", "ok", "user 'grace'", f"at {second_node}"),
        ("Remove a user", "grace", "ok", "user 'ada'"),
        ("Sign a browser in", "refused (auth.wrong-login)"),
    )
    open_screen(page, "Operations", "Audit log")
    entries = page.get_by_role("list", name="Audit log").get_by_role("listitem")
    expect(entries).to_contain_text([re.compile(".*".join(map(re.escape, step))) for step in reversed(steps)])
    check_phone(page, "journey-10-audit")


def wait_for_audit_entry(mesh, text):
    """A node writes an entry after its response, and then copies it to the others."""
    for node in mesh.cluster.nodes:
        if node.pid is not None:
            wait_until(f"{node.name} has the entry", lambda node=node: text in run(node, "audit").out)


def test_a_second_user_signs_in_deploys_outlasts_a_node_and_is_removed(mesh, phones, tmp_path):
    owner, grace = phones
    origin = f"https://{NAME}:{mesh.ca.https_port}/"
    owner.goto(run(mesh.node, "users", "add", "ada", "--scope", "admin").out.strip())
    choose_password(owner)
    open_screen(owner, "Credentials", "Users")
    link = add_user(owner, "grace", "deploy")
    check_phone(owner, "journey-1-users")
    assert owner.url.startswith(origin) and link.startswith(origin)

    key = set_up_account(grace, link)
    sign_in_with_code(grace, key)
    deploy(grace, tmp_path / "notes")
    assert "server.py" in answer_of(mesh.node, "notes")["files"]

    wait_for_audit_entry(mesh, "notes (release: 1)")
    dying = node_in_use(grace, mesh)
    grace.evaluate("window.notReloaded = true")
    mesh.cut_power(dying)
    open_screen(grace, "Nodes")
    expect(grace.get_by_role("option", name=f"{dying.name}, down")).to_be_visible()
    survivor = node_in_use(grace, mesh)
    assert survivor is not dying
    check_phone(grace, "journey-8-node-died")
    deploy(grace, tmp_path / "wiki")
    assert grace.evaluate("window.notReloaded")
    grace.reload()
    expect(grace.locator(LIVE)).to_be_attached()
    assert grace.url.startswith(origin) and grace.context.cookies() == []

    owner.get_by_role("button", name="Remove grace").click()
    check_phone(owner, "journey-9-remove")
    owner.get_by_role("dialog").get_by_role("button", name="Remove").click()
    expect(grace.get_by_role("heading", name="Sign in to the dashboard")).to_be_visible()
    expect(grace.get_by_role("alert")).to_contain_text("sign in again with your password")
    check_phone(grace, "journey-9-removed")
    submit_login(grace, "grace")
    expect(grace.get_by_text("wrong name, password or code")).to_be_visible()

    wait_for_audit_entry(mesh, "auth.wrong-login")
    find_in_audit_log(owner, dying.name, survivor.name)
