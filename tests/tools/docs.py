"""Generates the reference sections of docs/, the index of SQL functions, and parts of the Python SDK.

`make docs` runs it, and `tests/unit/test_docs.py` fails when a section is out of date.
"""

from __future__ import annotations

import sys
from pathlib import Path

from query.functions import all as functions
from tests.tools import python_sdk

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("mesh", "gossip", "consensus", "scheduler", "storage", "query", "daemon", "cli")
BEGIN = "<!-- generated: {name} -->"
END = "<!-- end: {name} -->"


def commands() -> str:
    """List every command and its options."""
    from tests.tools import cli_page

    return cli_page.commands()


def operations() -> str:
    """List every API operation and the scope it requires."""
    from daemon.startup.features import OPERATIONS
    from daemon.web.answers import LINES

    rows = ["| Method | Path | Scope | Description | Response |", "|---|---|---|---|---|"]
    for op in OPERATIONS:
        query = "?" * bool(op.query["properties"]) + "&".join(op.query["properties"])
        answer = f"[{op.answer.__name__}](response-schemas.md#{op.answer.__name__.lower()})"
        answer = "text" if op.media_type == "text/plain" else answer
        lines = "stream of " * (op.media_type == LINES)
        rows.append(f"| {op.method} | `{op.template}{query}` | {op.scope} | {op.summary} | {lines}{answer} |")
    return "\n".join(rows)


def methods() -> str:
    """List every RPC method and tunnel, and the role it requires."""
    from tests.tools import declared

    rows = ["| Method | Role | Kind | Priority | Served by untrusted nodes |", "|---|---|---|---|---|"]
    for name, method in declared.methods().items():
        lane, guests = method.priority.name.lower(), "yes" if method.allow_untrusted else "no"
        rows.append(f"| `{name}` | {method.role.value} | {method.call_type.value} | {lane} | {guests} |")
    rows += ["", "| Tunnel | Role |", "|---|---|"]
    rows += [f"| `{kind}` | {role.value} |" for kind, role in declared.tunnels().items()]
    return "\n".join(rows)


def documents() -> str:
    """List every response schema and its fields."""
    from tests.tools import documents_page

    return documents_page.documents()


def abilities() -> str:
    """List the supported SQL types, statements and functions."""
    from tests.tools import sql_page

    return sql_page.abilities()


DOCUMENTS = "docs/reference/response-schemas.md"

FUNCTIONS = "query/functions/index.tsv"

GENERATED = {
    "docs/reference/cli.md": ("commands", commands),
    "docs/reference/api.md": ("operations", operations),
    "docs/reference/rpc-methods.md": ("methods", methods),
    "docs/reference/sql-compatibility.md": ("abilities", abilities),
    DOCUMENTS: ("documents", documents),
}


def rewritten(page: str) -> str:
    """Return the page with its generated section brought up to date."""
    name, make = GENERATED[page]
    text = (ROOT / page).read_text()
    begin, end = BEGIN.format(name=name), END.format(name=name)
    before, _, rest = text.partition(begin)
    _, _, after = rest.partition(end)
    return f"{before}{begin}\n{make()}\n{end}{after}"


def broken_promises() -> list[str]:
    """Return the documented response fields that the code has removed or given another type."""
    from tests.tools import documents_page

    return documents_page.broken_promises((ROOT / DOCUMENTS).read_text(), rewritten(DOCUMENTS))


def main() -> int:
    if broken := broken_promises():
        print(f"these fields of {DOCUMENTS} were removed or changed type: {', '.join(broken)}", file=sys.stderr)
        print("programs rely on them, so keep them and add new fields instead", file=sys.stderr)
        return 1
    for page in GENERATED:
        (ROOT / page).write_text(rewritten(page))
    (ROOT / FUNCTIONS).write_text(functions.index())
    python_sdk.write()
    return 0


if __name__ == "__main__":
    sys.exit(main())
