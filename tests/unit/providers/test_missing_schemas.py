"""The doubles work without the providers' published schemas, unless the run requires them."""

from __future__ import annotations

import pytest

from scheduler.providers import railway_queries
from scheduler.providers.api import ProviderApi
from tests.providers import double, schemas
from tests.providers.railway import RailwayDouble


@pytest.fixture
def made(tmp_path, monkeypatch):
    monkeypatch.setattr(schemas, "SPECS", tmp_path / "absent")
    monkeypatch.setattr(double, "graphql_schema", schemas.graphql_schema.__wrapped__)  # without its cache
    with double.cloud(tmp_path, run_nodes=False) as cloud:
        yield cloud


def test_a_double_answers_without_its_schema(made, monkeypatch):
    monkeypatch.delenv("FREECLOUD_REQUIRE_DATA", raising=False)
    assert schemas.openapi("absent.json") is None
    railway = made.add(RailwayDouble)
    monkeypatch.setenv("FREECLOUD_RAILWAY_API", railway.url())
    api = ProviderApi("railway", "", lambda: railway.token)

    def plan(workspace):
        body = {"query": railway_queries.PLAN, "variables": {"workspace": workspace, "withRegions": False}}
        return api.request("POST", "/graphql/v2", "read the plan", body=body).data

    assert plan(railway.workspaces[0]["id"]) == {"data": {"workspace": {"name": "My Projects", "plan": "FREE"}}}
    assert [error["message"] for error in plan("another")["errors"]] == ["Not Authorized"]


def test_a_required_schema_that_is_missing_fails_the_test(made, monkeypatch):
    monkeypatch.setenv("FREECLOUD_REQUIRE_DATA", "1")
    with pytest.raises(pytest.fail.Exception, match="is missing"):
        made.add(RailwayDouble)
