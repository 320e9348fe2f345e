"""In a mesh of two, an app's first replica and new volumes go to the main node if that has room."""

from dataclasses import replace

import pytest

from scheduler.manifest.manifest import Manifest, Resources
from scheduler.planning.placement import landscape_of
from scheduler.planning.volumes import choose_target
from tests.unit.scheduler.cluster import GIB, Machine, member
from tests.unit.scheduler.test_rebalancing import Moving


class Pair(Moving):
    """The small main node n1, and the large second node n2."""

    def __init__(self):
        super().__init__()
        self.main = self.join(member(1), Machine(memory_bytes=4 * GIB))
        self.join(member(2), Machine(cpus=32, memory_bytes=64 * GIB))

    def view(self):
        return replace(super().view(), main_node=self.main)


@pytest.mark.parametrize(("replicas", "gib", "nodes"), [(1, 1, ["n1"]), (2, 1, ["n1", "n2"]), (1, 8, ["n2"])])
def test_the_first_replica_prefers_the_main_node(replicas, gib, nodes):
    cluster = Pair()
    cluster.deploy(Manifest("web", "python app.py", replicas=replicas, resources=Resources(memory_bytes=gib * GIB)))
    cluster.settle()
    assert sorted(cluster.nodes_of()) == nodes


def test_a_new_volume_prefers_the_main_node():
    view = Pair().view()
    assert choose_target(view, landscape_of(view), "web", 0).node == view.main_node
    without = replace(view, main_node=None)
    assert choose_target(without, landscape_of(without), "web", 0).node != view.main_node
