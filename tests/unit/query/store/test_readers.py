"""Other processes read the tables while the daemon writes them: each sees one state, and harms nothing."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from query.catalog.definitions import Key
from query.types import INT4
from tests.standalone_store import KEY
from tests.unit.query.store.script import Script, table_of

ACCOUNTS = table_of(20000, "accounts", ("id", INT4), ("balance", INT4), keys=(Key(20001, "k", (1,), primary=True),))
SUM = 1000

READER = """
import sys
from consensus.fsm.encrypted_sqlite import connect_to_read
path, key, endless = sys.argv[1], bytes.fromhex(sys.argv[2]), sys.argv[3] == "endless"
seen = 0
while True:
    connection = connect_to_read(path, key)
    connection.execute("CREATE TEMP TABLE mine (balance INTEGER); BEGIN")
    before = connection.execute("SELECT sum(c2), max(_stamp) FROM t20000").fetchone()
    connection.execute("INSERT INTO mine SELECT c2 FROM t20000")
    after = connection.execute("SELECT (SELECT sum(balance) FROM mine), max(_stamp) FROM t20000").fetchone()
    assert before == after and before[0] == 1000 and before[1] >= seen, (before, after, seen)
    seen = before[1]
    print(seen, flush=True)
    if not endless:
        connection.execute("COMMIT")
        connection.close()
"""


def transfer(script: Script, number: int) -> None:
    amount = number % 7
    balances = [row[1] for row in script.rows(ACCOUNTS)]
    script.commit(script.update(ACCOUNTS, [2], (1, balances[0] - amount), (2, balances[1] + amount)))


@pytest.mark.parametrize("how", ["again and again", "endless"])
def test_a_reader_elsewhere_sees_whole_transactions_and_leaves_the_file_alone(tmp_path: Path, how: str) -> None:
    """`settle` opens and closes the file itself, which loses the locks that SQLite holds on it for this process."""
    script = Script(tmp_path)
    script.put(ACCOUNTS)
    script.commit(script.insert(ACCOUNTS, (1, SUM), (2, 0)))
    command = [sys.executable, "-c", READER, script.store.part._tables.path, KEY.hex(), how]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as reader:
        assert reader.stdout is not None
        seen = {int(reader.stdout.readline())}
        number = 0
        while len(seen) < 10 and number < 200:
            for _ in range(20):
                transfer(script, number := number + 1)
            script.store.part.checkpoint()
            if how != "endless":
                seen.add(int(reader.stdout.readline()))
        reader.kill()
    transfer(script, 3)
    script.store.part.checkpoint()
    assert script.reader.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    before = script.rows(ACCOUNTS)
    assert sum(balance for _, balance in before) == SUM
    script.reader.close()
    script.store.close()
    assert Script(tmp_path).rows(ACCOUNTS) == before
