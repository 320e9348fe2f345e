"""Rewrites the generated parts of docs/: the code map (of the modules' first lines), what the API does and answers,
what nodes ask of each other, what the SQL database can do.

It writes the index of the SQL functions as well, which the program reads.

`python -m tests.tools.docs` writes them; a test says when they are out of date.
"""

from __future__ import annotations

import ast
import sys
from pathlib import Path

from query.functions import all as functions

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("mesh", "gossip", "consensus", "scheduler", "storage", "query", "daemon", "cli")
BEGIN = "<!-- generated: {name} -->"
END = "<!-- end: {name} -->"


def code_map() -> str:
    """One line a file: its path and the first sentence of its docstring."""
    lines = []
    for package in PACKAGES:
        lines.append(f"\n**{package}/**\n")
        for path in sorted((ROOT / package).rglob("*.py")):
            text = path.read_text()
            documentation = ast.get_docstring(ast.parse(text)) or ""
            if path.name == "__init__.py" or not documentation:
                continue
            first = " ".join(documentation.split("\n\n")[0].split())
            lines.append(f"- `{path.relative_to(ROOT).as_posix()}`: {first}")
    return "\n".join(lines)


def operations() -> str:
    """Every operation of the API with the scope it asks."""
    from daemon.api.answers import LINES
    from daemon.api.app import OPERATIONS

    rows = ["| method | path | scope | what | answer |", "|---|---|---|---|---|"]
    for op in OPERATIONS:
        query = "?" * bool(op.query["properties"]) + "&".join(op.query["properties"])
        answer = f"[{op.answer.__name__}](documents.md#{op.answer.__name__.lower()})"
        lines = "lines: " * (op.media_type == LINES)
        rows.append(f"| {op.method} | `{op.template}{query}` | {op.scope} | {op.summary} | {lines}{answer} |")
    return "\n".join(rows)


def methods() -> str:
    """Every method and every kind of tunnel between nodes, with the role it asks."""
    from tests.tools import declared

    rows = ["| method | role | shape | lane | asked of guests |", "|---|---|---|---|---|"]
    for name, method in declared.methods().items():
        lane, guests = method.lane.name.lower(), "yes" if method.for_guests else "no"
        rows.append(f"| `{name}` | {method.role.value} | {method.shape.value} | {lane} | {guests} |")
    rows += ["", "| tunnel | role |", "|---|---|"]
    rows += [f"| `{kind}` | {role.value} |" for kind, role in declared.tunnels().items()]
    return "\n".join(rows)


def documents() -> str:
    """Every document with its fields."""
    from tests.tools import documents_page

    return documents_page.documents()


def abilities() -> str:
    """What the SQL database can do."""
    from tests.tools import sql_page

    return sql_page.abilities()


DOCUMENTS = "docs/documents.md"

FUNCTIONS = "query/functions/index.tsv"

GENERATED = {
    "docs/architecture.md": ("code map", code_map),
    "docs/api.md": ("operations", operations),
    "docs/methods.md": ("methods", methods),
    "docs/sql.md": ("abilities", abilities),
    DOCUMENTS: ("documents", documents),
}


def rewritten(page: str) -> str:
    """The page as it should be."""
    name, make = GENERATED[page]
    text = (ROOT / page).read_text()
    begin, end = BEGIN.format(name=name), END.format(name=name)
    before, _, rest = text.partition(begin)
    _, _, after = rest.partition(end)
    return f"{before}{begin}\n{make()}\n{end}{after}"


def broken_promises() -> list[str]:
    """Fields that the page of documents tells of and that are gone, or of another type."""
    from tests.tools import documents_page

    return documents_page.broken_promises((ROOT / DOCUMENTS).read_text(), rewritten(DOCUMENTS))


def main() -> int:
    if broken := broken_promises():
        print(f"other people's programs read these, and they are gone: {', '.join(broken)}", file=sys.stderr)
        print(f"keep them; or take their lines off {DOCUMENTS} and tell of it in changelog/", file=sys.stderr)
        return 1
    for page in GENERATED:
        (ROOT / page).write_text(rewritten(page))
    (ROOT / FUNCTIONS).write_text(functions.index())
    return 0


if __name__ == "__main__":
    sys.exit(main())
