"""What is kept of a role's password."""

from __future__ import annotations

from pathlib import Path

from query.pgwire.scram import make_verifier, read_verifier
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore


async def kept(session: SqlSession, password: str) -> str:
    for text in (f"ALTER ROLE freecloud PASSWORD '{password}'", "SELECT rolpassword FROM pg_authid"):
        execution = await session.execute(await session.prepare(text, ()), ())
        rows = await execution.fetch(1)
        await session.finish()
    return str(rows[0][0])


async def test_a_password_is_kept_as_its_verifier_and_a_verifier_as_it_is(tmp_path: Path) -> None:
    """So a client need not send the password, and a dump of one database is restored in another."""
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    assert read_verifier(await kept(session, "a quiet word")) is not None
    verifier = str(make_verifier("a quiet word", bytes(16)))
    assert await kept(session, verifier) == verifier
    await session.close()
