"""Records a domain for an app before a release lists it, so that only one of two simultaneous requests gets it."""

from __future__ import annotations

from collections.abc import Iterable

import trio

from consensus.ledger.features.domains import AddDomain, for_domains
from consensus.ledger.ledger import Ledger
from daemon.apps.domains.ownership import CLAIM_S, domain_conflict, public_names
from daemon.base.clock import deadline_in
from mesh.errors import ConflictError, FreecloudError

STEP_S = 10.0


async def claim_domains(ledger: Ledger, app: str, names: Iterable[str]) -> None:
    """Record the domains of a manifest for its app. Raises like `claim_domain`."""
    for name in sorted(names):  # in one order, so that two deploys never wait for each other
        await claim_domain(ledger, AddDomain(name, app, by_command=False))


async def claim_domain(ledger: Ledger, wanted: AddDomain) -> None:
    """Record a domain. Another app's claim is waited out: it becomes ownership, or it expires.

    Raises:
        RefusedError: The domain has another owner.
        ConflictError: Other apps kept claiming the domain.
    """
    until = deadline_in(2 * CLAIM_S)
    async with ledger.watch() as changes:
        while not await _claim(ledger, wanted):
            with trio.move_on_at(until) as waiting:
                await changes.receive()
            if waiting.cancelled_caught:
                why = "another app is being deployed with it"
                raise ConflictError(f"cannot add domain {wanted.name}", why=why, hint="try again")


async def _claim(ledger: Ledger, wanted: AddDomain) -> bool:
    """Return whether the domain is now recorded for the app; False while another app has a claim on it."""
    state, name = ledger.state, wanted.name
    if conflict := domain_conflict(state, public_names(state), wanted):
        raise conflict
    record = state.domains.records.get(name)
    if record is not None and record.app != wanted.app:
        return False
    if record is None or wanted.by_command:
        try:
            await ledger.propose(for_domains(wanted), deadline=deadline_in(STEP_S))
        except FreecloudError as error:
            if error.stable_code != "domain.taken":
                raise
            return False
    return True
