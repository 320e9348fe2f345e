"""The test suites of SQLAlchemy and Django, unmodified: what passes with PostgreSQL has to pass with this database.

    python -m tests.conformance.clients.suites FOLDER [--write] [SUITE …]

asks a real PostgreSQL, and a follower of three daemons. The packages are fetched into that folder, once.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import psycopg

from bench.meshes import mesh, scratch
from daemon.config.home import SQL_PORT, Home
from daemon.sql.sql_access import OWNER
from tests.conformance import counts as counting
from tests.e2e.uplink import in_the_machines_network
from tests.postgres import asked_database

ROOT = Path(__file__).parents[3]

DJANGO = "5.2.20"

FOR_DJANGO = ("asgiref==3.14.0", "sqlparse==0.6.1")

PACKAGES = ("sqlalchemy==2.1.10", *FOR_DJANGO, "tblib==3.2.2", "asyncpg==0.32.0")

SUITES = (
    "sqlalchemy",
    "django/queries",
    "django/lookup",
    "django/aggregation",
    "django/expressions",
    "django/transactions",
)

LEFT_OUT = Path(__file__).with_name("left_out.tsv")
"""Tests that PostgreSQL passes and this database doesn't: the suite, a part of the test's name, the cause."""

CONFTEST = """
from sqlalchemy.testing.plugin.pytestplugin import *
from sqlalchemy.dialects.postgresql import provision
provision._extensions.clear()
"""
"""The set-up wants two extensions that no test of the suite uses; CREATE EXTENSION is refused by name."""

SUITE_S_MAX = 3600

DJANGO_TEST = re.compile(r"^(\w+ \([\w.]+\))(?:\n.*?)?? \.\.\. (ok|FAIL|ERROR|skipped|expected failure)", re.MULTILINE)

SQLALCHEMY_TEST = re.compile(r"^(PASSED|FAILED|ERROR) \S*?::(\w+?)_postgresql\S*?::(.+?)(?: - .*)?$", re.MULTILINE)

Passed = Mapping[str, bool]
"""Whether a test passed, by its name; skipped ones are not there."""


class NotFetchedError(Exception):
    """The package index did not give the packages."""


def fetch(folder: Path) -> None:
    """The clients, and Django's sources with its tests.

    Raises:
        NotFetchedError: With what pip said.
    """
    fetch_packages(folder)
    if not (folder / "django").exists():
        # No wheel has the tests. To look at the sources' metadata, pip builds it: with what is installed here.
        alone = ("--no-binary", ":all:", "--no-build-isolation")
        _pip("download", *alone, "--dest", str(folder), f"django=={DJANGO}")
        with tarfile.open(folder / f"django-{DJANGO}.tar.gz") as sources:
            plain = [
                each
                for each in sources
                if each.isfile() and (folder / each.name).resolve().is_relative_to(folder.resolve())
            ]
            sources.extractall(folder, plain, filter="data")
        (folder / f"django-{DJANGO}").rename(folder / "django")


def fetch_packages(folder: Path) -> None:
    """The clients alone; raises as `fetch` does."""
    if not (folder / "packages").exists():
        _pip("install", "--target", str(folder / "packages"), *PACKAGES)


def install(folder: Path, *packages: str) -> None:
    """For one test, which soon knows if there is no network; raises as `fetch` does."""
    _pip("install", "--retries=1", "--no-compile", "--target", str(folder), *packages)


def _pip(verb: str, *arguments: str) -> None:
    command = [sys.executable, "-m", "pip", verb, "--quiet", "--no-deps", "--disable-pip-version-check", *arguments]
    with in_the_machines_network():
        done = subprocess.run(command, capture_output=True, text=True, timeout=600)
    if done.returncode:
        raise NotFetchedError(done.stderr.strip())


def run(suite: str, folder: Path, conninfo: str, *selected: str) -> Passed:
    """What a suite finds of the database at `conninfo`, whose `host` is a folder; only the selected tests, if any."""
    paths = [folder / "packages", folder / "django", ROOT]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, paths)), "CONNINFO": conninfo}
    if suite == "sqlalchemy":
        return _run_sqlalchemy(conninfo, environment, selected)
    chosen = [part for name in selected for part in ("-k", name)]
    settings = "tests.conformance.clients.django_settings"
    # `tests` is a package here and a folder there: the settings are found by this path, its tests by their own.
    command = [sys.executable, "runtests.py", "--settings", settings, "--parallel", "1", "--noinput", "-v", "2"]
    told = _output([*command, *chosen, suite.partition("/")[2]], folder / "django/tests", environment)
    found = {match[1]: match[2] for match in DJANGO_TEST.finditer(told)}
    assert found, told[-2000:]
    return {name: outcome in ("ok", "expected failure") for name, outcome in found.items() if outcome != "skipped"}


def _run_sqlalchemy(conninfo: str, environment: Mapping[str, str], selected: tuple[str, ...]) -> Passed:
    told = dict(part.split("=", 1) for part in conninfo.split())
    url = f"postgresql+psycopg://{told['user']}@/{told['dbname']}?host={told['host']}&port={told.get('port', 5432)}"
    with psycopg.connect(conninfo, autocommit=True) as connection:
        for schema in ("test_schema", "test_schema_2"):
            connection.execute(f"create schema if not exists {schema}")
    with tempfile.TemporaryDirectory() as name:
        here = Path(name)
        (here / "conftest.py").write_text(CONFTEST)
        (here / "test_suite.py").write_text("from sqlalchemy.testing.suite import *\n")
        (here / "pytest.ini").write_text("[pytest]\n")
        needs = "requirement_cls = tests.conformance.clients.sqlalchemy_needs:Requirements"
        (here / "setup.cfg").write_text(f"[sqla_testing]\n{needs}\nprofile_file = profiles.txt\n")
        plugins = ["-p", "no:xdist", "-p", "no:cacheprovider", "-p", "no:hypothesispytest"]
        chosen = ["-k", " or ".join(selected)] if selected else []
        command = [sys.executable, "-m", "pytest", "-q", "-rA", "--tb=line", *plugins, "--dburi", url, *chosen]
        output = _output(command, here, environment)
    found: dict[str, bool] = {}
    for outcome, group, test in SQLALCHEMY_TEST.findall(output):
        found[f"{group}.{test}"] = found.get(f"{group}.{test}", True) and outcome == "PASSED"
    assert found, output[-2000:]
    return found


def _output(command: list[str], folder: Path, environment: Mapping[str, str]) -> str:
    done = subprocess.run(
        command, cwd=folder, env=environment, text=True, timeout=SUITE_S_MAX, stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    return done.stdout


def left_out() -> Iterator[tuple[str, str, str]]:
    """The suite, a part of a test's name, and why it does not pass."""
    for line in LEFT_OUT.read_text().splitlines():
        suite, part, cause = line.split("\t")
        yield suite, part, cause


def unexplained(suite: str, passed: Passed) -> list[str]:
    """The tests that fail without a known cause."""
    known = [part for other, part, _ in left_out() if other == suite]
    return [name for name, is_right in passed.items() if not is_right and not any(part in name for part in known)]


@contextmanager
def serving(folder: Path) -> Iterator[str]:
    """Our server in a process of its own, gives its conninfo."""
    command = [sys.executable, "-m", "tests.conformance.clients.server", str(folder)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None, "it has a pipe"
        try:
            yield server.stdout.readline().strip()
        finally:
            server.terminate()


@contextmanager
def at_a_follower() -> Iterator[str]:
    """Three real daemons; gives the conninfo of one that does not lead."""
    with scratch() as folder, mesh(folder, 3) as ours:
        leader = ours.leader()
        home = next(Home(node.home) for node in ours.nodes if node is not leader)
        yield f"host={home.sql_socket.parent} port={SQL_PORT} user={OWNER} dbname=freecloud"


def main() -> int:
    """Fails if a test does without a known cause."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("folder", type=Path, help="keeps the clients' packages")
    parser.add_argument("--conninfo", help="of a real PostgreSQL's database; without: one is started")
    parser.add_argument("suites", nargs="*", default=SUITES)
    parser.add_argument("--write", action="store_true", help="keep the counts (tests/conformance/query_counts.tsv)")
    told = parser.parse_intermixed_args()
    folder, status = told.folder.resolve(), 0
    fetch(folder)
    counts: dict[str, counting.Count] = {}
    with asked_database(told.conninfo) as theirs, at_a_follower() as ours:
        for suite in told.suites:
            began = time.monotonic()
            right = {name for name, is_right in run(suite, folder, theirs).items() if is_right}
            found = run(suite, folder, ours)
            passed = {name: found.get(name, False) for name in right}
            counts[f"clients/{suite}"] = sum(passed.values()), len(right)
            print(f"{suite}: {sum(passed.values())} of {len(right)} in {time.monotonic() - began:.0f} s", flush=True)
            for name in unexplained(suite, passed):
                print(f"    without a known cause: {name}")
                status = 1
    if told.write:
        counting.write(counts)
    return status


if __name__ == "__main__":
    sys.exit(main())
