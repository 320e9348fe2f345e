"""`freecloud db import` reads CSV as spreadsheets save it, and `db restore` runs a hand-written script."""

import io
import json
from contextlib import closing

import pytest

from cli.db.importing import command
from cli.db.restoring import restore_from
from cli.main import main
from cli.providers import prompts
from mesh.errors import FreecloudError
from tests.conformance.test_backup import session

PLAIN = 'Zip,Full Name,Total,Since,Paid\n01234,Zoë,1234.50,2024-01-31,true\n99999,"b,""c""\n\\d",-2,2024-02-03,\n'
ROWS = [("01234", "Zoë", "1234.50", "2024-01-31", "t"), ("99999", 'b,"c"\n\\d', "-2", "2024-02-03", None)]
GERMAN = (
    'Zip;Full Name;Total;Since;Paid\r\n01234;Zoë;1.234,50;31.01.2024;TRUE\r\n99999;"b,""c""\n\\d";-2;03.02.2024;\r\n'
)


@pytest.fixture
def database(postgres, monkeypatch):
    monkeypatch.setattr(command, "session_of", lambda options: session(postgres, "imported"))
    with closing(session(postgres, "postgres")) as owner:
        list(owner.rows("CREATE DATABASE imported"))
        with closing(session(postgres, "imported")) as opened:
            yield opened
        list(owner.rows("DROP DATABASE imported WITH (FORCE)"))


@pytest.fixture
def load(database, tmp_path, capsys):
    def run(content, *flags):
        (path := tmp_path / "My Guests.csv").write_bytes(content if isinstance(content, bytes) else content.encode())
        status = main(["db", "import", str(path), "--json", *flags])
        printed = capsys.readouterr()
        return status, json.loads(printed.out) if status == 0 else None, printed.out + printed.err

    return run


def test_the_same_table_comes_from_every_spelling(database, load):
    spellings = [
        PLAIN,
        "\ufeff" + PLAIN,
        PLAIN.encode("utf-16"),
        PLAIN.encode("utf-16-le"),
        GERMAN,
        "sep=;\r\n" + GERMAN.replace("01234", '="01234"'),
        GERMAN.replace(";", "\t").replace("\r\n", "\r"),
        "Guests of 2024;;;;\r\nPrinted;31.12.2024;;;\r\n;;;;\r\n" + GERMAN.replace("\r\n", ";;\r\n;;;;\r\n"),
        "Guests\n\n"
        + PLAIN.replace("1234.50", '"1,234.50"').replace("2024-01-31", "1/31/2024").replace("2024-02-03", "2/3/2024"),
        PLAIN.replace("2024-01-31", "31-Jan-24").replace("2024-02-03,", '"Feb 3, 2024",N/A'),
    ]
    for content in spellings:
        status, told, said = load(content)
        assert status == 0, (content, said)
        assert (told["table"], told["created"], told["rows"]) == ("my_guests", True, 2)
        types = {"zip": "text", "full_name": "text", "total": "numeric", "since": "date", "paid": "boolean"}
        assert {each["name"]: each["type"] for each in told["columns"]} == types, content
        assert list(database.rows("SELECT * FROM my_guests")) == ROWS, content
        list(database.rows("DROP TABLE my_guests"))


def test_types_lose_nothing(database, load):
    content = "n,big,phone,version,at,zoned,n,\n"
    content += "1,12345678901234567890,+49301,1.2.10,1/31/2024 1:05 PM,2024-01-31T10:00:00Z,x,\n"
    _, told, _ = load(content)
    types = ["bigint", "numeric", "text", "text", "timestamp", "timestamptz", "text"]
    assert [each["type"] for each in told["columns"]] == types
    assert list(database.rows("SELECT at, n_7 FROM my_guests")) == [("2024-01-31 13:05:00", "x")]


def test_what_is_ambiguous_or_broken_is_named_and_changes_nothing(database, load):
    for content, cause in [
        ("a,b\nx,01/02/2024\n", "--dates dmy"),
        ("a;b\nx;1,234\n", "--decimal"),
        ("a;b\nx;(1,234)\ny;2,500\n", "--decimal"),
        ('tags,kg\n"1,2",1.250\n', "--decimal"),
        ("1,ann\n2,bo\n", "--no-header"),
        ("a,b\nx,y\nx,y\nx,y,z\n", "line 4"),
        ('a,b\nx,"y\nx,y\n', "line 2"),
        (b"PK\x03\x04", "workbook"),
        ("가격,b\n1,x\n".encode("utf-16-le"), "--encoding utf-16-le"),
        (GERMAN.encode("cp1252"), "--encoding windows-1252"),
        (b"a,b\n" + b"x,y\n" * 50_000 + b"x,caf\xe9\n", "--encoding windows-1252"),
        ("\n\n", "is empty"),
    ]:
        status, _, said = load(content)
        assert (status, cause in said) == (2, True), said
    assert load("a\nx\n", "--table", "t; DROP TABLE u")[0] == 2
    assert not list(database.rows("SELECT 1 FROM pg_tables WHERE schemaname = 'public'"))
    assert load("a;b\n01/02/2024;1,234\n", "--dates", "dmy", "--decimal", ",")[0] == 0
    assert list(database.rows("SELECT * FROM my_guests")) == [("2024-02-01", "1.234")]


def test_a_file_in_another_encoding_is_read_when_that_is_named(database, load):
    assert load(GERMAN.encode("cp1252"), "--encoding", "windows-1252")[0] == 0
    assert list(database.rows("SELECT * FROM my_guests")) == ROWS


def test_an_existing_table_is_filled_by_column_name_or_not_at_all(database, load):
    list(database.rows('CREATE TABLE t (id serial, "Unit Price" float8, code int UNIQUE, day date)'))
    assert load("Day;code;unit price\n31.01.2024;007;2,5\n", "--table", "t")[1]["created"] is False
    for content, cause in [("code\n1\n\n7\n", "line 4"), ("code\n1\nx\n", "line 3"), ("other\nx\n", "no column")]:
        status, _, said = load(content, "--table", "t")
        assert status and cause in said, said
    assert list(database.rows("SELECT * FROM t")) == [("1", "2.5", "7", "2024-01-31")]


def test_rows_that_the_table_has_are_added_only_with_consent(database, load):
    list(database.rows("CREATE TABLE t (id serial, price numeric(5, 1), weight real, more json, note text)"))
    content = "price,weight,more,note\n" + "".join(f"{number}.25,0.1,[{number}],\n" for number in range(20))
    assert load(content, "--table", "t")[0] == 0
    list(database.rows("UPDATE t SET note = 'edited' WHERE id = 20"))
    for copy in (content, content.replace(",", ";"), content + "50,1,[],new\n" * 5):
        status, _, said = load(copy, "--table", "t")
        assert (status, "--yes" in said) == (2, True), said
    assert load(content.replace("0.1", "0.2"), "--table", "t")[1]["rows"] == 20
    assert load(content, "--table", "t", "--yes")[1]["rows"] == 20
    assert list(database.rows("SELECT count(*) FROM t")) == [("60",)]


def test_a_terminal_is_asked_each_question_in_turn(database, load, monkeypatch):
    answers = iter(["3", "1", "2", "3", "n"])
    monkeypatch.setattr(prompts, "can_ask", lambda: True)
    monkeypatch.setattr(prompts, "ask", lambda question: next(answers))
    content = "Гвозди;1.250\nБолты;40\n".encode("cp1251")
    status, _, said = load(content)
    assert (status, "Cyrillic: Гвозди" in said) == (0, True), said
    assert load(content, "--no-header", "--decimal", ",")[0] == 4
    assert list(database.rows("SELECT * FROM my_guests")) == [("Гвозди", "1250"), ("Болты", "40")]


def test_restore_runs_a_hand_written_script_in_one_transaction(postgres, database):
    script = "\ufeff-- my notes\r\nCREATE TABLE notes (body text);\r\nINSERT INTO notes VALUES ('a;'), ('b')"
    for broken in (f"{script}; SELECT 1/0", "", f"--\n-- PostgreSQL database dump\n--\n{script[1:]};"):
        with closing(session(postgres, "imported")) as other, pytest.raises(FreecloudError):
            restore_from(io.BytesIO(broken.encode()), other)
    assert restore_from(io.BytesIO(script.encode()), database) == (1, 2)
    assert list(database.rows("SELECT * FROM notes")) == [("a;",), ("b",)]


def test_parentheses_around_thousands_do_not_make_the_comma_a_decimal_point(database, load):
    assert load('a,b\n"(1,234)",0.5\n"2,500",1\n"3,000-",1\n')[0] == 0
    assert list(database.rows("SELECT a FROM my_guests")) == [("-1234",), ("2500",), ("-3000",)]


def test_a_truncated_backup_with_a_note_on_top_is_refused(database):
    with pytest.raises(FreecloudError, match="truncated"):
        restore_from(io.BytesIO(b"-- Friday\nSET search_path = '';\nCREATE TABLE public.t (a int);\n"), database)


def test_surprising_decisions_are_reported(database, load):
    status, _, said = load("Report\nname,price,code\n,EUR,\npen,(1.5),2\nink,NaN,x\nTotal,-1.5,\n", "--totals", "skip")
    assert status == 0
    for note in (
        "skipped line 1",
        "line 3 is part of the header",
        "code is text, because line 5",
        "'NaN' in column price",
        "line 6, with totals",
    ):
        assert note in said
    assert list(database.rows("SELECT price FROM my_guests")) == [("-1.5",), (None,)]
