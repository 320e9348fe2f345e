"""App secrets when the key that they lie under changes."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from consensus.ledger.records import SecretRecord
from daemon.secrets.keys import DATA, KeyHolder, new_generation, open_secret, seal_secret
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.security.identity import create_identity
from tests.unit.consensus.test_ledger_state import member


def test_a_secret_that_nobody_can_open_does_not_end_the_leader(tmp_path: Path) -> None:
    """It would end every next leader as well: each of them seals all secrets anew after a rotation."""
    identity = create_identity(tmp_path)
    me = replace(member(1), node_id=identity.node_id, public_key=identity.public_key)
    keys = {(DATA, number): new_generation(DATA, number, {me.node_id: me}, 1) for number in (1, 2)}
    ledger: Any = SimpleNamespace(state=SimpleNamespace(keys=keys))
    holder = KeyHolder(identity)
    (newest, new), (_, old) = holder.ring(keys, DATA)
    secrets = SealedSecrets(ledger, holder)
    whole = SecretRecord("whole", 1, seal_secret(old, "whole", b"value"), 1)
    fresh = secrets.reseal(whole)
    assert fresh is not None and fresh.generation == newest
    assert open_secret(new, "whole", fresh.ciphertext) == b"value"
    assert secrets.reseal(SecretRecord("damaged", 1, whole.ciphertext, 1)) is None
    assert secrets.reseal(SecretRecord("lost", 7, whole.ciphertext, 1)) is None
