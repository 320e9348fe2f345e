"""Generated aggregate and top-k queries give the same results on a sharded table as on a whole copy."""

from __future__ import annotations

import re
from pathlib import Path
from random import Random

import pytest

from query.shards.messages import Scan
from query.shards.pushdown.messages import RunFragment
from tests.attached import attach
from tests.e2e.engine import engine_in
from tests.tiers import sized
from tests.unit.query import pushed_queries as generated
from tests.unit.query.pushing import Pair, pair_at

QUERIES = sized(8, full=300)
"""For each state of the table."""

AMBIGUOUS_KEY = re.compile(r"GROUP BY (?:(?!ORDER BY|HAVING).)*\b(loose|span|doc)\b")
"""If a group has keys such as 1.0 and 1.00, the query runs on streamed rows after all."""


async def compare_some(pair: Pair, random: Random, *, is_held: bool = True) -> set[str]:
    """Compare generated queries, and return the holders that were sent a fragment."""
    holders, pushed = set(), 0
    for _ in range(QUERIES):
        text = generated.query(random)
        assert not isinstance(outcome := await pair.compare(text), str), f"{outcome}: {text}"
        assert not pair.sent(Scan) or (pair.sent(RunFragment) and AMBIGUOUS_KEY.search(text)), text
        holders.update(pair.sent(RunFragment))
        pushed += pair.was_pushed
    assert pushed >= QUERIES // 2 if is_held else not pushed  # some conditions select no shard
    return holders


@pytest.mark.parametrize("strategy", generated.STRATEGIES)
async def test_pushed_down_queries_equal_those_on_a_whole_table(tmp_path: Path, strategy: str) -> None:
    random = Random(strategy)
    async with pair_at(tmp_path, generated.COLUMNS, generated.STRATEGIES[strategy], holders=5) as pair:
        await pair.rows("SET TIME ZONE 'America/New_York'")
        await pair.on_both(generated.insert(random, range(200)))
        await compare_some(pair, random, is_held=False)

        pair.store.drain()
        assert len(await compare_some(pair, random)) > 1

        await pair.on_both(generated.insert(random, range(200, 230)))
        for _ in range(8):
            await pair.on_both(generated.change(random))
        await compare_some(pair, random)

        # Only the shards without this holder are drained, so a moved row can keep its mark in one of its two shards.
        pair.store.stop_holder("node-1")
        for _ in range(8):
            await pair.on_both(generated.change(random))
        pair.store.drain()
        await compare_some(pair, random)

        pair.store.start_holder("node-1")
        await pair.on_both("DELETE FROM {t}")
        await compare_some(pair, random)


@pytest.mark.nightly
async def test_rows_of_an_attached_holder_are_pulled_and_merged_with_those_of_nodes(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    random = Random("instance")
    with engine_in(tmp_path_factory.mktemp("engine")) as engine:
        engine.ask("CREATE DATABASE held OWNER tenant")
        async with pair_at(tmp_path, generated.COLUMNS, generated.STRATEGIES["hash"], holders=3) as pair:
            attach(pair.store, "free", engine.url("held"), 100 * 1024 * 1024)
            await pair.on_both(generated.insert(random, range(200)))
            pair.store.drain()
            for _ in range(8):
                await pair.on_both(generated.change(random))
            for holder in ("node-1", "node-2"):
                pair.store.stop_holder(holder)
            await pair.compare("SELECT count(*) FROM {t}")
            assert "node-3" in pair.sent(RunFragment) and "pg:free" in pair.sent(Scan)
            for _ in range(100):
                assert not isinstance(await pair.compare(generated.query(random)), str)
                assert "pg:free" not in pair.sent(RunFragment)
