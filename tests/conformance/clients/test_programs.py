"""A client's program is told the same by PostgreSQL and by a follower of three daemons."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.clients import suites
from tests.postgres import Postgres


@pytest.fixture(scope="module")
def packages(uplink: None, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("clients")
    try:
        suites.fetch_packages(folder)
    except suites.NotFetchedError as error:
        pytest.skip(f"the package index does not give asyncpg: {error}")
    return folder / "packages"


@pytest.fixture(scope="module")
def conninfo() -> Iterator[str]:
    with suites.at_a_follower() as found:
        yield found


@pytest.mark.parametrize("name", ["talk_psycopg", "talk_asyncpg"])
def test_a_program_prints_the_same_with_both(postgres: Postgres, packages: Path, conninfo: str, name: str) -> None:
    def printed(where: str) -> list[str]:
        environment = {**os.environ, "CONNINFO": where, "PYTHONPATH": str(packages)}
        command = [sys.executable, str(Path(__file__).parent / "programs" / f"{name}.py")]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    assert printed(conninfo) == printed(postgres.conninfo())
