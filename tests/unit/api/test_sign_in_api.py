"""What the sign-in operations do as time passes and when a proposal fails. The cluster state is a double."""

from dataclasses import replace
from types import SimpleNamespace

import httpx
import pytest
import trio
from nacl.signing import SigningKey

from consensus.ledger.ledger_entries import PutApiToken
from daemon.api.app import Api
from daemon.config.config import Config
from daemon.dashboard.browser_keys import signed_message
from daemon.dashboard.sign_in_api import SIGN_IN_LIFE_MS, TEMPORARY_LIFE_MS
from daemon.local.refusals import Refusals
from daemon.startup.features import OPERATIONS
from mesh.errors import NoQuorumError, OutcomeUnknown

ORIGIN = "http://127.0.0.1:6780"


class LedgerDouble:
    def __init__(self):
        self.leader, self.time_ms, self.failure = "n1", 1000, None
        self.state = SimpleNamespace(tokens={}, members={"n1": None})

    async def now_ms(self):
        return self.time_ms

    async def propose(self, entry, *, deadline):
        if self.failure is not None:
            raise self.failure
        if isinstance(entry, PutApiToken):
            self.state.tokens[entry.token.token_id] = replace(entry.token, expires_ms=self.time_ms + entry.life_ms)
        else:
            del self.state.tokens[entry.token_id]
        return SimpleNamespace(index=1)

    async def wait_index(self, index, *, deadline):
        assert index == 1

    def has_lost_quorum(self):
        return False

    def age(self):
        return 0.0


class Node:
    def __init__(self, home):
        self.ledger, self.key = LedgerDouble(), SigningKey.generate()
        services = SimpleNamespace(
            config=Config(home=home, name="n1"),
            addresses={"http": "127.0.0.1:6780"},
            identity=SimpleNamespace(node_id="n1"),
            ledger=self.ledger,
            leaders_clock=self.ledger,
            refusals=Refusals(lambda kind, text: None),
            events=SimpleNamespace(add=lambda kind, text: None),
            started_at=0.0,
        )
        api = Api(services, OPERATIONS)

        async def as_owner(scope, receive, send):
            await api({**scope, "extensions": {"freecloud.peer": {"uid": 0}}}, receive, send)

        self.owner = httpx.AsyncClient(transport=httpx.ASGITransport(as_owner), base_url=ORIGIN)
        self.http = httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url=ORIGIN)
        self.fields = {"public_key": bytes(self.key.verify_key).hex(), "origin": ORIGIN}

    async def sign_in(self):
        code = (await self.owner.post("/v1/sign-in-links", json={})).json()["url"].partition("#code=")[2]
        return (await self.http.post("/v1/sign-in/redeem", json={"code": code, **self.fields})).json()

    async def renew(self, granted):
        nonce = (await self.http.post("/v1/sign-in/nonce")).json()["nonce"]
        proof = {"nonce": nonce, "signature": self.key.sign(signed_message(ORIGIN, nonce)).signature.hex()}
        home = {"id": granted["sign_in"]["id"], "home_node": "n1", "home_origin": ORIGIN}
        return (await self.http.post("/v1/sign-in/renew", json=self.fields | proof | home)).json()

    async def accepts(self, granted):
        headers = {"Authorization": f"Bearer {granted['access_token']}"}
        return (await self.http.get("/v1/session", headers=headers)).is_success


async def test_a_sign_in_expires_after_7_days_and_the_next_one_removes_it(tmp_path):
    node = Node(tmp_path)
    granted = await node.sign_in()
    node.ledger.time_ms += SIGN_IN_LIFE_MS - 1
    assert await node.accepts(await node.renew(granted))
    node.ledger.time_ms += 1
    assert not await node.accepts(granted)
    assert (await node.renew(granted))["title"] == "this browser's sign-in has expired"
    assert [(await node.sign_in())["sign_in"]["id"]] == list(node.ledger.state.tokens)


async def test_a_temporary_sign_in_is_stored_later_unless_an_hour_has_passed(tmp_path):
    node = Node(tmp_path)
    node.ledger.failure = NoQuorumError("no quorum")
    early, late = await node.sign_in(), await node.sign_in()
    assert early["temporary"]
    assert await node.accepts(early)
    node.ledger.failure = None
    assert not (await node.renew(early))["temporary"]
    node.ledger.time_ms += TEMPORARY_LIFE_MS
    assert await node.accepts(early)
    assert (await node.renew(late))["code"] == "sign-in.ended"


async def test_a_sign_in_that_may_have_been_stored_and_revoked_is_not_stored_again(tmp_path):
    node = Node(tmp_path)
    node.ledger.failure = OutcomeUnknown("the answer was lost")
    granted = await node.sign_in()
    node.ledger.failure = None
    assert (await node.renew(granted))["temporary"]
    assert not node.ledger.state.tokens


@pytest.mark.autojump
async def test_an_anonymous_body_that_never_ends_is_cut_off(tmp_path):
    async def body():
        yield b"{"
        await trio.sleep_forever()

    refused = await Node(tmp_path).http.post("/v1/sign-in/redeem", content=body())
    assert "did not arrive within 10 seconds" in refused.json()["title"]
