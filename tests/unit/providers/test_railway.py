"""The Railway adapter, against a double that runs each document on Railway's schema."""

import io
import tarfile
from dataclasses import replace

import pytest

from mesh.errors import ConflictError, FreecloudError, RefusedError, UsageError
from scheduler.providers.catalog import open_adapter
from tests.providers.composite_suite import SeveralObjectsSuite
from tests.providers.double import DROP
from tests.providers.railway import BUILD_ERROR, REGIONS, RailwayDouble, RailwayProject, RailwayService
from tests.providers.suite import NAME, SPEC

FROM_REPO = replace(SPEC, image="", repo="https://github.com/someone/freecloud.git")
PROJECT = "freecloud-1a2b3c4d"


def context_of(dockerfile: bytes) -> bytes:
    archive, entry = io.BytesIO(), tarfile.TarInfo("./Dockerfile")
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        entry.size = len(dockerfile)
        tar.addfile(entry, io.BytesIO(dockerfile))
    return archive.getvalue()


UPLOADED = replace(SPEC, image="", context=context_of(b"FROM first"))


def with_token(token, workspace=""):
    return open_adapter("railway", lambda: token, workspace)


class TestRailway(SeveralObjectsSuite):
    kind = RailwayDouble

    def test_one_add_takes_a_small_part_of_the_hourly_requests(self, double, adapter):
        spec = replace(FROM_REPO, region=REGIONS[2])
        adapter.check(spec)
        adapter.find(NAME)
        service = adapter.create(spec)
        assert len(double.requests) <= 14
        double.requests.clear()
        adapter.deployment(service)
        assert len(double.requests) == 1

    def test_the_domain_and_the_health_check_lead_to_the_node(self, double, adapter):
        service = double.services[adapter.create(SPEC).id]
        assert str(service.domains[0]["targetPort"]) == double.container.variables["PORT"]
        assert double.container.variables["RAILWAY_PUBLIC_DOMAIN"] == double.container.host
        assert service.settings["healthcheckPath"] == "/.freecloud/health"
        service.domains[0]["targetPort"] = 3000
        adapter.create(SPEC)
        assert [domain["targetPort"] for domain in service.domains] == [8080]

    @pytest.mark.parametrize(("plan", "is_free"), [("FREE", True), ("HOBBY", False), ("PRO", False)])
    def test_only_the_free_plan_costs_nothing_and_may_sleep(self, double, adapter, plan, is_free):
        double.workspaces[0]["plan"] = plan
        assert adapter.check(SPEC) == "" if is_free else f"({plan.lower()} plan)" in adapter.check(SPEC)
        service = adapter.create(SPEC)
        assert double.services[service.id].settings["sleepApplication"] == is_free
        assert adapter.deployment(service).state == "live"

    @pytest.mark.parametrize(
        ("change", "text"),
        [
            ({"image": "", "repo": "https://git.example.com/a/b"}, "github.com"),
            ({"image": "", "repo": "https://github.com/a/b/tree/main"}, "github.com"),
            ({"image": "", "repo": "https://github.com/a/b", "ref": "refs/tags/v1"}, "looks like a tag"),
            ({"region": "moon"}, REGIONS[1]),
            ({"plan": "pro"}, "whole workspace"),
        ],
    )
    def test_a_service_that_cannot_run_is_refused_first(self, double, adapter, change, text):
        with pytest.raises(UsageError, match=text):
            adapter.check(replace(SPEC, **change))
        assert double.resources() == []

    def test_a_region_replaces_the_default_one(self, double, adapter):
        service = adapter.create(replace(SPEC, region=REGIONS[2]))
        assert double.services[service.id].regions == {REGIONS[2]: {"numReplicas": 1}}

    def test_a_commit_stays_pinned_when_variables_change(self, double, adapter):
        service = adapter.create(replace(FROM_REPO, ref="a" * 40))
        self.open(double).set_env(service, {"FREECLOUD_MEMBERS": "a-new-list"})
        assert [each["meta"]["commitHash"] for each in double.services[service.id].deployments[:2]] == ["a" * 40] * 2
        assert (double.services[service.id].branch, double.services[service.id].deploys_on_push) == ("trunk", False)

    def test_an_upload_needs_no_github_account_and_is_deployed_once(self, double, adapter):
        double.has_github = False
        with pytest.raises(RefusedError, match=r"linked to GitHub.*to upload"):
            adapter.create(FROM_REPO)
        assert adapter.check(UPLOADED) == ""
        service = adapter.create(UPLOADED)
        assert (adapter.deployment(service).state, double.uploads) == ("live", [UPLOADED.context])
        assert len(double.services[service.id].deployments) == 1
        assert double.container.variables["RAILWAY_PUBLIC_DOMAIN"] == double.container.host
        assert double.container.variables["FREECLOUD_VISITOR_HEADER"] == "X-Real-IP"

    @pytest.mark.parametrize("first", [UPLOADED, FROM_REPO, SPEC], ids=["upload", "repository", "image"])
    def test_the_newest_upload_is_deployed_again_when_variables_change(self, double, adapter, first):
        adapter.create(first)
        service = adapter.create(newer := replace(UPLOADED, context=context_of(b"FROM second")))
        for members in ("a-new-list", "another-list"):
            self.open(double).set_env(service, {"FREECLOUD_MEMBERS": members})
            assert double.container.variables["FREECLOUD_MEMBERS"] == members
            assert double.uploads[double.services[service.id].deployments[0]["upload"] - 1] == newer.context
        assert double.services[adapter.create(SPEC).id].source == {"image": SPEC.image}

    @pytest.mark.parametrize(("status", "hint"), [("INITIALIZING", "try again later"), ("REMOVED", "add it again")])
    def test_an_upload_that_cannot_be_deployed_again_is_explained(self, double, adapter, status, hint):
        service = adapter.create(UPLOADED)
        double.services[service.id].deployments[0]["status"] = status
        with pytest.raises(ConflictError, match=hint):
            adapter.set_env(service, {"FREECLOUD_MEMBERS": "a-new-list"})

    def test_an_upload_is_repeated_and_its_failures_have_a_cause(self, double, adapter):
        double.fail("/up$", 408)
        double.fail("/up$", DROP, after=True)
        double.fail_builds = True
        assert adapter.logs(adapter.create(UPLOADED), 0, build=True)[-1].text == BUILD_ERROR
        for status, body, text in ((413, b"<html>", "413"), (200, {}, "names no deployment")):
            double.fail("/up$", status, body=body)
            with pytest.raises(FreecloudError, match=f"upload the source.*{text}"):
                adapter.create(UPLOADED)
        adapter.delete(NAME)
        assert double.resources() == []

    def test_the_source_can_change_and_a_push_deploys_nothing(self, double, adapter):
        service = double.services[adapter.create(FROM_REPO).id]
        assert (service.source, service.branch, service.deploys_on_push) == ({"repo": "someone/freecloud"}, "trunk", 0)
        adapter.create(replace(FROM_REPO, ref="stable"))
        assert (service.branch, service.deploys_on_push) == ("stable", False)
        adapter.create(SPEC)
        assert service.source == {"image": SPEC.image}

    @pytest.mark.parametrize(("ref", "hint"), [("", "is public"), ("main", "--image")])
    def test_a_repository_that_railway_cannot_read_is_explained(self, adapter, ref, hint):
        with pytest.raises(FreecloudError) as caught:
            adapter.create(replace(FROM_REPO, repo="https://github.com/someone/private", ref=ref))
        assert hint in caught.value.hint

    def test_a_failed_build_has_a_reason_and_a_log(self, double, adapter):
        double.fail_builds = True
        service = adapter.create(FROM_REPO)
        assert "Failed to build" in adapter.deployment(service).detail
        assert adapter.logs(service, 0, build=True)[-1].text == BUILD_ERROR

    def test_a_refused_deployment_has_a_reason(self, double, adapter):
        service = adapter.create(SPEC)
        double.services[service.id].settings["sleepApplication"] = False
        adapter.set_env(service, {})
        assert "must be serverless" in adapter.deployment(service).detail

    @pytest.mark.parametrize("spec", [SPEC, UPLOADED], ids=["image", "upload"])
    def test_peak_hours_are_explained(self, double, adapter, spec):
        double.is_peak_time = True
        with pytest.raises(FreecloudError, match=r"peak hours.*another --region"):
            adapter.create(spec)

    def test_nodes_share_a_project_that_goes_with_the_last(self, double, adapter):
        adapter.create(SPEC)
        adapter.create(replace(SPEC, name=f"{NAME}2"))
        adapter.delete(NAME)
        assert double.resources() == [f"{NAME}2", PROJECT, f"the domain of {NAME}2"]
        adapter.delete(f"{NAME}2")
        assert double.resources() == []

    @pytest.mark.parametrize("kind", ["volumes", "buckets", "environments", "shared_variables", "services"])
    def test_a_project_that_holds_anything_else_stays(self, double, adapter, kind):
        project = double.services[adapter.create(SPEC).id].project
        if kind == "services":
            double.services["db"] = RailwayService("db", project, "db")
        else:
            getattr(project, kind).append("the user's")
        adapter.delete(NAME)
        assert PROJECT in double.resources() and NAME not in double.resources()

    def test_a_project_that_the_user_made_is_used_and_stays(self, double, adapter):
        double.projects["own"] = RailwayProject(PROJECT, double.workspaces[0]["id"], id="own")
        adapter.create(SPEC)
        adapter.delete(NAME)
        assert double.resources() == [PROJECT]

    def test_a_member_who_may_not_delete_projects_can_remove_a_node(self, double, adapter):
        adapter.create(SPEC)
        double.denied.add("projectDelete")
        adapter.delete(NAME)
        assert double.resources() == [PROJECT]

    def test_a_missing_permission_is_told_from_a_dead_token(self, double, files):
        double.denied.add("projectCreate")
        assert self.failure(double, files).stable_code == "provider.forbidden"

    @pytest.mark.parametrize("kind", ["workspace", "oauth"])
    def test_other_tokens_run_nodes_and_cannot_create_tokens(self, double, kind):
        double.workspaces.append({"id": "second", "name": "Team", "plan": "PRO"})
        double.accepts = lambda token: token == "an-access-token"
        adapter = with_token(double.add_token("ci", "second")) if kind == "workspace" else None
        adapter = adapter or with_token("an-access-token", "second")
        assert adapter.whoami().name == {"workspace": "a token of Team", "oauth": "owner@example.com"}[kind]
        assert adapter.whoami().is_limited == (kind == "workspace")
        assert double.services[adapter.create(SPEC).id].project.workspace == "second"
        assert adapter.current_token_id() == ""
        with pytest.raises(RefusedError, match="only an account token") as caught:
            adapter.create_token("next")
        assert caught.value.stable_code == "provider.forbidden"

    def test_a_project_token_is_refused_by_name(self, double):
        double.project_tokens.add("a-project-token")
        with pytest.raises(RefusedError, match=r"project token.*account or workspace token"):
            with_token("a-project-token").whoami()

    def test_each_token_can_create_and_revoke_the_next(self, double, adapter):
        double.page_size = 1
        for _ in range(2):
            old, new = adapter.current_token_id(), adapter.create_token("freecloud")
            adapter = with_token(new.secret)
            assert adapter.current_token_id() == new.id
            adapter.revoke_token(old)
            adapter.revoke_token(old)
            assert [token.id for token in adapter.list_tokens()] == [new.id]
        assert double.tokens == {new.secret} and adapter.create(SPEC).url

    def test_a_token_that_looks_like_another_is_not_identified(self, double, adapter):
        double.tokens.add(twin := f"another-{double.token[-4:]}")
        double.issued[twin] = {"id": "twin", "name": "twin"}
        assert adapter.current_token_id() == ""
