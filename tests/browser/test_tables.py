"""The table browser, "Run as", the CSV import and the connection details."""

import io
import re
import shlex
from pathlib import Path

import psycopg
import pytest
from playwright.sync_api import expect

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from mesh.errors import FreecloudError
from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.engine import engine_in
from tests.e2e.shards import wait_placed
from tests.tools.postgres_mirror import mirror_environment

HTML = "<img src=x onerror=alert(1)>"
ODD, ODD_SQL = 'Odd "<b>&kinds', '"Odd ""<b>&kinds"'
BIG = "9007199254740993"

KINDS = f"""CREATE TABLE {ODD_SQL} (
    id bigint, at timestamptz, "{HTML}" text, amount numeric, ratio float8, bytes bytea, raw json, doc jsonb,
    tags text[], paid boolean, empty text, missing text DEFAULT 'unset', long text, lines text,
    twice numeric GENERATED ALWAYS AS (amount * 2) STORED, serial int GENERATED ALWAYS AS IDENTITY,
    PRIMARY KEY (at, id))"""
TYPED = {
    "id": BIG,
    "at": "2024-02-29 23:59:59.123456+00",
    HTML: f"{HTML}'; DROP TABLE x; --😀",
    "amount": "12345678901234567890.10",
    "ratio": "0.30000000000000004",
    "bytes": "\\x00ff27",
    "raw": '{"a":  1.0, "a": 9007199254740993}',
    "doc": '{"n": 1.10, "big": 9007199254740993}',
    "tags": '{"a,b",NULL,"NULL",""}',
}


def _connect(node, database="freecloud"):
    return psycopg.connect(socket_url(Home(node.home)), dbname=database, autocommit=True)


def _texts(connection, table):
    """Return a table's rows as dictionaries of PostgreSQL's text."""
    cursor = connection.execute(f"TABLE {table}")
    result, names = cursor.pgresult, [column.name for column in cursor.description]
    rows = ([result.get_value(row, at) for at in range(len(names))] for row in range(result.ntuples))
    return [dict(zip(names, (each if each is None else each.decode() for each in row), strict=True)) for row in rows]


def _open(page, table, database="freecloud"):
    visit(page, f"/sql/tables?database={database}")
    _press(page, "Refresh tables")
    page.get_by_role("list", name="Tables").get_by_role("link", name=table, exact=True).click()
    return page.get_by_role("table", name=f"Rows of {table}")


def _field(page, name):
    return page.get_by_role("dialog").get_by_label(name, exact=True)


def _press(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def _finish(page, name):
    _press(page, name)
    expect(page.get_by_role("dialog")).to_have_count(0)


def _add_filter(page, column, operator, value):
    form = page.get_by_role("form", name="Filter rows")
    form.get_by_label("Column").select_option(column)
    form.get_by_label("Operator").select_option(operator)
    if value is not None:
        form.get_by_label("Value").fill(value)
    _press(page, "Add filter")


def _run_shown_command(node, place):
    done = node.run(*shlex.split(place.locator("[data-copy=command]").text_content())[1:])
    assert done.status == 0, done.err
    return done


def _round_trip(page, connection, options="", look=lambda name: None):
    connection.execute(KINDS + options)
    grid = _open(page, ODD, connection.info.dbname)
    _press(page, "Insert row")
    for name, value in TYPED.items():
        _field(page, name).fill(value)
    _field(page, "paid").select_option("false")
    _field(page, "Set empty to").select_option("Value")
    _field(page, "Set missing to").select_option("NULL")
    expect(_field(page, "twice")).not_to_be_editable()
    expect(_field(page, "serial")).not_to_be_editable()
    _finish(page, "Insert")
    expect(grid.get_by_role("cell").first).to_have_text(BIG)
    stored = TYPED | {"paid": "f", "empty": "", "missing": None, "long": None, "lines": None}
    stored |= {"twice": "24691357802469135780.20", "serial": "1"}
    assert _texts(connection, ODD_SQL) == [stored]

    # A sharded row is too small for a value that the page cannot edit.
    stored |= {"long": "é" * (100_000 if options else 1_200_000), "lines": "x" * 5000 + "\r\nb\rc\n"}
    update = f"UPDATE {ODD_SQL} SET long = %s, lines = %s"  # noqa: S608
    connection.execute(update, (stored["long"], stored["lines"]))
    _press(page, "Edit row 1")
    for name, value in TYPED.items():
        expect(_field(page, name)).to_have_value(value)
    expect(_field(page, "long")).to_be_editable(editable=bool(options))
    assert page.locator("img, main b").count() == 0
    look("tables-edit")
    _field(page, "lines").press("Control+End")
    page.keyboard.type("d")
    _field(page, "id").fill("-9223372036854775808")
    _field(page, "Set empty to").select_option("NULL")
    _field(page, "Set missing to").select_option("Default")
    _field(page, "ratio").fill("many")
    _press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text('invalid input syntax for type double precision: "many"')
    _field(page, "ratio").fill("5e-324")
    _field(page, "at").fill("05.02.2024 10:00")
    _press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("write it as year-month-day")
    _field(page, "at").fill(TYPED["at"])
    _finish(page, "Save")
    stored |= {"id": "-9223372036854775808", "ratio": "5e-324", "empty": None, "missing": "unset"}
    assert _texts(connection, ODD_SQL) == [stored | {"lines": stored["lines"] + "d"}]

    expect(grid.get_by_role("cell").first).to_have_text(stored["id"])
    _press(page, "Edit row 1")
    _press(page, "Delete row")
    _finish(page, "Delete")
    expect(page.get_by_text("No rows yet.")).to_be_visible()
    assert _texts(connection, ODD_SQL) == []


def _ambiguous_dates(page, connection, date_type):
    connection.execute(f"CREATE TABLE dues (id int PRIMARY KEY, day {date_type})")
    _open(page, "dues", connection.info.dbname)
    page.get_by_label("Column", exact=True).select_option("day")
    page.get_by_label("Value", exact=True).fill("05.02.2024")
    _press(page, "Add filter")
    expect(page.get_by_role("alert")).to_contain_text("the date 05.02.2024 can be read in more than one way")
    expect(page.get_by_role("list", name="Filters")).to_have_count(0)
    _press(page, "Insert row")
    _field(page, "id").fill("1")
    _field(page, "day").fill("5/2/24")
    _press(page, "Insert")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("write it as year-month-day")
    _field(page, "day").fill("2024-02-05")
    _finish(page, "Insert")
    assert _texts(connection, "dues") == [{"id": "1", "day": "2024-02-05"}]


def _conflicts(page, node, connection, options="", look=lambda name: None):
    connection.execute(f"CREATE TABLE stock (id int PRIMARY KEY, item text, count int){options}")
    connection.execute("INSERT INTO stock VALUES (1, 'nails', 10), (2, 'screws', 20)")
    grid = _open(page, "stock", connection.info.dbname)
    grid.get_by_role("cell", name="10").click()
    expect(_field(page, "count")).to_be_focused()
    _field(page, "count").fill("-11")
    # The other change commits only after the page has sent its own.
    with connection.transaction():
        connection.execute("UPDATE stock SET item = 'pins', count = 5 WHERE id = 1")
        with page.expect_response(lambda response: "UPDATE" in (response.request.post_data or "")):
            _press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("it was changed after you opened it")
    expect(page.get_by_label("Changed values").get_by_role("listitem")).to_have_text(["item: pins", "count: 5"])
    expect(page.get_by_role("button", name="Save")).to_be_disabled()
    assert connection.execute("SELECT count FROM stock WHERE id = 1").fetchall() == [(5,)]
    look("tables-conflict")
    page.get_by_label("Apply my changes to the new version").check()
    _finish(page, "Save")
    assert connection.execute("SELECT * FROM stock WHERE id = 1").fetchall() == [(1, "pins", -11)]

    _press(page, "Edit row 2")
    _field(page, "item").fill("--bolts")
    _run_shown_command(node, page.get_by_role("dialog"))
    _press(page, "Delete row")
    _press(page, "Delete")
    expect(page.get_by_label("Changed values")).to_have_text("item: --bolts")
    assert connection.execute("DELETE FROM stock WHERE id = 2").rowcount == 1
    page.get_by_label("Delete it anyway").check()
    _press(page, "Delete")
    expect(page.get_by_role("alert")).to_contain_text("it was deleted after you opened it")
    _finish(page, "Cancel")


def _browsing(page, connection, options="", look=lambda name: None):
    connection.execute(f'CREATE TABLE visits (id int PRIMARY KEY, "left" text, score numeric, doc json){options}')
    connection.execute(
        "INSERT INTO visits SELECT n, CASE WHEN n = 7 THEN '100% Sure' WHEN n > 2 THEN 'page ' || n END, 251 - n,"
        " json_build_object('n', n) FROM generate_series(1, 250) n;"
        "CREATE VIEW best_visits AS SELECT id FROM visits WHERE id = 9; CREATE TABLE keyless AS SELECT 'a' AS word"
    )
    grid = _open(page, "visits", connection.info.dbname)
    first = grid.get_by_role("cell").first
    expect(first).to_have_text("1")
    look("tables")
    for start, end in ((101, 200), (201, 250)):
        _press(page, "Next page")
        expect(page.get_by_text(f"Rows {start} to {end}")).to_be_visible()
        expect(first).to_have_text(str(start))
    expect(page.get_by_role("button", name="Next page")).to_be_disabled()
    for column, top in (("score", "250"), ("score", "1"), ("left", "7"), ("doc", "100")):
        grid.get_by_title(column, exact=True).get_by_role("button").click()
        expect(first).to_have_text(top)

    def count_with(column, operator, value=None):
        _add_filter(page, column, operator, value)
        _press(page, "Count rows")
        return page.get_by_role("button", name="in all")

    expect(count_with("score", ">", "240.5")).to_have_text("10 rows in all")
    expect(count_with("left", "is not null")).to_have_text("8 rows in all")
    expect(count_with("left", "contains", "% s")).to_have_text("1 row in all")
    expect(first).to_have_text("7")
    count_with("id", "=", "' OR true --")
    expect(page.get_by_role("alert").first).to_contain_text("invalid input syntax for type integer")
    look("tables-filters")
    _press(page, "Remove the filter id = ' OR true --")
    expect(first).to_have_text("7")

    for table, value, reason in (("best_visits", "9", "This is a view"), ("keyless", "a", "has no primary key")):
        expect(_open(page, table, connection.info.dbname).get_by_role("cell")).to_have_text([value])
        expect(page.get_by_text(reason)).to_be_visible()
        expect(page.get_by_role("button", name="Insert row")).to_be_disabled()
        expect(page.get_by_role("button", name="Edit row")).to_have_count(0)
    page.reload()
    expect(page.get_by_role("button", name="Open row 1")).to_be_visible()
    look("tables-read-only")
    _press(page, "Add a key")
    look("tables-add-key")
    _finish(page, "Add key")
    expect(page.get_by_role("button", name="Edit row 1")).to_be_visible()
    assert _texts(connection, "keyless") == [{"word": "a", "id": "1"}]


def _as_an_app(page, node, folder, name, database, look=lambda name: None):
    (folder / "app.py").write_text("import time\ntime.sleep(3600)\n")
    (folder / "app.yaml").write_text(f"name: {name}\nkind: worker\ncommand: python3 app.py\ndatabase: {database}\n")
    done = node.run("deploy", str(folder))
    assert done.status == 0, done.err
    visit(page, "/sql")
    page.get_by_role("combobox", name="Run as").select_option(name)
    page.get_by_label("SQL statements").fill("CREATE TABLE notes (id serial PRIMARY KEY, body text)")
    expect(page.locator("[data-copy=command]").first).to_contain_text(f"--role=app_{name.replace('-', '_')}")
    _press(page, "Run")
    expect(page.get_by_text("Ran 1 statement")).to_be_visible()

    _press(page, "Import CSV")
    content = '\ufeffZip;Full Name;Since\r\n01234;"Zoë; ""Z""";01/02/2024\r\n'.encode()
    _field(page, "File").set_input_files({"name": "My Guests.csv", "mimeType": "text/csv", "buffer": content})
    _press(page, "Import")
    expect(page.get_by_role("dialog")).to_contain_text("the day or the month may come first")
    expect(page.get_by_role("button", name="Import", exact=True)).to_be_disabled()
    page.get_by_role("radio", name="Day first: 2024-02-01").check()
    expect(page.get_by_role("dialog")).to_contain_text("--dates=dmy")
    look("sql-import")
    _press(page, "Import")
    expect(page.get_by_role("heading", name="Imported 1 row")).to_be_visible()
    look("sql-imported")
    page.get_by_role("link", name="Open table").click()
    cells = page.get_by_role("table", name="Rows of my_guests").get_by_role("cell")
    expect(cells).to_have_text(["01234", 'Zoë; "Z"', "2024-02-01"])

    _press(page, "Connect")
    dialog = page.get_by_role("dialog")
    url = _run_shown_command(node, dialog).out.strip()
    with psycopg.connect(url, autocommit=True) as app:
        assert app.execute("INSERT INTO notes (body) VALUES ('a') RETURNING id").fetchall() == [(1,)]
        assert app.execute("DELETE FROM my_guests RETURNING zip").fetchall() == [("01234",)]
        app.execute("ALTER TABLE my_guests ADD COLUMN owned boolean")
        password = app.info.password
    assert password not in page.content()
    _press(page, "Show password")
    expect(dialog.locator("[data-password]")).to_have_text(password)
    look("sql-connect")
    with psycopg.connect(dialog.locator("[data-copy=URL]").text_content()) as shown:
        assert shown.execute("SELECT body FROM notes").fetchall() == [("a",)]
    _finish(page, "Close")
    assert node.run("apps", "remove", name, "--yes").status == 0


def test_values_of_every_kind_round_trip(page, mesh):
    with _connect(mesh.nodes[1]) as connection:
        _round_trip(page, connection)


def test_an_ambiguous_date_is_refused_in_a_filter_and_a_new_row(page, mesh):
    with _connect(mesh.nodes[0]) as connection:
        _ambiguous_dates(page, connection, "date")


def test_a_row_that_changed_or_vanished_is_not_overwritten(page, mesh):
    with _connect(mesh.nodes[1]) as connection:
        _conflicts(page, mesh.nodes[0], connection)


@pytest.mark.nightly
def test_a_change_in_the_last_column_of_a_wide_table_is_noticed(page, mesh):
    with _connect(mesh.nodes[1]) as connection:
        columns = ", ".join(f"c{number} numeric DEFAULT 1" for number in range(300))
        connection.execute(f"CREATE TABLE wide (id int PRIMARY KEY, {columns})")
        connection.execute("INSERT INTO wide VALUES (1)")
        _open(page, "wide")
        _press(page, "Edit row 1")
        _field(page, "c0").fill("2")
        connection.execute("UPDATE wide SET c299 = 3")
        _press(page, "Save")
        expect(page.get_by_label("Changed values")).to_have_text("c299: 3")
        page.get_by_label("Apply my changes to the new version").check()
        _finish(page, "Save")
        assert connection.execute("SELECT c0, c299 FROM wide").fetchall() == [(2, 3)]


@pytest.mark.nightly
def test_rows_are_paged_sorted_and_filtered(page, mesh):
    with _connect(mesh.nodes[1]) as connection:
        _browsing(page, connection)


@pytest.mark.nightly
def test_an_app_can_use_the_tables_that_were_made_as_it(page, mesh, tmp_path):
    _as_an_app(page, mesh.nodes[0], tmp_path, "note-book", "true")


@pytest.mark.nightly
def test_sharded_tables_work_alike_and_the_screens_are_accessible(own_mesh, blank_page, tmp_path):
    page, nodes, options = blank_page, own_mesh.start(2), " WITH (shard_key = id)"
    sign_in(page, nodes[0])

    def look(name):
        check_screen(page, name)

    with _connect(nodes[1]) as connection:
        connection.execute(f"CREATE TABLE first (id int PRIMARY KEY){options}")
        wait_placed(nodes[0], nodes)
        _round_trip(page, connection, options, look)
        _conflicts(page, nodes[0], connection, options, look)
        _browsing(page, connection, options, look)
    _as_an_app(page, nodes[0], tmp_path, "shop", "true", look)


@pytest.mark.nightly
def test_the_managed_postgres_works_alike(own_mesh, blank_page, tmp_path):
    own_mesh.environment |= mirror_environment()
    page, (node,) = blank_page, own_mesh.start(1)
    assert node.run("db", "postgres", "create", "first").status == 0
    sign_in(page, node)
    with _connect(node, "first") as connection:
        connection.execute("CREATE DOMAIN due_day AS date")
        _ambiguous_dates(page, connection, "due_day")
        _round_trip(page, connection)
        _conflicts(page, node, connection)
        _browsing(page, connection)
    _as_an_app(page, node, tmp_path, "shop", "{engine: postgres}")


@pytest.mark.nightly
def test_an_attached_server_works_alike(own_mesh, blank_page, tmp_path_factory):
    page, (node,) = blank_page, own_mesh.start(1)
    with engine_in(tmp_path_factory.mktemp("engine")) as engine:
        node.client.post("/v1/db/instances", {"name": "outside", "url": engine.create("outside"), "role": "database"})
        sign_in(page, node)
        with _connect(node, "outside") as connection:
            _round_trip(page, connection)
            _conflicts(page, node, connection)


@pytest.mark.nightly
def test_the_import_route_takes_options_reports_notes_and_has_a_limit(mesh):
    client = mesh.nodes[0].client

    def load(query, content):
        return client.send_file("POST", f"/v1/db/import?{query}", io.BytesIO(content))

    query = "name=a.csv&table=prices&header_line=0&delimiter=tab&text=column_1&text=column_2&decimal=,&encoding=cp1252"
    imported = load(query, "1\t2\t1,234\tcafé\n".encode("cp1252"))
    assert [column["type"] for column in imported["columns"]] == ["text", "text", "numeric", "text"]
    assert load("name=a.csv&table=short", b"a,b\nx,y\nx\n")["notes"][0].startswith("warning: ")
    with pytest.raises(FreecloudError, match="already has rows"):
        load("name=a.csv&table=short", b"a,b\nx,y\n")
    assert load("name=a.csv&table=short&allow_duplicates=true", b"a,b\nx,y\n")["rows"] == 1
    with pytest.raises(FreecloudError, match="is not a CSV file"):
        load("name=a.xlsx&table=prices", b"PK\x03\x04")
    with pytest.raises(FreecloudError, match="larger than 100 MiB"):
        load("name=prices.csv&header_line=0", b"a\n" * ((50 << 20) + 1))
    with _connect(mesh.nodes[1]) as connection:
        assert [list(row.values()) for row in _texts(connection, "prices")] == [["1", "2", "1.234", "café"]]


@pytest.mark.nightly
def test_a_replaced_password_of_the_superuser_is_not_shown(own_mesh):
    (node,) = own_mesh.start(1)
    assert node.run("db", "query", "ALTER ROLE freecloud PASSWORD 'chosen'").status == 0
    with pytest.raises(FreecloudError, match="its password was set with ALTER ROLE"):
        node.client.post("/v1/db/logins/password", {"role": "freecloud"})


@pytest.mark.nightly
def test_an_import_with_a_bad_row_stores_nothing(page, mesh):
    with _connect(mesh.nodes[0]) as connection:
        connection.execute("CREATE TABLE seats (id int PRIMARY KEY, guest text NOT NULL)")
        visit(page, "/sql/tables")
        _press(page, "Import CSV")
        content = "id,guest\n" + "".join(f"{number},Ada\n" for number in range(20_000)) + "-1,\n"
        file = {"name": "seats.csv", "mimeType": "text/csv", "buffer": content.encode("utf-16")}
        _field(page, "File").set_input_files(file)
        _press(page, "Import")
        expect(page.get_by_role("alert")).to_contain_text("Failing row contains (-1, null)")
        expect(page.get_by_role("alert")).to_contain_text("nothing was imported")
        assert _texts(connection, "seats") == []


def _download(page, button, item):
    _press(page, button)
    with page.expect_download() as download:
        page.get_by_role("menuitem", name=item).click()
    return download.value.suggested_filename, Path(download.value.path()).read_text().splitlines()


@pytest.mark.nightly
def test_an_imported_table_gets_a_key_and_is_edited_and_downloaded(page, mesh):
    visit(page, "/sql/tables")
    _press(page, "Import CSV")
    content = "id,note\n7,=1+1\n" + "".join(f"{number},plain\n" for number in range(150))
    _field(page, "File").set_input_files({"name": "notes.csv", "mimeType": "text/csv", "buffer": content.encode()})
    _press(page, "Import")
    page.get_by_role("link", name="Open table").click()
    _press(page, "Add a key")
    _field(page, "Key").select_option("id")
    _press(page, "Add key")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("could not create unique index")
    _field(page, "Key").select_option(index=0)
    _finish(page, "Add key")
    _press(page, "Edit row 2")
    _field(page, "note").fill("edited")
    _finish(page, "Save")

    name, lines = _download(page, "Download", "Exact CSV")
    assert (name, lines[:3], len(lines)) == ("notes.csv", ["id,note,row_id", "7,=1+1,1", "0,edited,2"], 152)
    _add_filter(page, "id", "=", "7")
    name, lines = _download(page, "Download matching rows", "CSV for a spreadsheet")
    assert (name, lines[1:]) == ("notes-filtered.csv", ["7,'=1+1,1", "7,plain,9"])


def test_an_import_asks_one_question_after_another(page, mesh):
    visit(page, "/sql")
    dialog = page.get_by_role("dialog")
    file = {"name": "bought.csv", "mimeType": "text/csv", "buffer": b"item;day\nnails;01/02/2024\n"}
    for answers in (["Day first"], ["Day first", "Add the rows again"]):
        _press(page, "Import CSV")
        _field(page, "File").set_input_files(file)
        for _ in answers:
            _press(page, "Import")
            dialog.get_by_role("radio", name=re.compile("|".join(answers)), checked=False).check()
        _press(page, "Import")
        expect(page.get_by_role("heading", name="Imported 1 row")).to_be_visible()
        _press(page, "Done")
    with _connect(mesh.nodes[0]) as connection:
        assert _texts(connection, "bought") == [{"item": "nails", "day": "2024-02-01"}] * 2


def test_only_an_admin_sees_a_password_and_a_read_only_sign_in_can_do_nothing(blank_page, mesh):
    page, node = blank_page, mesh.nodes[0]
    sign_in(page, node, "--scope", "read")
    visit(page, "/sql/tables?database=freecloud&table=stock")
    expect(page.get_by_text("It is needed to browse and edit tables")).to_be_visible()
    for name in ("Import CSV", "Connect"):
        expect(page.get_by_role("button", name=name)).to_be_disabled()

    sign_in(page, node, "--scope", "data")
    visit(page, "/sql/tables")
    _press(page, "Connect")
    expect(page.get_by_role("button", name="Show password")).to_be_disabled()
    password = node.client.post("/v1/db/logins/password", {"role": "freecloud"})["password"]
    with psycopg.connect(page.locator("[data-copy=URL]").text_content(), password=password) as owner:
        assert owner.execute("SELECT current_user").fetchall() == [("freecloud",)]
    with pytest.raises(FreecloudError, match="has no generated password"):
        node.client.post("/v1/db/logins/password", {"role": "app_absent"})
