"""Everything at its full size, written down: `python -m bench.soak` makes docs/measurements.md.

The simulator's seeds, hunt, effects and branches come first, then every claim, each a process of its own: none
inherits another's memory, priority or children. A part that fails is written down as it ended, and the run goes on.
`--smoke` takes small sizes and shows that the page is made; `--only NAME` runs some parts and keeps the other sections.

A run that was interrupted goes on where it was: a part that has passed with the same code and the same command is not
run again, unless `--again` says so. Parts that keep their own progress (`--keep`) begin anew when `.soak/` is removed.
"""

from __future__ import annotations

import argparse
import hashlib
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.claims import CLAIMS
from bench.machine import PACKAGES, ROOT, this_machine
from tests.kept import KeptLines

PAGE = ROOT / "docs" / "measurements.md"
STAMPS = ROOT / ".soak" / "stamps"
CODE = (*(f"{folder}/**/*" for folder in (*PACKAGES, "bench", "examples", "tests")), "requirements*.txt")
"""All that a part may run. Not the documents: the page changes with each part."""

TAIL_LINES = 120
"""Of a part's output: the simulator's progress is of no use afterwards, its summary is."""

FUZZ = "Changed inputs to every parser: none raises, takes over 100 ms, or leaves 64 MiB behind."

HEAD = """\
# Measurements

Written by `make soak`, section by section; each says on which commit, machine and day it was taken. A figure stands
beside a peer that ran in the same minute, or beside its target. "Undecided" means that others kept the machine busy.
"""

SECTION = re.compile(r"^## (\S+)\n.*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True, slots=True)
class Part:
    """One section: a name, the command that makes it, and whether the command says the machine itself."""

    name: str
    command: tuple[str, ...]
    about: str


def parts(smoke: bool) -> tuple[Part, ...]:
    """All sections, in the order of the page."""

    def sim(name: str, about: str, *words: str) -> Part:
        return Part(f"sim.{name}", ("-m", f"tests.sim.{name}", *words), about)

    size = () if smoke else ("--full",)
    runs = ("--seeds", "4") if smoke else ("--seeds", "20000", "--keep", ".soak/sim.run")
    of_files = ("--first", "1000000", *(runs if smoke else ("--seeds", "20000", "--keep", ".soak/sim.files")))
    of_tables = ("--first", "2000000", *(runs if smoke else ("--seeds", "20000", "--keep", ".soak/sim.tables")))
    schedules = ("--seeds", "20") if smoke else ("--seeds", "100000", "--keep", ".soak/sim.collecting")
    talks = ("-m", "tests.acceptance.test_sql_sessions", *(("-k", "savepoint") if smoke else ()))
    return (
        sim("run", "Whole nodes under faults, every checker on.", *runs),
        Part("sim.files", ("-m", "tests.sim.run", *of_files), "Five nodes that are asked for files alone, and killed."),
        Part("sim.tables", ("-m", "tests.sim.run", *of_tables), "SQL alone, and leadership is lost at every step."),
        sim("hunt", "Each planted bug, and the first seed that catches it.", *(("--budget", "2") if smoke else ())),
        sim("effects", "In how many seeds each kind of fault changes an outcome.", "--seeds", "2" if smoke else "300"),
        sim("branches", "Branches of the cores that seeds take by themselves.", "--seeds", "1" if smoke else "200"),
        sim(
            "cut_graphs", "Five voters under every way in which links can be missing.", *(("--kinds",) if smoke else ())
        ),
        sim("collecting", "What no object needs goes, and nothing else.", *schedules),
        sim("upgrading", "The program from before files beside this one.", "--seeds", "1" if smoke else "60"),
        Part("fuzz", ("-m", "tests.fuzz.run", "--inputs", "9000" if smoke else "10000000"), FUZZ),
        *sql_answers(smoke),
        Part("sql.conversations", talks, "PostgreSQL's conversations, and appended lists, with three real daemons."),
        *(Part(name, ("-m", f"bench.{name}", *size), claim.text) for name, claim in CLAIMS.items()),
    )


def sql_answers(smoke: bool) -> tuple[Part, ...]:
    """Whether SQL is answered as a real PostgreSQL answers it."""
    sizes = {
        "sqllogictest": ("--queries", "5", "evidence") if smoke else ("--keep", ".soak/sqllogictest"),
        "generated": ("--count", "100") if smoke else ("--count", "1000000", "--keep", ".soak/generated"),
        "generated_sessions": ("--count", "2" if smoke else "5000"),
        "regression_statements": ("select_having",) if smoke else (),
        "function_calls": ("--each", "1" if smoke else "1000"),
        "listed": ("--each", "1" if smoke else "100"),
        "clients.suites": (".soak/clients", "django/transactions") if smoke else (".soak/clients",),
    }
    about = {
        "sqllogictest": "All queries of SQLite's sqllogictest that PostgreSQL answers, answered as it does.",
        "generated": "A million generated queries: PostgreSQL's answers, or a refusal by name.",
        "generated_sessions": "Whole sessions of definitions, changes and savepoints: PostgreSQL's answers and rows.",
        "regression_statements": "Every statement of PostgreSQL's own regression files, sent to both servers.",
        "function_calls": "Every function, called with what is interesting for it.",
        "listed": "Each function that sql.md lists, and each operator, in a hundred statements to both servers.",
        "clients.suites": "SQLAlchemy's and Django's own tests that pass with PostgreSQL, at a follower of three.",
    }
    return tuple(Part(f"sql.{name}", ("-m", f"tests.conformance.{name}", *sizes[name]), about[name]) for name in sizes)


def take(part: Part) -> tuple[str, int]:
    """Run one part. Returns its section and its exit status; what it says on stderr is shown meanwhile."""
    began = time.monotonic()
    done = subprocess.run([sys.executable, *part.command], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    lines = [line.rstrip() for line in done.stdout.splitlines()][-TAIL_LINES:]
    print("\n".join(lines), flush=True)
    how = "" if done.returncode == 0 else f" It ended with status {done.returncode}."
    command = " ".join(("python", *part.command))
    return (
        f"## {part.name}\n\n{' '.join(part.about.split())}\n\n`{command}`, {time.monotonic() - began:.0f} s, "
        f"{this_machine().text()}.{how}\n\n```text\n" + "\n".join(lines) + "\n```\n\n"
    ), done.returncode


def resume(part: Part, stamps: Path, code: str, *, again: bool = False) -> tuple[str, int]:
    """As `take`, but a part whose last run with this code and command passed gives that run's section."""
    with KeptLines(stamps / part.name, code) as kept:
        runs = [line for line in kept.lines if tuple(line["command"]) == part.command]
        if runs and runs[-1]["status"] == 0 and not again:
            print(f"{part.name}: has passed with this code; --again (make soak AGAIN=1) runs it again", flush=True)
            return runs[-1]["section"], 0
        section, status = take(part)
        kept.add({"command": part.command, "status": status, "section": section})
        return section, status


def checkout_digest(root: Path) -> str:
    """Equal as long as the code and the interpreter are, committed or not."""
    total = hashlib.blake2b(sys.version.encode(), digest_size=16)
    for path in sorted(path for pattern in CODE for path in root.glob(pattern)):
        if path.is_file() and "__pycache__" not in path.parts:
            total.update(f"{path.relative_to(root)} {path.stat().st_size}\n".encode() + path.read_bytes())
    return total.hexdigest()


def merged(page: str, sections: dict[str, str], order: Sequence[str]) -> str:
    """The page with these sections in place of the old ones of the same name; sections of no part are gone."""
    kept = {match[1]: match[0].rstrip("\n") + "\n\n" for match in SECTION.finditer(page)}
    kept.update(sections)
    return (HEAD + "\n" + "".join(kept[name] for name in order if name in kept)).rstrip("\n") + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.soak", description=__doc__)
    every = parts(smoke=False)
    parser.add_argument("--smoke", action="store_true", help="small sizes")
    parser.add_argument("--only", action="append", choices=[part.name for part in every], metavar="NAME")
    parser.add_argument("--again", action="store_true", help="also run what has passed with this code")
    parser.add_argument("--page", type=Path, default=PAGE)
    options = parser.parse_args()
    failed = []
    for part in parts(options.smoke):
        if options.only and part.name not in options.only:
            continue
        section, status = resume(part, STAMPS, checkout_digest(ROOT), again=options.again)
        if status != 0:
            failed.append(f"{part.name} (status {status})")
        page = options.page.read_text() if options.page.exists() else ""
        options.page.write_text(merged(page, {part.name: section}, [each.name for each in every]))
    if failed:
        print(f"did not pass: {', '.join(failed)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
