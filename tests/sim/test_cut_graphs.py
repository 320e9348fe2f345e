"""Of every kind of cut among five voters one: service exactly where a majority is connected."""

from __future__ import annotations

import pytest

from tests.sim.cut_graphs import GRAPHS, PAIRS, judge, kinds, neighbours, run
from tests.sim.effects import workers


@pytest.mark.nightly
def test_writes_are_served_wherever_somebody_reaches_a_majority_and_nowhere_else() -> None:
    graphs = list(kinds())
    assert (len(graphs), graphs[0], graphs[-1]) == (34, 0, GRAPHS - 1), "as many graphs of five nodes are known"
    with workers() as pool:
        told = list(pool.map(run, graphs))
    assert not [one for one in told if one.wrong]
    assert {one.graph for one in told if one.could_lead} == {
        graph for graph in graphs if max(map(len, neighbours(graph).values())) > 2
    }


@pytest.mark.parametrize(
    ("leaders", "served", "took_s", "wrong"),
    [
        ({}, "", 0.0, "0 lead"),
        ({"n2": 2, "n3": 3}, "n1 n2 n3", 1.0, "2 lead"),
        ({"n1": 2}, "n1 n2", 1.0, "leads without a majority"),
        ({"n2": 3}, "n1 n2 n3", 1.0, "did not stay"),
        ({"n2": 2}, "n1 n2", 1.0, "were served"),
        ({"n2": 2}, "n1 n2 n3", 1.0, "were served"),
        ({"n2": 2}, "n1 n2 n3 n5", 1.0, "a write without a majority"),
        ({"n2": 2}, "n1 n2 n3 n4", 10.1, "only after"),
    ],
)
def test_what_would_be_wrong_in_a_chain_of_four(
    leaders: dict[str, int], served: str, took_s: float, wrong: str
) -> None:
    chain = sum(1 << PAIRS.index(pair) for pair in (("n1", "n2"), ("n2", "n3"), ("n3", "n4")))
    assert wrong in judge(chain, leaders, term=2, served=[set(served.split())], took_s=took_s)
