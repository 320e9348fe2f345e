"""Background jobs name no bucket and no key, whether they succeed or fail."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from mesh.errors import UnavailableError, UsageError
from mesh.job import Jobs
from storage.index.index_entries import Expiry
from storage.maintenance.expiry import Expirer
from storage.maintenance.rekey import Rekey
from tests.unit.storage.test_files import contents
from tests.unit.storage.test_rekey import made_in


@pytest.mark.autojump
@pytest.mark.parametrize("fails", [False, True])
async def test_events_and_jobs_call_a_bucket_by_its_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fails: bool
) -> None:
    place, jobs, note = await made_in(tmp_path), MagicMock(wraps=Jobs()), MagicMock()
    ledger: Any = place.ledger
    ledger.passed_ms += 10_000
    expirer = Expirer(place.files, ledger, AsyncMock(return_value=2_000_000), jobs, note, boottime=lambda: 0.0)
    await expirer.set("photos", (Expiry("", 1, None, 0),), deadline=1)
    if fails:
        monkeypatch.setattr(ledger, "propose", AsyncMock(side_effect=UsageError("not in photos")))
    await Rekey(place.files, ledger, place.keys, jobs, note, MagicMock()).reencrypt("photos")
    with trio.move_on_after(60):
        await expirer.run()
    for told in (jobs.running.call_args_list, note.call_args_list):
        assert len(told) == 2
        assert "photos" not in str(told) and place.files.bucket("photos").bucket_id[:8] in str(told)


async def test_a_missing_key_is_told_without_the_name_of_its_bucket(tmp_path: Path) -> None:
    """Collection quotes that in an event."""
    place = await made_in(tmp_path)
    place.keys.known.clear()
    with pytest.raises(UnavailableError) as failure:
        await contents(place.files, "a")
    assert "photos" not in str(failure.value)
