"""No statement locks the owner of a mesh out of its database."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.test_client_habits import ask, begun


@pytest.mark.parametrize("change", ["nologin", "nosuperuser", "rename to other"])
async def test_the_owner_stays_a_superuser_who_can_log_in(tmp_path: Path, change: str) -> None:
    async with begun(tmp_path) as session:
        await ask(session, "create role ada superuser")
        await ask(session, "set session authorization ada")
        with pytest.raises(SqlError, match='the role "freecloud" is not supported'):
            await ask(session, f"alter role freecloud {change}")


@pytest.mark.parametrize("setting", ["role = gone", "default_transaction_read_only = on"])
async def test_he_can_take_back_what_his_sessions_begin_with(tmp_path: Path, setting: str) -> None:
    sessions = Sessions(StandaloneStore(tmp_path))
    for script in (
        f"create role gone; alter role freecloud set {setting}; drop role gone",
        "begin read write; alter role freecloud reset all; commit",
    ):
        session = await sessions.begin("freecloud", "freecloud", {})
        for text in script.split(";"):
            await ask(session, text)
        await session.close()
