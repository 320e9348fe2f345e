"""The Fly.io adapter, against a double that validates each request with Fly.io's schemas."""

from dataclasses import replace

import pytest

from mesh.errors import ConflictError, ExhaustedError, RefusedError, UsageError
from scheduler.providers.adapter import Deployment
from scheduler.providers.catalog import open_adapter
from tests.providers.composite_suite import SeveralObjectsSuite
from tests.providers.fly import FlyDouble
from tests.providers.suite import NAME, SECRET, SPEC


def with_token(token, workspace=""):
    return open_adapter("fly", lambda: token, workspace)


class TestFly(SeveralObjectsSuite):
    kind = FlyDouble

    def test_the_cost_is_always_named(self, double, adapter):
        assert "512 MB costs the organization Owner about $4 a month" in adapter.check(SPEC)
        larger = replace(SPEC, plan="shared-cpu-2x", region="syd")
        assert "$8" in adapter.check(larger)
        (machine,) = double.apps[adapter.create(larger).id].machines
        assert (machine["region"], machine["config"]["guest"]["memory_mb"]) == ("syd", 1024)

    @pytest.mark.parametrize(
        ("change", "text"),
        [
            ({"image": "", "repo": "https://github.com/a/b"}, "fly apps create.*--build-only --push.*--image"),
            ({"region": "mad"}, "ams, iad, sjc, syd"),
            ({"plan": "free"}, "shared-cpu-1x"),
        ],
    )
    def test_a_service_that_cannot_run_is_refused_first(self, double, adapter, change, text):
        with pytest.raises(UsageError, match=text):
            adapter.check(replace(SPEC, **change))
        assert double.resources() == []

    def test_the_app_is_isolated_has_free_addresses_and_keeps_the_key_secret(self, double, adapter):
        app = double.apps[adapter.create(SPEC).id]
        (machine,) = app.machines
        assert app.network == NAME
        assert app.addresses == [{"ip": "192.0.2.80", "shared": True}, {"ip": "2001:db8::2", "shared": False}]
        assert SECRET in app.secrets[-1].values() and SECRET not in str(machine)
        assert [service["autostop"] for service in machine["config"]["services"]] == ["off"]
        assert "PORT" not in double.container.variables
        assert double.container.variables["FREECLOUD_TRUSTED_PROXIES"].endswith(",192.0.2.80,2001:db8::2")

    def test_a_name_that_a_stranger_has_gets_a_suffix(self, double, adapter):
        double.taken_names.add(NAME)
        service = adapter.create(SPEC)
        assert service.id.startswith(f"{NAME}-") and service.url == double.container.url
        double.taken_names.clear()
        assert self.open(double).create(SPEC) == self.open(double).find(NAME) == service
        self.open(double).delete(NAME)
        assert double.resources() == []

    def test_the_search_for_a_name_ends(self, double, adapter):
        double.fail("POST /v1/apps$", 422, times=9, message="Validation failed: Name has already been taken")
        with pytest.raises(ConflictError, match="another --name"):
            adapter.create(SPEC)

    def test_a_full_region_can_be_replaced_by_another(self, double, adapter):
        double.full_regions.add("ams")
        with pytest.raises(ExhaustedError, match="another --region") as caught:
            adapter.create(SPEC)
        assert caught.value.stable_code == "provider.capacity"
        assert adapter.deployment(adapter.find(NAME)) == Deployment("none")
        for region in ("iad", "sjc"):
            service = adapter.create(replace(SPEC, region=region))
            assert [machine["region"] for machine in double.apps[service.id].machines] == [region]

    @pytest.mark.parametrize(
        ("status", "message"),
        [(409, "could not reserve resource for machine: insufficient memory"), (412, "insufficient resources")],
    )
    def test_a_full_host_is_a_capacity_error(self, double, files, status, message):
        double.fail("POST .*/machines", status, message=message)
        assert self.failure(double, files).stable_code == "provider.capacity"

    def test_an_account_without_a_card_is_told_to_pay(self, double, files):
        double.has_card = False
        assert self.failure(double, files).stable_code == "provider.payment"

    @pytest.mark.parametrize(
        ("state", "exits", "expected"),
        [
            ("starting", [{"exit_code": 1}], Deployment("starting", "starting")),
            ("starting", [{"exit_code": 2}] * 3, Deployment("failed", "the node exited with code 2")),
            ("stopped", [{"oom_killed": True}], Deployment("failed", "the machine ran out of memory")),
            ("stopped", [{"requested_stop": True}], Deployment("suspended", "stopped")),
            ("failed", [], Deployment("failed", "the machine did not start")),
        ],
    )
    def test_a_machine_that_does_not_run_says_why_and_can_be_restarted(self, double, adapter, state, exits, expected):
        service = adapter.create(SPEC)
        (machine,) = double.apps[service.id].machines
        machine["state"] = state
        for each in exits:
            double.add_event(machine, "exit", **each)
        assert adapter.deployment(service) == expected
        adapter.set_env(service, {})
        assert adapter.deployment(service).state == "live"

    def test_a_failed_restart_keeps_the_old_machine(self, double, adapter):
        service = adapter.create(SPEC)
        (machine,) = double.apps[service.id].machines
        machine["state"] = "stopped"
        double.full_regions.add(machine["region"])
        with pytest.raises(ExhaustedError):
            adapter.set_env(service, {})
        assert double.apps[service.id].machines == [machine]

    def test_a_machine_that_the_user_added_is_left_running(self, double, adapter):
        machines = double.apps[adapter.create(SPEC).id].machines
        machines.append({"id": "console", "state": "started", "config": {}})
        adapter.create(replace(SPEC, region="syd"))
        assert [machine.get("region") for machine in machines] == [None, "syd"]

    @pytest.mark.parametrize("form", ["FlyV1 {}", "{}", "Bearer {}", "{},fm2_discharge,fo1_older"])
    def test_a_macaroon_works_in_each_form(self, double, form):
        adapter = with_token(form.format(double.add_token("ci").removeprefix("FlyV1 ")))
        assert (adapter.whoami().name, adapter.whoami().is_limited) == ("a token of Owner", True)
        assert adapter.create(SPEC).url
        assert not [each for each in double.requests if each.path.startswith("/v1") and "fo1_" in each.token]

    def test_an_apps_deploy_token_is_explained(self, double):
        with pytest.raises(RefusedError, match="fly tokens create org"):
            with_token(double.add_token("ci", profile="deploy")).create(SPEC)

    def test_the_chosen_organization_is_used(self, double):
        double.add_strangers("other", 2)
        assert double.apps[with_token(double.token, "team-1").create(SPEC).id].organization == "team-1"
        assert with_token(double.token).find(NAME) is None
        with pytest.raises(UsageError, match="owner-123, team-1, team-0"):
            with_token(double.token, "nobody").check(SPEC)

    def test_one_variable_replaces_both_apis(self, double, monkeypatch):
        monkeypatch.delenv("FREECLOUD_FLY_GRAPHQL_API")
        assert self.open(double).whoami().name == "owner@example.com"

    def test_a_personal_token_creates_a_token_that_cannot_create_another(self, double, adapter):
        double.page_size, old = 1, with_token(double.add_token("earlier")).current_token_id()
        assert adapter.current_token_id() == "" and not adapter.whoami().is_limited
        new = adapter.create_token("freecloud")
        adapter = with_token(new.secret)
        assert adapter.current_token_id() == new.id and adapter.create(SPEC).url
        adapter.revoke_token(old)
        adapter.revoke_token(old)
        with pytest.raises(RefusedError, match="fly tokens create org") as caught:
            adapter.create_token("next")
        assert caught.value.stable_code == "provider.forbidden"
        assert [token.id for token in adapter.list_tokens()] == [new.id]
