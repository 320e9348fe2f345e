"""Which API token is meant."""

from __future__ import annotations

import pytest

from consensus.ledger.records import ApiToken
from daemon.api.access.tokens import _id_of
from mesh.errors import UsageError

TOKENS = {
    token_id: ApiToken(token_id, name, b"h" * 32, ("read",), 1, 2)
    for token_id, name in (("aa11", "ci"), ("bb22", "laptop"), ("cc33", "laptop"), ("dd44", "aa11"))
}


def test_a_token_is_named_by_its_id_or_by_a_name_that_it_alone_has() -> None:
    assert _id_of("ci", TOKENS) == "aa11"
    assert _id_of("aa11", TOKENS) == "aa11", "an id goes before a name"
    assert _id_of("gone", TOKENS) == "gone", "the ledger may know one that this copy does not"
    with pytest.raises(UsageError, match="laptop") as told:
        _id_of("laptop", TOKENS)
    assert "bb22, cc33" in told.value.hint
