"""The Render adapter, against a double that validates each request with Render's schema."""

import time
from dataclasses import replace

import pytest

from mesh.errors import RefusedError, UsageError
from scheduler.providers.adapter import Deployment
from scheduler.providers.api import ProviderApi
from scheduler.providers.catalog import open_adapter
from tests.providers.double import DROP
from tests.providers.render import RenderDouble
from tests.providers.schemas import require_schemas
from tests.providers.suite import NAME, SPEC, NodeHostSuite

FROM_REPO = replace(SPEC, image="", repo="https://gitlab.com/someone/freecloud")


class TestRender(NodeHostSuite):
    kind = RenderDouble

    def test_the_default_plan_is_free_and_another_may_cost_money(self, double, adapter):
        assert adapter.check(SPEC) == ""
        assert double.services[adapter.create(SPEC).id].settings["serviceDetails"]["plan"] == "free"
        paid = replace(SPEC, name=f"{NAME}2", plan="starter")
        assert "charges" in adapter.check(paid)
        with pytest.raises(RefusedError, match="payment is required"):
            adapter.create(paid)

    def test_a_commit_stays_pinned_when_variables_change(self, double, adapter):
        service = adapter.create(replace(FROM_REPO, ref="a" * 40))
        adapter.set_env(service, {"FREECLOUD_MEMBERS": "a-new-list"})
        assert [deploy["commit"]["id"] for deploy in double.services[service.id].deploys[:2]] == ["a" * 40] * 2

    @pytest.mark.parametrize(
        ("change", "text"),
        [
            ({"repo": "https://codeberg.org/a/b"}, r"only repositories at github\.com.*git push"),
            ({"repo": "https://github.com.example.org/a/b"}, "only repositories"),
            ({"ref": "0123456789ab"}, "a short commit.*git rev-list -1 0123456789ab"),
            ({"ref": "refs/tags/stable"}, "a tag.*git rev-list -1 stable"),
            ({"ref": "v1.2.3"}, r"a tag.*refs/heads/v1\.2\.3"),
        ],
    )
    def test_a_source_that_render_cannot_build_is_refused_first(self, double, adapter, change, text):
        with pytest.raises(UsageError, match=text):
            adapter.check(replace(FROM_REPO, **change))
        assert double.requests == []

    def test_a_branch_may_look_like_a_commit(self, double, adapter):
        spec = replace(FROM_REPO, ref="refs/heads/20260101")
        assert adapter.check(spec) == ""
        assert double.services[adapter.create(spec).id].settings["branch"] == "20260101"

    def test_the_node_is_told_which_header_names_the_visitor(self, double, adapter):
        service = double.services[adapter.create(SPEC).id]
        assert service.variables.pop("FREECLOUD_VISITOR_HEADER") == "CF-Connecting-IP"
        adapter.create(SPEC)
        assert double.container.variables["FREECLOUD_VISITOR_HEADER"] == "CF-Connecting-IP"

    def test_a_repository_can_be_replaced_by_an_image(self, double, adapter):
        assert double.services[adapter.create(replace(FROM_REPO, ref="stable")).id].settings["branch"] == "stable"
        assert "image" in double.services[adapter.create(SPEC).id].settings
        assert double.resources() == [NAME]

    def test_a_service_whose_confirmation_was_lost_is_found(self, double, adapter):
        double.fail("POST /v1/services$", DROP, after=True)
        assert adapter.create(SPEC).id in double.services
        assert [request.operation for request in double.requests].count("POST /v1/services") == 1

    def test_the_chosen_workspace_is_used(self, double):
        double.owners.append(double.owners[0] | {"id": "tea-second", "name": "Second"})
        double.page_size = 1
        adapter = open_adapter("render", lambda: double.token, "tea-second")
        assert [workspace.id for workspace in adapter.whoami().workspaces] == ["tea-first", "tea-second"]
        assert double.services[adapter.create(SPEC).id].settings["ownerId"] == "tea-second"

    def test_logs_are_the_newest_lines_oldest_first(self, double, adapter):
        service, now = adapter.create(SPEC), int(time.time())
        double.container.logs += [(now - 200 + number, f"line {number}") for number in range(150)]
        assert [line.text for line in adapter.logs(service, 0)] == [f"line {number}" for number in range(50, 150)]
        assert [line.at_ms for line in adapter.logs(service, (now - 51) * 1000)] == [(now - 51) * 1000]

    def test_a_suspended_service_says_why(self, double, adapter):
        service = adapter.create(SPEC)
        double.services[service.id].suspenders.append("billing")
        assert adapter.deployment(service) == Deployment("suspended", "suspended by billing")

    @pytest.mark.integration
    @pytest.mark.parametrize("change", [{"ownerID": "x"}, {"autoDeploy": False}, {"serviceDetails": {"plan": "none"}}])
    def test_the_double_refuses_what_the_schema_forbids(self, double, change):
        require_schemas()
        api = ProviderApi("render", "", lambda: double.token)
        body = {"type": "web_service", "name": NAME, "ownerId": "tea-first", "serviceDetails": {"runtime": "docker"}}
        assert api.request("POST", "/services", "create", body=body | change, accept=[400]).status == 400
        assert len(double.violations) == 1
        double.violations.clear()
