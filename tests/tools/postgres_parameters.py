"""Reads a real PostgreSQL's parameters into `query/parameters.tsv`.

`python -m tests.tools.postgres_parameters "host=… user=postgres"` writes it. Left out are those that only the server's
own files can set, and that name files or commands: nobody asks a database of this kind for them.
"""

from __future__ import annotations

import sys
from pathlib import Path

import psycopg

FOLDER = Path(__file__).resolve().parents[2] / "query" / "context"

PARAMETERS = """
select name, context, vartype, coalesce(unit, ''), coalesce(boot_val, ''), coalesce(min_val, ''),
    coalesce(max_val, ''), coalesce(array_to_string(enumvals, ','), ''), short_desc
from pg_settings
where name not like '%.%' and not (context in ('postmaster', 'sighup') and vartype = 'string')
    and name not like 'server_version%'
    and name not in ('data_directory_mode', 'log_file_mode', 'unix_socket_permissions')
"""
"""The version is another one at each server; and modes of files are no plain numbers."""


def read(conninfo: str) -> dict[str, str]:
    """The table's text by its name, lines in the order of their characters."""
    with psycopg.connect(conninfo) as connection:
        lines = ("\t".join(map(str, row)) + "\n" for row in connection.execute(PARAMETERS))
        return {"parameters": "".join(sorted(lines))}


if __name__ == "__main__":
    for table, text in read(sys.argv[1]).items():
        (FOLDER / f"{table}.tsv").write_text(text)
