"""The catalog in the dashboard, from an empty mesh to a program that its owner has signed in to."""

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.tools.package_cache import package_cache
from tests.tools.restic import require_restic

INSTALL_MS = 300_000


@pytest.fixture
def node(own_mesh):
    require_restic()
    with package_cache() as cache:
        own_mesh.environment |= cache.environment
        yield own_mesh.start(1)[0]


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def start_install(page):
    """Go from the overview to the entry's form, and send it by keyboard after one wrong answer."""
    expect(page.get_by_role("link", name="Radicale")).to_be_visible()
    check_screen(page, "catalog-first-steps")
    page.get_by_role("link", name="Browse the catalog").click()
    programs = page.get_by_role("list", name="Programs")
    expect(programs).to_be_visible()
    check_screen(page, "catalog")
    page.get_by_label("Search the catalog").fill("radicale calendars")
    expect(programs.get_by_role("listitem")).to_have_count(1)
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")

    page.get_by_label("Name", exact=True).fill("cal")
    user = page.get_by_label("user name")
    user.fill("<b>No One</b>")
    button(page, "Install").click()
    expect(user).to_have_attribute("aria-invalid", "true")
    expect(user).to_be_focused()
    check_screen(page, "catalog-form-refused")
    user.fill("admin")
    expect(page.locator("[data-copy=command]")).to_have_text(
        "freecloud catalog install radicale --name cal --set ADMIN_USER=admin"
    )
    user.press("Enter")


@pytest.mark.nightly
@pytest.mark.deadline(900)
def test_an_empty_mesh_installs_a_program_and_its_shown_password_signs_in(browser, blank_page, node):
    page = blank_page
    sign_in(page, node)
    start_install(page)
    expect(page.get_by_role("heading", name="Sign in to Radicale")).to_be_visible(timeout=INSTALL_MS)
    expect(page.get_by_text("cal is installed")).to_be_visible()
    expect(page.get_by_role("list", name="If its node is lost")).not_to_be_empty()
    button(page, "Show password").click()
    password = page.locator("[data-copy=password]").inner_text()
    check_screen(page, "catalog-installed")

    with page.expect_popup() as opened:
        page.get_by_role("definition").get_by_role("link").click()
    program = opened.value
    program.get_by_placeholder("Username").fill("admin")
    program.get_by_placeholder("Password").fill(password)
    program.keyboard.press("Enter")
    expect(program.locator("#collectionsscene")).to_be_visible()

    with new_page(browser) as reader:
        sign_in(reader, node, "--scope", "read")
        visit(reader, "/apps/cal")
        reader.get_by_role("link", name="See how to sign in").click()
        expect(reader.get_by_role("definition").get_by_text("admin", exact=True)).to_be_visible()
        for name in ("Show password", "Roll back", "Remove"):
            expect(button(reader, name)).to_be_disabled()
        visit(reader, "/catalog/radicale")
        expect(button(reader, "Install")).to_be_disabled()
        check_screen(reader, "catalog-form-read-only")
