"""Which origins count as the API of a member."""

from types import SimpleNamespace

import pytest

from daemon.api.authentication.member_origins import REMOVED_S, MemberOrigins


def record(name, mesh, api, ingress="127.0.0.1:8080", api_url=""):
    return SimpleNamespace(
        node_id=name, mesh_addresses=(mesh,), api_address=api, ingress_address=ingress, api_url=api_url
    )


SEVERAL_MACHINES = [
    record("a", "192.0.2.1:6700", "0.0.0.0:6780", "0.0.0.0:8080"),
    record("b", "192.0.2.2:6700", "127.0.0.1:6780", api_url="https://b.example"),
    record("c", "[2001:db8::3]:6700", "[::]:443"),
    record("d", "192.0.2.4:6700", "127.0.0.1:6781", api_url="http://127.0.0.1:6781"),
]


@pytest.mark.parametrize(
    ("origin", "is_admitted"),
    [
        ("https://192.0.2.1:6780", True),
        ("https://b.example", True),
        ("https://[2001:db8::3]", True),
        ("http://192.0.2.1:6780", False),
        ("https://192.0.2.1:8080", False),
        ("https://192.0.2.2:6780", False),
        ("https://0.0.0.0:6780", False),
        ("http://127.0.0.1:6781", False),
        ("https://localhost:6780", False),
        ("https://[", False),
    ],
)
def test_on_several_machines_loopback_does_not_count(origin, is_admitted):
    origins = MemberOrigins()
    origins.update(SEVERAL_MACHINES, 0)
    assert origins.admits(origin) == is_admitted


def test_a_removed_node_is_admitted_for_an_hour_unless_apps_are_served_at_its_address():
    stays, leaves = record("a", "127.0.0.1:6700", "127.0.0.1:6780"), record("b", "127.0.0.1:6701", "127.0.0.1:6781")
    ingress = record("c", "127.0.0.1:6702", "127.0.0.1:6782", ingress="0.0.0.0:6781")
    for records, now, is_admitted in (
        ([stays], 10 + REMOVED_S - 1, True),
        ([stays], 10 + REMOVED_S, False),
        ([stays, ingress], 11, False),
    ):
        origins = MemberOrigins()
        origins.update([stays, leaves], 0)
        origins.update([stays], 10)
        origins.update(records, now)
        assert [origins.admits(f"http://{host}:6781") for host in ("127.0.0.1", "localhost")] == [is_admitted] * 2
