"""The full-size runs: `python -m bench.soak` writes one log per part to bench/results/, which git ignores.

The tests run first, then the simulator, then every benchmark. Each part is a separate process, so that none inherits
another's memory or children. A part that fails is logged with its exit status, and the run continues.
`--smoke` uses small sizes, and `--only NAME` selects parts.

An interrupted run resumes: a part that has passed with the same code and command is skipped, unless `--again` is given.
Remove `.soak/` to restart the parts that save their own progress (`--keep`).
"""

from __future__ import annotations

import argparse
import hashlib
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from bench.machine import PACKAGES, ROOT, this_machine
from bench.registry import CLAIMS
from tests.saved_progress import KeptLines

RESULTS = ROOT / "bench" / "results"
STAMPS = ROOT / ".soak" / "stamps"
CODE = (*(f"{folder}/**/*" for folder in (*PACKAGES, "bench", "examples", "tests")), "requirements*.txt")
"""The files whose content can change a part's result."""

FUZZ = "Changed inputs to every parser: none raises, takes over 100 ms, or leaves 64 MiB behind."


@dataclass(frozen=True, slots=True)
class Part:
    """One run: its name, the arguments for Python, and a description."""

    name: str
    command: tuple[str, ...]
    about: str


def parts(smoke: bool) -> tuple[Part, ...]:
    """Return all parts, in the order in which they run."""

    def sim(name: str, about: str, *words: str) -> Part:
        return Part(f"sim.{name}", ("-m", f"tests.sim.{name}", *words), about)

    size = () if smoke else ("--full",)
    runs = ("--seeds", "4") if smoke else ("--seeds", "20000", "--keep", ".soak/sim.run")
    of_files = ("--first", "1000000", *(runs if smoke else ("--seeds", "20000", "--keep", ".soak/sim.files")))
    of_tables = ("--first", "2000000", *(runs if smoke else ("--seeds", "20000", "--keep", ".soak/sim.tables")))
    of_shards = ("--first", "3000000", *(runs if smoke else ("--seeds", "20000", "--keep", ".soak/sim.shards")))
    schedules = ("--seeds", "20") if smoke else ("--seeds", "100000", "--keep", ".soak/sim.collecting")
    talks = ("-m", "tests.acceptance.shared.test_sql_sessions", *(("-k", "savepoint") if smoke else ()))
    suite = ("-m", "pytest", "-n", "3", "--dist", "loadscope", "--hypothesis-profile", "soak", "--full-size")
    return (
        Part("tests", (*suite, "tests/unit/bench" if smoke else "tests"), "All tests of all tiers, at full size."),
        sim("run", "Whole nodes under faults, every checker on.", *runs),
        Part("sim.files", ("-m", "tests.sim.run", *of_files), "Five nodes that are asked for files alone, and killed."),
        Part("sim.tables", ("-m", "tests.sim.run", *of_tables), "SQL alone, and leadership is lost at every step."),
        Part("sim.shards", ("-m", "tests.sim.run", *of_shards), "The SQL seeds' faults, with sharded tables."),
        sim("hunt", "Each planted bug, and the first seed that catches it.", *(("--budget", "2") if smoke else ())),
        sim("effects", "In how many seeds each kind of fault changes an outcome.", "--seeds", "2" if smoke else "300"),
        sim("branches", "Branches of the cores that seeds take by themselves.", "--seeds", "1" if smoke else "200"),
        sim(
            "cut_graphs", "Five voters under every way in which links can be missing.", *(("--kinds",) if smoke else ())
        ),
        sim("collecting", "What no object needs goes, and nothing else.", *schedules),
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
        "listed": "Each documented function and each operator, in a hundred statements to both servers.",
        "clients.suites": "SQLAlchemy's and Django's own tests that pass with PostgreSQL, at a follower of three.",
    }
    return tuple(Part(f"sql.{name}", ("-m", f"tests.conformance.{name}", *sizes[name]), about[name]) for name in sizes)


def take(part: Part) -> tuple[str, int]:
    """Run one part, and return its log and its exit status. Its stderr is passed through."""
    began = time.monotonic()
    done = subprocess.run([sys.executable, *part.command], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    print(done.stdout, end="", flush=True)
    header = (
        f"{part.name}: {' '.join(part.about.split())}",
        f"command: {' '.join(('python', *part.command))}",
        f"machine: {this_machine().text()}",
        f"exit status {done.returncode} after {time.monotonic() - began:.0f} s",
    )
    return "\n".join(header) + "\n\n" + done.stdout, done.returncode


def resume(part: Part, stamps: Path, code: str, *, again: bool = False) -> tuple[str, int]:
    """Run one part, or return its earlier log if its last run with this code and command passed."""
    with KeptLines(stamps / part.name, code) as kept:
        runs = [line for line in kept.lines if tuple(line["command"]) == part.command]
        if runs and runs[-1]["status"] == 0 and not again:
            print(f"{part.name}: already passed with this code; rerun it with --again (make soak AGAIN=1)", flush=True)
            return runs[-1]["log"], 0
        log, status = take(part)
        kept.add({"command": part.command, "status": status, "log": log})
        return log, status


def run_all(chosen: list[Part], results: Path, stamps: Path, *, again: bool = False) -> list[str]:
    """Run the parts in order, write each log to `results`, and return a description of each failure."""
    results.mkdir(parents=True, exist_ok=True)
    failed = []
    for part in chosen:
        log, status = resume(part, stamps, checkout_digest(ROOT), again=again)
        (results / f"{part.name}.log").write_text(log)
        if status != 0:
            failed.append(f"{part.name} (status {status})")
    return failed


def checkout_digest(root: Path) -> str:
    """Equal as long as the code and the interpreter are, committed or not."""
    total = hashlib.blake2b(sys.version.encode(), digest_size=16)
    for path in sorted(path for pattern in CODE for path in root.glob(pattern)):
        if path.is_file() and "__pycache__" not in path.parts and not path.is_relative_to(root / "bench" / "results"):
            total.update(f"{path.relative_to(root)} {path.stat().st_size}\n".encode() + path.read_bytes())
    return total.hexdigest()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.soak", description=__doc__)
    every = parts(smoke=False)
    parser.add_argument("--smoke", action="store_true", help="use small sizes")
    parser.add_argument("--only", action="append", choices=[part.name for part in every], metavar="NAME")
    parser.add_argument("--again", action="store_true", help="rerun parts that already passed with this code")
    parser.add_argument("--results", type=Path, default=RESULTS, metavar="DIR", help="where to write the logs")
    options = parser.parse_args()
    chosen = [part for part in parts(options.smoke) if not options.only or part.name in options.only]
    failed = run_all(chosen, options.results, STAMPS, again=options.again)
    print(f"logs are in {options.results}")
    if failed:
        print(f"did not pass: {', '.join(failed)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
