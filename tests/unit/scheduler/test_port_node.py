"""An app that clients find by its node's address stays on that node."""

from dataclasses import replace

import pytest

from scheduler.manifest.manifest_reader import parse
from scheduler.planning.port_node import fixed_node, needs_fixed_node
from tests.unit.scheduler.cluster import Cluster, member

DNS = "name: dns\nimage: dns:1\nport: 53\n"


class ContainerCluster(Cluster):
    def record(self, node):
        return replace(super().record(node), architecture="amd64")


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("publish: [53]", True),
        ("publish: [53/udp]", True),
        ('publish: ["192.168.1.2:81"]', True),
        ("publish: [1194/udp]\nkind: service", True),
        ("publish: [8443/udp]", False),
        ('publish: [81, "127.0.0.1:82"]\nkind: service', False),
        ("publish: [53]\nreplicas: 2", False),
        ("publish: [53]\nconstraints: {room: attic}", False),
        ("publish: [53]\nvolumes: {data: /data}", False),
    ],
)
def test_only_an_app_without_another_home_is_tied(lines, expected):
    assert needs_fixed_node(parse(DNS + lines)) is expected


def test_the_app_goes_to_the_deploying_node_and_stays_there():
    cluster, manifest = ContainerCluster(), parse(DNS + "publish: [53/udp]")
    n1, n2, n3 = (cluster.join(member(number)) for number in (1, 2, 3))
    assert fixed_node(cluster.view(), manifest, "", n2) == "n2"

    cluster.deploy(replace(manifest, node="n2"))
    cluster.settle()
    assert fixed_node(cluster.view(), manifest, "", n3) == "n2"
    cluster.out(n2)
    cluster.act()
    assert not cluster.on(n1) and not cluster.on(n3)
    assert fixed_node(cluster.view(), manifest, "n2", n3) == "n2"


def test_a_node_that_cannot_run_the_app_is_not_chosen():
    cluster, manifest = ContainerCluster(), parse(DNS + "publish: [53/udp]")
    n1, n2 = (cluster.join(member(number)) for number in (1, 2))
    cluster.machines[n1].takes_apps = False
    assert fixed_node(cluster.view(), manifest, "", n1) == fixed_node(cluster.view(), manifest, "gone", n1) == "n2"
    cluster.down(n2)
    assert fixed_node(cluster.view(), manifest, "", n1) == ""
