"""The SQL screen."""

import json
import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.cluster import wait_until

HTML = "<img src=x onerror=alert(1)>"


def run(page, sql):
    editor = page.get_by_label("SQL statements")
    editor.fill(sql)
    editor.press("Control+Enter")


def _rows(node, sql):
    return [row for part in node.client.lines("POST", "/v1/db/query", body={"sql": sql}) for row in part["rows"]]


def _download(page, item):
    page.get_by_role("button", name="Download").click()
    with page.expect_download() as download:
        page.get_by_role("menuitem", name=item).click()
    return download.value.suggested_filename, Path(download.value.path()).read_text()


def test_results_are_exact_and_html_stays_text(page):
    visit(page, "/sql")
    table = 'Odd "<b>table'
    name = '"Odd ""<b>table"'
    run(
        page,
        f'CREATE TABLE {name} (id bigint PRIMARY KEY, "{HTML}" text, amount numeric NOT NULL);\n'
        f"INSERT INTO {name} VALUES (9007199254740993, '{HTML}', 12345678901234567890.10), (2, '', 0), (3, NULL, 1)",
    )
    expect(page.get_by_text("Ran 2 statements")).to_be_visible()
    page.get_by_role("button", name=table, exact=True).click()
    columns = page.get_by_role("list", name=f"Columns of {table}")
    expect(columns.get_by_role("listitem")).to_have_text(["idbigint", f"{HTML}text", "amountnumeric, not null"])
    expect(columns.get_by_label("primary key")).to_have_count(1)

    page.get_by_role("button", name=f"Show rows of {table}").click()
    grid = page.get_by_role("table", name="Rows of result 1")
    expect(grid.get_by_role("columnheader")).to_have_text(["Row", "idint8", f"{HTML}text", "amountnumeric"])
    row = grid.get_by_role("row").filter(has_text="9007199254740993")
    expect(row.get_by_role("cell")).to_have_text(["9007199254740993", HTML, "12345678901234567890.10"])
    expect(grid.locator("[data-null]")).to_have_count(1)
    assert page.locator("main img, main b").count() == 0
    check_screen(page, "sql-results")
    lines = _download(page, "Exact CSV")[1].splitlines()
    assert sorted(lines[1:]) == ['2,"",0', "3,,1", f"9007199254740993,{HTML},12345678901234567890.10"]

    run(page, "SELECT '😀';\nSELECT '😀', nope FROM pg_class")
    error = page.get_by_role("alert")
    expect(error).to_contain_text("Line 2, column 13")
    expect(error.locator("mark")).to_have_text("nope")
    page.get_by_role("button", name="Go to error").click()
    page.keyboard.type("_")
    expect(page.get_by_label("SQL statements")).to_contain_text("_nope")


def test_a_download_has_more_rows_than_the_page_shows(page, mesh):
    _rows(mesh.nodes[0], "CREATE TABLE counted AS SELECT generate_series(1, 500) AS n")
    visit(page, "/sql")
    page.get_by_role("button", name="Show rows of counted").click()
    expect(page.get_by_text("100 rows", exact=True)).to_be_visible()
    assert sorted(map(int, _download(page, "Exact CSV")[1].split()[1:])) == list(range(1, 501))

    run(page, "SELECT generate_series(1, 12000) AS n")
    expect(page.get_by_text("The page shows only the first 10,000 rows")).to_be_visible()
    name, text = _download(page, "CSV for a spreadsheet")
    assert (name, text.split()) == ("result.csv", ["\ufeffn", *map(str, range(1, 12001))])


@pytest.mark.nightly
def test_the_editor_completes_names_and_lets_the_focus_go(page, mesh):
    _rows(mesh.nodes[0], 'CREATE TABLE zebras (id int, "Stripe Count" int); INSERT INTO zebras VALUES (1, 77)')
    visit(page, "/sql")
    editor = page.get_by_label("SQL statements")

    def names_are_loaded():
        editor.fill("")
        editor.press_sequentially("zebr")
        expect(page.get_by_role("option", name="zebras")).to_be_visible(timeout=1000)
        return True

    wait_until("the editor knows the table", names_are_loaded)
    editor.fill("")
    for typed, offered in (("selec", "SELECT"), (" id FROM zebr", "zebras"), (" WHERE stripe", "Stripe Count")):
        editor.press_sequentially(typed)
        option = page.get_by_role("listbox").get_by_role("option").first
        expect(option).to_contain_text(offered)
        if offered == "Stripe Count":
            check_screen(page, "sql-completion")
        option.click()
    expect(editor).to_have_text('SELECT id FROM zebras WHERE "Stripe Count"')
    editor.press("Tab")
    expect(page.get_by_role("button", name="Run", exact=True)).to_be_focused()


def test_a_destructive_statement_runs_only_after_a_question(page, mesh):
    node = mesh.nodes[0]
    _rows(node, "CREATE TABLE doomed (n int); INSERT INTO doomed VALUES (1), (2)")
    visit(page, "/sql")
    run(page, "DELETE FROM doomed WHERE n = 1 -- ; DROP TABLE doomed")
    expect(page.get_by_text("DELETE 1", exact=True)).to_be_visible()
    run(page, "WITH kept AS (SELECT 1 WHERE true) DELETE FROM doomed -- WHERE n = 3")
    expect(page.get_by_label("Destructive statements")).to_contain_text("DELETE without WHERE")
    expect(page.get_by_role("button", name="Cancel")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_label("SQL statements")).to_be_focused()
    run(page, "UPDATE doomed SET n = 3")
    expect(page.get_by_label("Destructive statements")).to_contain_text("UPDATE without WHERE")
    page.get_by_role("button", name="Cancel").click()
    assert _rows(node, "SELECT n FROM doomed") == [[2]]
    run(page, "TRUNCATE doomed; DROP TABLE doomed")
    expect(page.get_by_role("heading", name="Run 2 destructive statements?")).to_be_visible()
    check_screen(page, "sql-question")
    page.get_by_role("button", name="Run anyway").click()
    expect(page.get_by_text("Ran 2 statements")).to_be_visible()
    assert _rows(node, "SELECT to_regclass('doomed')") == [[None]]


@pytest.mark.nightly
def test_changes_that_were_rolled_back_are_marked(page, mesh):
    node = mesh.nodes[0]
    _rows(node, "CREATE TABLE ledger_lines (n int PRIMARY KEY)")
    visit(page, "/sql")
    check_screen(page, "sql-empty")
    run(page, "BEGIN; INSERT INTO ledger_lines VALUES (1)")
    expect(page.get_by_role("alert")).to_contain_text("the transaction was left open and has been rolled back")
    expect(page.get_by_label("Result 2", exact=True)).to_contain_text("Rolled back")
    assert _rows(node, "SELECT n FROM ledger_lines") == []

    insert = "INSERT INTO ledger_lines VALUES"
    run(page, f"{insert} (1); COMMIT; {insert} (2);\nDROP TABLE IF EXISTS absent; SELECT lower(1)")
    page.get_by_role("button", name="Run anyway").click()
    expect(page.get_by_role("alert")).to_contain_text("Statement 2 committed. Nothing after it was saved.")
    expect(page.get_by_role("alert")).to_contain_text("Hint:")
    expect(page.get_by_label("Result 1", exact=True)).not_to_contain_text("Rolled back")
    expect(page.get_by_label("Result 3", exact=True)).to_contain_text("Rolled back")
    expect(page.get_by_label("Result 4", exact=True)).to_contain_text('NOTICE: table "absent" does not exist')
    assert _rows(node, "SELECT n FROM ledger_lines") == [[1]]
    check_screen(page, "sql-error")

    run(page, "CREATE DATABASE undone; SELECT 1 / 0")
    expect(page.get_by_role("alert")).to_contain_text("Nothing in this run was saved.")
    assert _rows(node, "SELECT 1 FROM pg_database WHERE datname = 'undone'") == []


@pytest.mark.nightly
def test_a_cancelled_run_stops_and_saves_nothing(page, mesh):
    node = mesh.nodes[0]
    _rows(node, "CREATE TABLE cancelled (n int PRIMARY KEY)")
    visit(page, "/sql")
    # The page gives up on a node that sends no headers, so they must not wait for the first result.
    with page.expect_response(lambda response: "pg_sleep" in (response.request.post_data or "")):
        run(page, "WITH added AS (INSERT INTO cancelled VALUES (1) RETURNING n) SELECT pg_sleep(3600) FROM added")
    visit(page, "/files")
    visit(page, "/sql")
    expect(page.get_by_text(re.compile("Running for [1-9]"))).to_be_visible()
    page.get_by_role("button", name="Cancel", exact=True).click()
    expect(page.get_by_text("The run was cancelled")).to_be_visible()
    # This would wait for the key's lock if the first run went on, and fail if it had committed.
    run(page, "INSERT INTO cancelled VALUES (1)")
    expect(page.get_by_text("Ran 1 statement")).to_be_visible()


@pytest.mark.nightly
def test_a_large_result_shows_its_first_rows_and_is_downloaded_whole(page):
    visit(page, "/sql")
    run(page, "SELECT n, md5(n::text), n % 2 = 0 AS even, now(), ARRAY[n, 1] FROM generate_series(1, 25000) n")
    expect(page.get_by_text("Ran 1 statement")).to_be_visible()
    expect(page.get_by_text("25,000 rows", exact=True)).to_be_visible()
    page.get_by_role("group", name="Rows of result 1").press("End")
    expect(page.get_by_role("button", name="Open row 10000")).to_be_visible()
    assert page.get_by_role("row").count() < 60
    check_screen(page, "sql-large")
    name, text = _download(page, "Exact CSV")
    assert (name, len(text.splitlines())) == ("result.csv", 25_001)
    page.get_by_role("button", name="Open row 10000").click()
    check_screen(page, "sql-row")


@pytest.mark.nightly
def test_a_selection_runs_in_the_chosen_database_and_is_remembered(page):
    visit(page, "/sql")
    run(page, 'CREATE DATABASE "second one"')
    page.get_by_role("combobox", name="Database").select_option("second one")
    expect(page.get_by_text("No tables yet")).to_be_visible()
    editor = page.get_by_label("SQL statements")
    editor.fill("not sql\nSELECT current_database()")
    editor.press("Shift+Home")
    page.get_by_role("button", name="Run selection").click()
    expect(page.get_by_role("cell", name="second one")).to_be_visible()

    page.reload()
    expect(editor).to_contain_text("not sql")
    expect(page.get_by_role("combobox", name="Database")).to_have_value("second one")
    page.get_by_role("combobox", name="Database").select_option("freecloud")
    page.get_by_role("button", name="Recent").click()
    expect(page.get_by_role("menuitem")).to_have_count(3)
    page.get_by_role("menuitem", name="SELECT current_database()").click()
    expect(editor).to_have_text("SELECT current_database()")
    expect(page.get_by_role("combobox", name="Database")).to_have_value("second one")


def test_the_api_returns_values_as_text_only_on_request(mesh):
    body, client = {"sql": "SELECT 9007199254740993, true, 1e20::float8, NULL"}, mesh.nodes[0].client
    assert _rows(mesh.nodes[0], body["sql"]) == [[9007199254740993, True, 1e20, None]]
    whole = client.content("POST", "/v1/db/query", body={**body, "as_text": True}, accept="application/json")
    assert json.loads(b"".join(whole))["rows"] == [["9007199254740993", "t", "1e+20", None]]


def test_a_read_only_sign_in_is_told_why_it_cannot_use_sql_and_files(blank_page, mesh):
    page = blank_page
    sign_in(page, mesh.nodes[0], "--scope", "read")
    visit(page, "/sql")
    expect(page.get_by_text("It is needed to list tables and run SQL")).to_be_visible()
    expect(page.get_by_role("button", name="Run")).to_be_disabled()
    visit(page, "/files")
    expect(page.get_by_text("It is needed to browse, upload and download files")).to_be_visible()
    expect(page.get_by_role("table", name="Nodes that store files")).to_contain_text("n3")
    page.get_by_role("button", name="Create bucket").focus()
    expect(page.get_by_role("tooltip")).to_have_text("This sign-in lacks the data scope.")


@pytest.mark.nightly
def test_the_screens_of_a_read_only_sign_in_are_accessible(blank_page, mesh):
    sign_in(blank_page, mesh.nodes[0], "--scope", "read")
    for route, title in (("sql", "SQL"), ("files", "Files"), ("credentials", "Credentials")):
        visit(blank_page, f"/{route}")
        expect(blank_page.get_by_role("heading", name=title, exact=True)).to_be_visible()
        check_screen(blank_page, f"{route}-read-only")
