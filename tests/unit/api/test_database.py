"""SQL over HTTP: results in three shapes, and what is told of mistakes."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import httpx
import pytest
import trio

from consensus.ledger.records import ApiToken
from daemon.api.app import Api
from daemon.api.services import Services
from daemon.api.sql.database import ARROW
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.local.refusals import Refusals
from daemon.startup.features import OPERATIONS
from daemon.web.answers import Content, Give
from daemon.web.auth import make_token
from mesh.http.asgi import asgi_handler
from query.errors import SqlError
from tests.unit.api.test_app import some_time
from tests.unit.consensus.test_ledger_state import HOUR
from tests.unit.http.served import wire_to
from tests.unit.query.pgwire.served import Served, serving


class Asked:
    """The API of a node whose database has sessions in memory."""

    def __init__(self, client: httpx.AsyncClient, database: Served) -> None:
        self._client = client
        self.database = database

    async def ask(self, sql: str, accept: str = "*/*", **others: Any) -> httpx.Response:
        return await self._client.post("/v1/db/query", json={"sql": sql, **others}, headers={"Accept": accept})


@asynccontextmanager
async def api(folder: Path, *scopes: str) -> AsyncIterator[Asked]:
    text, token_id, secret_hash = make_token(b"certificate")
    token = ApiToken(token_id, "ci", secret_hash, scopes or ("data",), 0, HOUR)
    home = Home(folder)
    home.sql.mkdir()
    services = SimpleNamespace(
        config=Config(home=folder, name="n1"),
        home=home,
        addresses={"http": "127.0.0.1:6780"},
        ledger=SimpleNamespace(leader="n1", state=SimpleNamespace(mesh=object(), tokens={token_id: token})),
        leaders_clock=SimpleNamespace(now_ms=some_time),
        refusals=Refusals(lambda kind, text: None),
    )
    transport = httpx.ASGITransport(Api(cast(Services, cast(Any, services)), OPERATIONS))
    bearer = {"Authorization": f"Bearer {text}"}
    async with (
        serving(home.sql) as database,
        httpx.AsyncClient(transport=transport, base_url="http://localhost", headers=bearer) as client,
    ):
        yield Asked(client, database)


async def test_each_statement_of_a_script_is_a_line_of_json(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        answer = await node.ask("SELECT 1 AS a, 'ä' AS b; SELECT 2")
    assert answer.headers["content-type"].startswith("application/x-ndjson")
    first, second = map(json.loads, answer.text.splitlines())
    assert first == {
        "columns": [{"name": "a", "type": "int4"}, {"name": "b", "type": "text"}],
        "rows": [[1, "ä"]],
        "tag": "SELECT 1",
        "notices": [],
    }
    assert (second["rows"], second["tag"]) == ([[2]], "SELECT 1")


async def test_a_large_result_is_one_document_for_who_asks_for_json_and_parts_for_others(tmp_path: Path) -> None:
    statement = "SELECT n, 'some text of a certain length' AS t FROM generate_series(1, 10000)"
    async with api(tmp_path) as node:
        whole = (await node.ask(statement, "application/json")).json()
        parts = list(map(json.loads, (await node.ask(statement)).text.splitlines()))
    assert len(whole["rows"]) == 10_000
    assert whole["rows"][-1] == [10_000, "some text of a certain length"]
    assert len(parts) > 3
    assert [row for part in parts for row in part["rows"]] == whole["rows"]
    assert [part["columns"] is None for part in parts] == [False] + [True] * (len(parts) - 1)
    assert [part["tag"] for part in parts] == [None] * (len(parts) - 1) + ["SELECT 10000"]


async def test_csv_tells_nothing_from_an_empty_text(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        parameters = [None, "", 'a "b", c']
        answer = await node.ask("SELECT $1::text AS x, $2::text, $3::text", "text/csv", parameters=parameters)
    assert answer.text == 'x,text,text\n,"","a ""b"", c"\n'
    assert list(csv.reader(io.StringIO(answer.text)))[1] == ["", "", 'a "b", c']


async def test_parameters_are_values_and_never_statements(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        answer = await node.ask("SELECT $1::text, $2::int4", parameters=["'; SELECT 2", 7])
    assert json.loads(answer.text)["rows"] == [["'; SELECT 2", 7]]


async def test_a_mistake_is_a_problem_with_its_sqlstate_and_place(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        whole = await node.ask("selec 1", "application/json")
        line = json.loads((await node.ask("selec 1")).text)["problem"]
    assert whole.status_code == 400
    assert whole.json() == line
    assert (line["code"], line["position"]) == ("sql.42601", 1)


async def test_no_word_of_a_request_can_say_more_than_itself(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        for field in ("role", "database"):
            answer = await node.ask("SELECT 1", **{field: "a\0user\0b"})
            assert answer.status_code == 400
        assert (await node.ask("SELECT 1\0")).status_code == 400
        assert not node.database.sessions


async def test_who_may_only_read_the_status_asks_no_database(tmp_path: Path) -> None:
    async with api(tmp_path, "read") as node:
        assert (await node.ask("SELECT 1")).status_code == 403


async def test_a_statement_ends_when_nobody_waits_for_it(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.ask, "SELECT pg_sleep(3600)")
            while not any(each.sleeping for each in node.database.sessions):  # noqa: ASYNC110 (no event marks it)
                await trio.sleep(0.01)
            nursery.cancel_scope.cancel()
        await node.database.sessions[0].closed.wait()


@pytest.mark.parametrize("accept", ["*/*", "application/json", "text/csv"])
@pytest.mark.parametrize(("sql", "code"), [("COPY lines FROM STDIN", "sql.0A000"), ("BEGIN", "sql.25001")])
async def test_what_needs_more_than_one_request_is_refused(tmp_path: Path, accept: str, sql: str, code: str) -> None:
    async with api(tmp_path) as node:
        with trio.fail_after(20):
            last = json.loads((await node.ask(sql, accept)).text.splitlines()[-1])
    assert last.get("problem", last)["code"] == code


async def test_without_pyarrow_nothing_is_carried_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pyarrow.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    async with api(tmp_path) as node:
        answer = await node.ask("SELECT 1", ARROW)
        assert not node.database.sessions
    assert answer.status_code == 406
    assert "pyarrow" in answer.text


async def test_a_number_keeps_its_digits(tmp_path: Path) -> None:
    async with api(tmp_path) as node:
        body = '{"sql": "SELECT $1::text", "parameters": [12345678901234567.89]}'
        answer = await node._client.post("/v1/db/query", content=body, headers={"Content-Type": "application/json"})
    assert answer.json()["rows"] == [["12345678901234567.89"]]


@pytest.mark.parametrize(
    ("accept", "kind"),
    [
        ("Text/CSV", "text/csv"),
        ("text/csv;q=0", "application/x-ndjson"),
        (f"{ARROW}; Q=0.0, text/csv;q=0.5, application/json", "application/json"),
        ("application/json, text/plain, */*", "application/json"),
        ("application/x-ndjson;q=0, */*", "application/json"),
    ],
)
async def test_the_answer_has_the_type_that_is_liked_best(tmp_path: Path, accept: str, kind: str) -> None:
    async with api(tmp_path) as node:
        assert (await node.ask("SELECT 1", accept)).headers["content-type"].startswith(kind)


async def test_an_answer_that_is_broken_off_is_no_bug_for_the_log(caplog: pytest.LogCaptureFixture) -> None:
    async def read(give: Give) -> None:
        await give(b"a row")
        raise SqlError("22012", "division by zero")

    async with wire_to(asgi_handler(Content(200, {}, "text/csv", read))) as wire:
        await wire.send(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n")
        assert (await wire.receive_to_end()).endswith(b"a row\r\n")
    assert not caplog.records
