"""Timing and messages reveal no role or password: each refused login makes the same calls and gets the same error."""

from __future__ import annotations

import gc
import sys
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from query.pgwire import replies
from query.pgwire.framing import FatalError
from query.pgwire.limits import WireLimits
from query.pgwire.login import Secrets, prove
from query.pgwire.protocol import ServerProtocol
from query.pgwire.scram import NONCE_BYTES
from query.session.accounts import NodeAccounts
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.pgwire.test_conversation import MemoryLine

SECRETS = Secrets(b"of this server", bytes(NONCE_BYTES))


@contextmanager
def recorded() -> Iterator[list[str]]:
    """What is called by the code that looks for a role and checks its proof, be it Python or C."""
    calls: list[str] = []

    def note(frame: FrameType, event: str, function: Any) -> None:
        caller = frame.f_back if event == "call" else frame
        if event in ("call", "c_call") and caller and caller.f_globals.get("__name__", "").startswith("query."):
            calls.append(frame.f_code.co_name if event == "call" else function.__name__)

    gc.disable()  # it calls finalizers at any place
    sys.setprofile(note)
    try:
        yield calls
    finally:
        sys.setprofile(None)
        gc.enable()


async def refused(accounts: NodeAccounts, user: str, proof: bytes) -> tuple[list[str], list[int], str]:
    """The calls, the sizes of the answers, and the error."""

    async def no_wait() -> None:
        pass

    first = b"SCRAM-SHA-256\0\0\0\0\x09n,,n=,r=x"
    last = b"c=biws,r=x" + b64encode(SECRETS.nonce) + b",p=" + b64encode(proof)
    line = MemoryLine(iter([replies.message(b"p", first), replies.message(b"p", last)]))
    with pytest.raises(FatalError) as error, recorded() as calls:
        await prove(ServerProtocol(WireLimits()), line, user, await accounts.password_of(user), SECRETS, no_wait)
    assert error.value.sqlstate == "28P01"
    return calls, [len(block) for block in line.sent], error.value.what.replace(f'"{user}"', "")


async def test_as_much_is_done_and_said_for_a_role_as_for_a_name_that_is_nobodys(tmp_path: Path) -> None:
    store = StandaloneStore(tmp_path)
    session = await Sessions(store).begin("freecloud", "freecloud", {})
    for text in ("create role ada login password 'a'", "create role bob login", "create role cy password 'c'"):
        await session.execute(await session.prepare(text, ()), (), is_last=True)
        await session.finish()
    accounts = NodeAccounts(store, "of the owner")
    known = await refused(accounts, "ada", bytes(32))
    assert {"decode", "compare_digest"} <= set(known[0])
    for user in ("ada", "nobody", "bob", "cy", "freecloud"):
        assert await refused(accounts, user, bytes(range(32))) == known, user
    await session.close()
