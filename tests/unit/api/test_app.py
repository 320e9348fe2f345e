"""What the API says to those whom it does not know."""

from __future__ import annotations

from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from consensus.ledger.records import ApiToken
from daemon.api.app import AGE_HEADER, OPENAPI_PATH, Api
from daemon.api.services import Services
from daemon.config.config import Config
from daemon.local.refusals import Refusals
from daemon.startup.features import OPERATIONS
from daemon.web.auth import make_token
from mesh.http.asgi import asgi_handler
from tests.unit.consensus.test_ledger_state import HOUR
from tests.unit.http.served import END, wire_to


async def some_time() -> int:
    return 1000


@pytest.mark.autojump
@pytest.mark.parametrize(("age_s", "started_s_ago", "is_told"), [(7.0, 9.0, True), (inf, 2.0, True), (inf, 0.1, False)])
async def test_only_who_has_a_token_is_told_that_there_is_no_leader(
    tmp_path: Path, age_s: float, started_s_ago: float, *, is_told: bool
) -> None:
    text, token_id, secret_hash = make_token(b"certificate")
    token = ApiToken(token_id, "ci", secret_hash, ("read",), 0, HOUR)
    state = SimpleNamespace(mesh=object(), tokens={token_id: token})
    services = SimpleNamespace(
        config=Config(home=tmp_path, name="n1"),
        addresses={"http": "127.0.0.1:6780"},
        ledger=SimpleNamespace(leader=None, state=state, age=lambda: age_s),
        started_at=trio.current_time() - started_s_ago,
        leaders_clock=SimpleNamespace(now_ms=some_time),
        refusals=Refusals(lambda kind, text: None),
    )
    api = Api(cast(Services, cast(Any, services)), OPERATIONS)
    told = []
    for bearer in (text, "fct_a_b_c"):
        async with wire_to(asgi_handler(api)) as wire:
            head = f"GET {OPENAPI_PATH} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {bearer}\r\n\r\n"
            await wire.send(head.encode())
            answer = await wire.receive()
            told.append((answer.split()[1], AGE_HEADER.lower().encode() in answer.partition(END)[0].lower()))
    assert told == [(b"200", is_told), (b"401", False)]
