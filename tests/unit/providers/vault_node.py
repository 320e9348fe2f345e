"""A double of a node's client. It runs the vault's real routes on a ledger in memory, and can alter their answers."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import trio

from consensus.ledger.features.vault import VAULT_LEVEL
from consensus.ledger.ledger_entries import Admit, Done, Entry, RaiseFeatureLevel, Refused, RemoveMember
from consensus.ledger.records import Member
from daemon.api.providers import vault as routes
from daemon.client import Client
from daemon.providers.keeper.service import Keeper
from daemon.secrets.unlocked import UnlockedKey
from daemon.web.auth import OWNER, Principal
from daemon.web.validation import parse
from mesh.errors import Kind, rebuild
from mesh.names import node_id_of
from scheduler.providers.vault.keys import keeper_keys
from tests.unit.consensus.test_ledger_state import Script, member

PASSPHRASE = "correct horse battery"


def seed(number: int) -> bytes:
    return bytes([number]) * 32


def node(number: int) -> Member:
    key = keeper_keys(seed(number)).verify_key
    return replace(member(number), node_id=node_id_of(key), public_key=key, feature_level=VAULT_LEVEL)


class NodeDouble(Client):
    """The client of node1, in a mesh of `count` trusted nodes."""

    def __init__(self, count: int = 3, *, is_upgraded: bool = True) -> None:
        super().__init__(Path())
        self.script = Script(founder=node(1))
        self.state = self.script.state
        self.script.invite(uses=count)
        for number in range(2, count + 1):
            assert isinstance(self.script.say(Admit("t", node(number), ())), Done)
        if is_upgraded:
            assert isinstance(self.script.say(RaiseFeatureLevel(VAULT_LEVEL)), Done)
        self.principal: Principal = OWNER
        self.alter: Callable[[Any], None] = lambda status: None
        self.before_write: Callable[[], None] = lambda: None
        self.after_write: Callable[[], None] = lambda: None
        self.sent: list[dict[str, Any]] = []
        self.key = UnlockedKey(lambda: self.state.vault.header, lambda kind, text: None, lambda: None)
        ledger = SimpleNamespace(state=self.state, read_barrier=self._barrier, propose=self._propose)
        self._services = SimpleNamespace(ledger=ledger, vault_key=self.key, keeper=Keeper(None, None), identity=node(1))

    def remove(self, number: int) -> None:
        assert isinstance(self.script.say(RemoveMember(node(number).node_id, "")), Done)

    def call(self, method, path, *, query=None, body=None, timeout=0.0) -> Any:
        name = path.partition("/entries/")[2]
        template = routes.ENTRY if name else path
        operation = next(one for one in routes.OPERATIONS if (one.method, one.path) == (method, template))
        self.principal.require(operation.scope)
        if method == "PUT":
            self.sent.append(body)
            self.before_write()
        query = query or {}
        call = SimpleNamespace(services=self._services, principal=self.principal, path=lambda _: name)
        call.query, call.is_set = lambda key: str(query.get(key, "")), query.get

        async def json_of(call: Any, schema: dict[str, Any]) -> dict[str, Any]:
            return parse(json.dumps(body).encode(), schema)

        with patch.multiple(routes, json_of=json_of, change_deadline=lambda services: 0.0):
            answer = json.loads(json.dumps(trio.run(operation.handler, call)))
        if method == "PUT":
            self.after_write()
        if (method, path) == ("GET", routes.VAULT):
            self.alter(answer)
        return answer

    async def _barrier(self, *, deadline: float) -> None:
        await trio.lowlevel.checkpoint()

    async def _propose(self, entry: Entry, *, deadline: float) -> None:
        if isinstance(result := self.script.say(entry), Refused):
            raise rebuild(result.code, Kind(result.kind), result.what, result.why, result.hint)
