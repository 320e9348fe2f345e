"""Bodies of PL/pgSQL functions."""

from __future__ import annotations

from contextlib import suppress

from query.errors import SqlError
from query.plpgsql.parser import parse_body
from query.plpgsql.reader import NESTING_MAX
from query.plpgsql.tree import Header

HEADERS = (
    Header(),
    Header("f", ("a", ""), returns_void=False, is_trigger=True),
    Header("f", ("a",), has_outputs=True, returns_set=True, returns_void=False),
)
EXAMPLES = (
    b"#variable_conflict use_column <<b>> declare x constant numeric(5, 2) not null := 1; y x%type; begin end b;",
    b"declare r t%rowtype; z alias for r; begin r.a[1][2] := 1; select 1 into strict z from t; perform 1; end",
    b"begin if a then null; elsif $2 then return new; else case a when 1, 2 then null; else end case; end if; end",
    b"begin <<l>> for i in reverse 2..1 by 1 loop continue l when i = 1; while true loop exit; end loop; end loop; end",
    b"begin for a in execute 'x' using 1 loop return next; end loop; return query select 1; end",
    b"declare x int[]; begin foreach x slice 1 in array x loop execute 'x' into x using 1, 2; end loop; end",
    b"begin raise notice '% %%', 1 using hint = 'h'; raise sqlstate '22012'; assert true, 'm'; raise; end",
    b"begin exception when others or sqlstate '23505' then get stacked diagnostics found = message_text; end",
    b"declare c cursor for select 1; begin commit; end",
    b"begin " * (NESTING_MAX + 1),
)
WORDS = (
    *(b" begin ", b" end ", b" declare ", b" loop ", b" if ", b" then ", b" when ", b" into ", b" using ", b" for "),
    *(b";", b":=", b"..", b"<<", b">>", b"%", b"(", b")", b"[", b"]", b"'", b'"', b"$$", b"$1", b".", b","),
)


def parse(raw: bytes) -> None:
    """Check that a body is parsed, or refused with an SQL error."""
    for header in HEADERS:
        with suppress(SqlError):
            program = parse_body(raw.decode(errors="replace"), header)
            assert [variable.slot for variable in program.variables] == list(range(len(program.variables)))
