"""PostgreSQL judges SQL's own forms between values of different types."""

from __future__ import annotations

import pytest

from tests.conformance.mixed_types import FAMILIES, differences
from tests.postgres import Postgres

SHARES = {"numbers": 0.2, "oids": 0.3, "arrays": 0.3}
"""Of the other families all is asked."""


@pytest.mark.nightly_except("dates", "arrays", "oids")
@pytest.mark.parametrize("family", FAMILIES)
async def test_each_pair_of_types_meets_as_in_postgresql(postgres: Postgres, family: str) -> None:
    wrong = await differences(postgres.conninfo(), family, SHARES.get(family, 1))
    assert not wrong, "\n".join(wrong)
