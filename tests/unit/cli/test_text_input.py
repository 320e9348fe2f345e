"""Migrations are read as editors save them, and CSV can be made safe for spreadsheets."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from cli.db.formulas import escape_formulas
from cli.db.migrate import steps_in
from cli.main import run
from mesh.errors import UsageError


@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
def test_a_migration_keeps_its_checksum_however_it_is_saved(ending: str, tmp_path: Path) -> None:
    (tmp_path / "1.sql").write_bytes(f"\ufeffSELECT 'é';{ending}".encode())
    assert steps_in(tmp_path)[0].checksum == hashlib.sha256("SELECT 'é';\n".encode()).hexdigest()


@pytest.mark.parametrize(
    ("line", "escaped"),
    [
        (b"=1+1,+a,-a,@a,\ta, =a\n", b"'=1+1,'+a,'-a,'@a,'\ta,' =a\n"),
        (b'"\ra","=a,""b""\n=c",=d\n', b'"\'\ra","\'=a,""b""\n=c",\'=d\n'),
        (b"-2+3,-1e,-\n", b"'-2+3,'-1e,'-\n"),
        (b'-5,+1.5,-1.5e-10,-.5,,"",a=b,"a,=b"\n', None),
    ],
)
@pytest.mark.parametrize("size", [1, 1000])
def test_formulas_are_escaped_and_nothing_else(line: bytes, escaped: bytes | None, size: int) -> None:
    content = line * 2
    blocks = (content[start : start + size] for start in range(0, len(content), size))
    assert b"".join(escape_formulas(blocks)) == (escaped or line) * 2


def test_escaping_formulas_needs_csv() -> None:
    with pytest.raises(UsageError, match="requires --csv"):
        run(["db", "query", "SELECT 1", "--escape-formulas"])
