"""PostgreSQL's own regression files: what it answers to their queries, ours has to (`shared/data/SOURCES.md`).

    python -m tests.conformance.regression CONNINFO [--show 3] [--cause PART] [FILE …]

All statements of a file go to a real PostgreSQL; ours is asked the queries, with the tables that there are by then.
"""

from __future__ import annotations

import argparse
import gzip
import json
import re
from collections.abc import Iterator
from pathlib import Path

from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse
from tests.conformance import counts as counting
from tests.conformance.mirrored import Asked, Mirror, sorted_by

DATA = Path(__file__).parents[3] / "shared/data/postgres-regress"

SETTINGS = "set timezone = 'PST8PDT'; set datestyle = 'Postgres, MDY'; set intervalstyle = 'postgres_verbose'"

WORDS_OF_QUERIES = ("select", "values", "with", "table", "(")

CHANGES = re.compile(r"\b(insert\s+into|update\s+\w+\s+|delete\s+from|merge\s+into)\b", re.IGNORECASE)
"""What stands behind WITH, or in it, where rows are changed."""

WITHOUT_EFFECT = ("explain", "analyze", "vacuum", "create index", "reindex", "show", "comment")
"""Statements behind which all tables and settings are as they were."""


def prepare(mirror: Mirror) -> None:
    """The tables that most files need, in an empty schema."""
    mirror.run("rollback; reset all; discard all")
    mirror.run("drop schema public cascade; create schema public; grant all on schema public to public")
    assert not mirror.run((DATA / "setup/tables.sql").read_text()), "they are for this very version"
    for path in sorted((DATA / "setup").glob("*.copy.gz")):
        name = path.name.removesuffix(".copy.gz")
        assert not mirror.run(f"copy {name} from stdin", gzip.decompress(path.read_bytes()).decode())
    mirror.run(f"analyze; {SETTINGS}; set statement_timeout = '10s'")


def compare(mirror: Mirror, name: str) -> Iterator[Asked]:
    """The queries of one file."""
    prepare(mirror)
    is_fresh = False
    with gzip.open(DATA / "steps" / f"{name}.jsonl.gz", "rt", encoding="utf-8") as steps:
        for line in steps:
            step = json.loads(line)
            text = step.get("sql", "")
            if not text:
                continue
            if not _is_query(text) or mirror.has_failed:
                mirror.run(text, step.get("copy_in") or "")
                is_fresh = is_fresh and code_of(text).startswith(WITHOUT_EFFECT)
                continue
            if not is_fresh:
                mirror.refresh()
                is_fresh = True
            yield Asked(text, _difference(mirror, text))


def _difference(mirror: Mirror, text: str) -> str:
    ours, right = mirror.ask(text), mirror.judge(text)
    try:
        written = parse(text)
    except SqlError:
        written = None
    order = sorted_by(written, right.names) if isinstance(written, tree.Query) else None
    return ours.difference(right, sorted_by=order)


def _is_query(text: str) -> bool:
    """Whether it only reads."""
    return code_of(text).startswith(WORDS_OF_QUERIES) and not (
        code_of(text).startswith("with") and CHANGES.search(text)
    )


def code_of(text: str) -> str:
    """Without the comments that it begins with."""
    lines = [line for line in text.splitlines() if line.strip() and not line.lstrip().startswith("--")]
    return " ".join(lines).strip().lower()


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("conninfo", help="of a database of which nothing is kept")
    parser.add_argument("names", nargs="*")
    parser.add_argument("--cause", default="", help="show only these")
    parser.add_argument("--show", type=int, default=3, help="examples of each cause")
    parser.add_argument("--write", action="store_true", help="keep the counts (tests/conformance/query_counts.tsv)")
    told = parser.parse_intermixed_args()
    mirror = Mirror(told.conninfo)
    causes: dict[str, list[Asked]] = {}
    counts: dict[str, counting.Count] = {}
    for name in told.names or [path.name.removesuffix(".jsonl.gz") for path in sorted((DATA / "steps").iterdir())]:
        asked = list(compare(mirror, name))
        right = sum(not each.cause for each in asked)
        counts[f"regression/{name}"] = right, len(asked)
        print(f"{name}: {right} of {len(asked)}", flush=True)
        for each in asked:
            if each.cause:
                causes.setdefault(each.cause, []).append(each)
    print(f"together: {sum(right for right, _ in counts.values())} of {sum(count for _, count in counts.values())}")
    if told.write:
        counting.write(counts)
    for cause, found in sorted(causes.items(), key=lambda item: -len(item[1])):
        if told.cause in cause:
            print(f"{len(found):6} {cause}")
            for each in found[: told.show]:
                print(f"           {' '.join(each.query.split())[:300]}")


if __name__ == "__main__":
    main()
