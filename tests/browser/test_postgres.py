"""The SQL screen with a managed PostgreSQL server."""

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.managed_postgres import wait_for_copies
from tests.tools.postgres_mirror import mirror_environment

SCHEMA = """CREATE TABLE readings (id int PRIMARY KEY, span int4range) PARTITION BY HASH (id);
CREATE TABLE part PARTITION OF readings FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO readings VALUES (1, '[2,5)');
CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM readings"""


@pytest.mark.nightly
def test_a_managed_database_is_queried_through_the_standby_and_its_members_are_shown(own_mesh, blank_page):
    own_mesh.environment |= mirror_environment()
    first, second = own_mesh.start(2)
    assert first.run("db", "postgres", "create", "shop").status == 0
    wait_for_copies(own_mesh, 2)
    page = blank_page
    sign_in(page, second)
    visit(page, "/sql")
    members = page.get_by_role("list", name="PostgreSQL members").get_by_role("listitem")
    expect(members).to_contain_text(["n1primaryserving", "n2standbystreaming"])
    expect(page.get_by_text("Every commit is on n1 and n2; n1 goes on alone if n2 fails")).to_be_visible()

    page.get_by_role("combobox", name="Database").select_option("shop")
    page.get_by_label("SQL statements").fill(SCHEMA)
    page.get_by_label("SQL statements").press("Control+Enter")
    expect(page.get_by_text("Ran 4 statements")).to_be_visible()
    expect(page.get_by_role("button", name="Show rows of totals")).to_be_visible()
    page.get_by_role("button", name="readings", exact=True).click()
    columns = page.get_by_role("list", name="Columns of readings")
    expect(columns.get_by_role("listitem")).to_have_text(["idinteger", "spanint4range"])
    page.get_by_role("button", name="Show rows of readings").click()
    expect(page.get_by_role("table", name="Rows of result 1").get_by_role("cell")).to_have_text(["1", "[2,5)"])
    check_screen(page, "sql-postgres")

    first.destroy()
    expect(members.first).to_contain_text("unreachable")
    expect(page.get_by_text("PostgreSQL is unavailable, because the primary on n1 does not answer")).to_be_visible()
