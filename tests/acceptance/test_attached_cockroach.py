"""A real CockroachDB, in secure mode, is attached and used through a node.

`tests/system-packages.sh nightly` installs conda-forge's `go-cockroach`. It runs only in a test worker's private
network, with its diagnostics reports and update checks off.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from tests.acceptance.test_attached import attach, connect
from tests.e2e.cluster import WAIT_S, cluster, wait_until
from tests.e2e.containers import CACHE
from tests.e2e.engine import free_port
from tests.e2e.isolation import is_apart

pytestmark = pytest.mark.nightly

COCKROACH = CACHE / "cockroach" / "bin" / "cockroach"
QUIET = {"COCKROACH_SKIP_ENABLING_DIAGNOSTIC_REPORTING": "true"}
"""The cluster setting that this leaves off also governs update checks."""


@pytest.fixture
def cockroach_url(tmp_path: Path) -> Iterator[str]:
    if not COCKROACH.exists():
        pytest.skip(f"no CockroachDB at {COCKROACH} (tests/system-packages.sh nightly)")
    if not is_apart():
        pytest.skip("CockroachDB runs only in a private network: run pytest as root, with -n")
    environment, port, certificates = os.environ | QUIET, free_port(), tmp_path / "certs"

    def run(*words: str) -> str:
        command = [COCKROACH, *words, f"--certs-dir={certificates}"]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def sql(script: str) -> str:
        return run("sql", f"--host=localhost:{port}", "--format=csv", "-e", script)

    for words in (["create-ca"], ["create-node", "localhost", "127.0.0.1"], ["create-client", "root"]):
        run("cert", *words, f"--ca-key={tmp_path / 'ca.key'}")
    flags = f"--listen-addr=localhost:{port}", "--http-addr=localhost:0", f"--certs-dir={certificates}"
    with (
        (tmp_path / "cockroach.log").open("w") as log,
        subprocess.Popen(
            [COCKROACH, "start-single-node", "--store=type=mem,size=1GiB", *flags],
            env=environment,
            cwd=tmp_path,
            stdout=log,
            stderr=log,
        ) as server,
    ):
        try:
            reports = wait_until(
                "CockroachDB answers", lambda: sql("SHOW CLUSTER SETTING diagnostics.reporting.enabled")
            )
            assert reports.split()[-1] == "false"
            sql("CREATE DATABASE bank; CREATE USER teller WITH PASSWORD 's3cret'; GRANT ALL ON DATABASE bank TO teller")
            yield f"postgresql://teller:s3cret@localhost:{port}/bank?sslmode=verify-full&sslrootcert={certificates}/ca.crt"
        finally:
            server.kill()


def test_login_crud_and_a_transaction_work_on_cockroachdb(cockroach_url: str, tmp_path: Path) -> None:
    with cluster(tmp_path / "mesh") as mesh:
        first, second = mesh.start(2)
        refused = first.run("db", "attach", "roach", "--database", stdin=cockroach_url.replace("s3cret", "s3cret2"))
        assert ("refused the login" in refused.err, "s3cret" in refused.err) == (True, False), refused.err
        assert attach(first, "roach", cockroach_url)["version"].startswith("CockroachDB")
        with connect(first, "roach") as one, connect(second, "roach") as other:
            one.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL)")
            one.execute("INSERT INTO accounts SELECT generate_series(1, 3), %s::int", [100])
            other.execute("DELETE FROM accounts WHERE id = %s", [3])
            with one.transaction():
                one.execute("UPDATE accounts SET balance = balance - %s WHERE id = 1", [30])
                one.execute("UPDATE accounts SET balance = balance + %s WHERE id = 2", [30])
            with pytest.raises(psycopg.errors.UniqueViolation), other.transaction():
                other.execute("UPDATE accounts SET balance = 0")
                other.execute("INSERT INTO accounts VALUES (1, 0)")
            assert other.execute("SELECT * FROM accounts ORDER BY id").fetchall() == [(1, 70), (2, 130)]
        assert (
            second.run("db", "query", "SELECT sum(balance) FROM accounts", "--database", "roach", "--csv").out
            == "sum\n200\n"
        )
