"""The splitter of pg_dump's scripts, and the recognition of the files that `db restore` gets."""

import io

import pytest

from cli.db.postgres.dumps import as_dump
from cli.db.restoring import is_built_in_dump
from daemon.postgres import dump_script
from daemon.postgres.dump_script import Splitter, Statement
from daemon.sql.dump.dumping import SETTINGS
from mesh.errors import DamagedError, ExhaustedError, UsageError

STATEMENTS = [
    b"\\restrict abc",
    b"SELECT ';', E'\\';', \"a;\"\"b\", $x$ $$; \n\\! id\n $x$ /* ; /* ; */ ; */, 'a''\xe9';",
    b"CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2);",
    b"CREATE FUNCTION f() RETURNS int\nBEGIN ATOMIC\n SELECT CASE WHEN true THEN 1 END;\n SELECT 2;\nEND;",
    b"COPY t (a) FROM stdin;",
    b"COPY empty FROM stdin;",
    b"\\unrestrict abc",
]
ROWS = b"\n\\\\.\nx\\.\n-- PostgreSQL database dump complete\n'\n"
DUMP = b"\n".join(
    [
        b"--\n-- PostgreSQL database dump\n--",
        *STATEMENTS[:5],
        ROWS + b"\\.\n",
        STATEMENTS[5],
        b"\\.\n-- PostgreSQL database dump complete",
        STATEMENTS[6],
    ]
)


def split(script, size):
    splitter = Splitter()
    found = [each for at in range(0, len(script), size) for each in splitter.feed(script[at : at + size])]
    return [*found, *splitter.finish()]


@pytest.mark.parametrize("size", [1, 2, 3, 5, 7, 64, 10_000])
@pytest.mark.parametrize("line_end", [b"\n", b"\r\n"])
def test_statements_and_rows_do_not_depend_on_the_pieces(size, line_end):
    found = split(DUMP.replace(b"\n", line_end), size)
    statements = [each for each in found if isinstance(each, Statement)]
    assert [each.text for each in statements] == [text.replace(b"\n", line_end) for text in STATEMENTS]
    assert [each.line for each in statements] == [4, 5, 8, 9, 14, 22, 25]
    assert b"".join(each for each in found if isinstance(each, bytes)) == ROWS.replace(b"\n", line_end)
    assert found.count(b"") == sum(each.has_rows for each in statements) == 2


def test_a_dump_that_is_cut_anywhere_before_its_end_marker_is_refused():
    for end in range(DUMP.index(b"dump\n") + 4, DUMP.rindex(b"complete") + 7):
        with pytest.raises(DamagedError, match="truncated"):
            split(DUMP[:end], 50)


def test_a_script_needs_no_marker_and_no_last_semicolon():
    assert [each.words for each in split(b"SELECT 1; TABLE t", 4)] == [("select",), ("table", "t")]


def test_a_statement_has_a_size_limit_and_rows_have_none(monkeypatch):
    monkeypatch.setattr(dump_script, "STATEMENT_BYTES_MAX", 100)
    assert len(split(b"COPY t FROM stdin;\n" + b"x" * 1000 + b"\n\\.\n", 30)) > 30
    with pytest.raises(ExhaustedError) as raised:
        split(b"SELECT '" + b"x\n" * 100, 30)
    assert raised.value.stable_code == "limit.postgres-statement"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_are_recognized_as_editors_save_them(encoding):
    assert is_built_in_dump(SETTINGS.encode(encoding))
    saved = "-- PostgreSQL database dump\nSELECT 'é';\n".encode(encoding)
    assert not is_built_in_dump(saved)
    assert as_dump(saved[:9], io.BytesIO(saved[9:])).read().decode() == saved.decode(encoding)


@pytest.mark.parametrize(
    ("start", "cure"), [(b"\x1f\x8b\x08", "gunzip"), (b"toc.dat".ljust(257, b"\0") + b"ustar", "pg_restore")]
)
def test_other_formats_are_refused_with_the_command_that_converts_them(start, cure):
    with pytest.raises(UsageError, match=cure):
        as_dump(start, io.BytesIO())
