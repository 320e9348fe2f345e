"""The History tab of the SQL screen."""

from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.sql import ask


def test_a_dropped_table_comes_back_with_one_click(blank_page, own_mesh):
    page, (node,) = blank_page, own_mesh.start(1)
    sign_in(page, node)
    visit(page, "/sql")
    page.get_by_role("link", name="History").click()
    expect(page.get_by_text("No tables in the history")).to_be_visible()

    ask(node, "CREATE TABLE guests AS SELECT 'Ada' AS name; CREATE TABLE rooms (n int)")
    ask(node, "DROP TABLE guests")
    page.get_by_role("button", name="Save a point").click()
    guests = page.get_by_role("table", name="Tables in the history").locator("tbody tr").first
    expect(guests).to_contain_text("public.guests dropped")
    guests.get_by_role("button", name="Restore").click()
    expect(page.get_by_text("Restored public.guests")).to_be_visible()
    assert ask(node, "--csv", "TABLE guests") == "name\nAda\n"

    page.get_by_role("row").filter(has_text="before DROP TABLE").get_by_role("button", name="2 tables").click()
    expect(page.get_by_text("Tables in point")).to_be_visible()
    guests.get_by_role("button", name="Restore a copy").click()
    expect(page.get_by_text("Restored public.guests as public.guests_at_")).to_be_visible()
    check_screen(page, "sql-history")
