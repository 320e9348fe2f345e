"""The handler that admits joining nodes, on a real ledger."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.ledger.ledger_entries import AddInvite, RemoveMember
from consensus.ledger.records import Invite
from daemon.cluster.join_handler import JoinHandler
from daemon.cluster.membership import from_welcome
from daemon.secrets.keys import KeyHolder
from mesh.errors import RefusedError
from mesh.peers.join import VerifiedJoin
from mesh.security.identity import create_identity
from tests.unit.consensus.test_ledger import mesh_of, soon
from tests.unit.mesh.test_admission import profile_of


async def test_a_spent_token_costs_the_ledger_one_entry_however_often_it_is_tried(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1) as mesh:
        (one,) = mesh.members
        ledger = one.ledger
        desk = JoinHandler(ledger, one.node.identity, KeyHolder(one.node.identity))
        invite = Invite("once", b"k" * 32, 1, 0, one.node.id, True, (), (), False)
        await ledger.propose(AddInvite(invite, 3_600_000), deadline=soon())
        identities = [create_identity(tmp_path / f"joiner{number}") for number in range(3)]
        admitted, late, later = (VerifiedJoin("once", each.node_id, profile_of(each)) for each in identities)
        for request in (admitted, late):
            await desk.check(request, soon())
        await desk.admit(admitted, soon())
        with pytest.raises(RefusedError, match="used up"):
            await desk.admit(late, soon())
        for request in (late, later):
            with pytest.raises(RefusedError, match="used up") as refused:
                await desk.check(request, soon())
            assert refused.value.stable_code == "invite.used-up"
        await desk.check(admitted, soon())  # it asks again, for the answer was lost
        await desk.admit(admitted, soon())
        await ledger.propose(RemoveMember(admitted.node_id, "not wanted"), deadline=soon())
        with pytest.raises(RefusedError, match="was removed"):
            await desk.admit(admitted, soon())
        with pytest.raises(RefusedError, match="was removed"):
            await desk.check(admitted, soon())


async def test_who_is_not_trusted_learns_where_the_others_are_and_no_more(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1) as mesh:
        (one,) = mesh.members
        desk = JoinHandler(one.ledger, one.node.identity, KeyHolder(one.node.identity))
        welcomes = []
        for number, trusted in enumerate((False, True)):
            invite = Invite(f"t{number}", b"k" * 32, 1, 0, one.node.id, trusted, (), (), False)
            await one.ledger.propose(AddInvite(invite, 3_600_000), deadline=soon())
            joiner = create_identity(tmp_path / f"joiner{number}")
            request = VerifiedJoin(invite.token_id, joiner.node_id, profile_of(joiner))
            welcomes.append(from_welcome(await desk.admit(request, soon())))
        guest, trusted_one = welcomes
        assert (guest.is_untrusted, trusted_one.is_untrusted) == (True, False)
        assert guest.keys == ()
        me, other = guest.members
        assert (me.name, me.trusted, other.node_id, other.trusted) == (guest.name, False, one.node.id, True)
        known = one.ledger.state.members[one.node.id]
        assert (other.certificate, other.addresses) == (known.certificate, known.addresses)
        assert (other.name, other.zone, other.provider, other.labels) == ("", "", "", ())
        assert {member.node_id for member in trusted_one.members} >= {me.node_id, other.node_id}
