"""Every route that changes something reaches the audit log. The router and the log are real; handlers are doubles."""

import re
from dataclasses import replace
from types import SimpleNamespace

import httpx
import pytest
import trio

from daemon.api.app import Api
from daemon.api.auditing import UNCHANGING
from daemon.api.body import json_of
from daemon.audit.search import Filter, search
from daemon.audit.service import AuditLog
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.local.refusals import Refusals
from daemon.startup.features import OPERATIONS
from daemon.web.answers import Lines
from daemon.web.auth import ANONYMOUS
from mesh.errors import ConflictError
from mesh.job import Jobs
from mesh.rpc.server import RpcServer

CHANGES_NOTHING = re.compile(r"GET .*|POST /v1/.*/(check|detect|plan)|POST /v1/sign-in/(nonce|renew)")
SECRET_FIELDS = re.compile(
    r"password|token|secret$|value$|^key$|credential|^code$|^sql$|^url$|^link$|device|signature|encrypted"
)


class Node:
    def __init__(self, home, handler):
        state = SimpleNamespace(mesh=None, members={}, tokens={})
        services = SimpleNamespace(
            config=Config(home=home, name="n1"),
            home=Home(home),
            addresses={"http": "127.0.0.1:6780"},
            identity=SimpleNamespace(node_id="n1", derive_key=lambda purpose: bytes(32)),
            ledger=SimpleNamespace(leader="n1", state=state),
            refusals=Refusals(lambda kind, text: None),
            headroom=SimpleNamespace(check_addition=lambda: None, check_data_addition=lambda: None),
            jobs=Jobs(),
        )
        self.log = AuditLog(services, SimpleNamespace(add_log_line=lambda *line: None), RpcServer())
        api = Api(services, tuple(replace(each, handler=handler) for each in OPERATIONS), self.log)

        async def as_owner(scope, receive, send):
            await api({**scope, "extensions": {"freecloud.peer": {"uid": 0}}}, receive, send)

        self.owner = httpx.AsyncClient(transport=httpx.ASGITransport(as_owner), base_url="http://127.0.0.1:6780")

    async def entries(self):
        await self.log.flush()
        return search(self.log.segments, Filter(), 10_000)[0]


def action_of(operation):
    return f"{operation.method} {operation.template}"


async def test_every_changing_route_is_audited_without_its_secrets(tmp_path):
    async def handler(call):
        if operation.body and "properties" in operation.body:
            await json_of(call, {**operation.body, "required": []})
        return {}

    node = Node(tmp_path, handler)
    for operation in OPERATIONS:
        fields = (operation.body or {}).get("properties", {})
        is_file = operation.scope == "data"  # `key` is then a file's name
        names = [name for name in fields if SECRET_FIELDS.search(name) and not (is_file and name == "key")]
        body = {name: "hunter2" for name in names if fields[name].get("type") == "string"}
        answer = await node.owner.request(operation.method, re.sub(r"\{\w+\}", "x", operation.template), json=body)
        assert answer.status_code == 200 or operation.method == "GET", (action_of(operation), answer.text)
    entries = await node.entries()
    changing = {action_of(each) for each in OPERATIONS if not CHANGES_NOTHING.fullmatch(action_of(each))}
    assert {each["action"] for each in entries} == changing
    assert "hunter2" not in str(entries)
    named = {action_of(each) for each in OPERATIONS if each.scope != ANONYMOUS}
    assert {(each["who"], each["outcome"]) for each in entries if each["action"] in named} == {
        ("the local owner", "ok")
    }


async def test_only_a_real_dry_run_is_left_out(tmp_path):
    async def handler(call):
        return {}

    node = Node(tmp_path, handler)
    for path in ("volumes/preview?dry_run=1", "volumes/real?dry_run=1&dry_run=0", "apps/invalid?dry_run=1"):
        await node.owner.delete(f"/v1/{path}")
    assert [(each["target"], each["outcome"]) for each in await node.entries()] == [
        ("invalid", "failed"),
        ("real", "ok"),
    ]


def test_no_change_hides_behind_get_or_a_stale_exemption():
    assert not [each.path for each in OPERATIONS if each.method == "GET" and (each.body or each.adds or each.adds_data)]
    assert {action_of(each) for each in OPERATIONS if not (each.adds or each.adds_data)} >= UNCHANGING


@pytest.mark.real_time
async def test_a_long_change_is_on_record_before_it_fails(tmp_path):
    may_end = trio.Event()

    async def produce(emit):
        await may_end.wait()
        raise ConflictError("the row hunter2 exists", code="exists")

    async def handler(call):
        return Lines(produce)

    node = Node(tmp_path, handler)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.log.run)
        async with trio.open_nursery() as requests:
            requests.start_soon(node.owner.post, "/v1/apps/web/restart")
            while not (started := await node.entries()):  # noqa: ASYNC110 - it polls the files
                await trio.sleep(0.05)
            may_end.set()
        nursery.cancel_scope.cancel()
    (ended,) = await node.entries()
    assert (started[0]["outcome"], started[0]["target"]) == ("started", "web")
    assert ended == started[0] | {"outcome": "failed", "code": "exists"}


async def test_a_change_works_while_the_log_cannot_be_written_and_is_recorded_later(tmp_path):
    async def handler(call):
        return {}

    node = Node(tmp_path, handler)
    (tmp_path / "audit").touch()
    assert (await node.owner.delete("/v1/apps/web")).status_code == 200
    await node.log.flush()
    assert "cannot write the audit log" in node.log.warnings()[0]
    (tmp_path / "audit").unlink()
    assert [each["target"] for each in await node.entries()] == ["web"]
    assert not node.log.warnings()
