"""The ledger entries that a trusted node proposes for an untrusted peer, whose claims may be false."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.ledger_entries import ChangeMember
from daemon.edge.untrusted.peers import news_of
from mesh.link.hello import Hello
from mesh.names import MeshId
from tests.unit.consensus.test_ledger_state import member

GUEST = replace(member(1), trusted=False, addresses=("10.0.0.1:6700",), feature_level=4)
HELLO = Hello(MeshId("m"), GUEST.node_id, 1, 0, b"", 1, b"", "0", 4, GUEST.addresses)


@pytest.mark.parametrize(
    ("said", "told"),
    [
        ({}, None),
        ({"addresses": ("10.0.0.2:6700",)}, (("10.0.0.2:6700",), 4)),
        ({"feature_level": 5}, (GUEST.addresses, 5)),
        ({"addresses": ()}, None),
        ({"addresses": ("no address",)}, None),
        ({"addresses": ("10.0.0.2:6700",) * 9}, None),
        ({"feature_level": 1 << 40}, None),
        ({"feature_level": -1}, None),
    ],
)
def test_it_is_told_what_is_new_if_it_can_be_meant(said: dict[str, object], told: tuple[object, object] | None) -> None:
    change = news_of(GUEST, replace(HELLO, **said))  # type: ignore[arg-type]
    assert (change and (change.addresses, change.feature_level)) == told
    assert change is None or change == ChangeMember(GUEST.node_id, *(None,) * 6, *told or ())  # type: ignore[arg-type]
