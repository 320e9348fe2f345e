"""The Vercel and Netlify adapters, against doubles that validate each request and serve the published files."""

import math
from urllib.parse import quote

import pytest

from mesh.errors import ConflictError, FreecloudError, MissingError, OutcomeUnknown, UnavailableError, UsageError
from scheduler.providers import api, uploads, vercel, vercel_routes
from scheduler.providers.catalog import open_adapter
from scheduler.providers.visibility import visitor_problem
from tests.providers.double import DROP, NOWHERE, Response
from tests.providers.netlify import NetlifyDouble
from tests.providers.site_server import fetch
from tests.providers.suite import NAME, StaticHostSuite
from tests.providers.vercel import VercelDouble

PAGES = {"index.html": "home", "about.html": "about", "docs/index.html": "docs", "404.html": "lost", "a.js": "code"}


class SiteCases(StaticHostSuite):
    UPLOAD: str
    SETTING: str  # that makes a site public

    @pytest.fixture
    def write(self, tmp_path):
        def write(texts):
            files = {name: tmp_path / "site" / name for name in texts}
            for name, path in files.items():
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(texts[name])
            return files

        return write

    @pytest.fixture
    def publish(self, double, adapter, write):
        def publish(texts, **options):
            url = adapter.publish(NAME, write(texts), lambda line: None, **options).url
            return lambda path: fetch(double.cloud, url + quote(path))

        return publish

    def test_pages_and_the_404_page_are_served(self, publish):
        get = publish(PAGES)
        assert [get(path) for path in ("/", "/about", "/docs/")] == [(200, "home"), (200, "about"), (200, "docs")]
        assert get("/shop/cart") == (404, "lost")

    def test_a_single_page_app_answers_unknown_pages_with_its_index(self, publish):
        get = publish(PAGES, spa=True)
        assert [get(path)[1] for path in ("/shop/cart", "/about", "/a.js")] == ["home", "about", "code"]

    def test_unusual_empty_and_duplicate_files_are_served(self, double, publish):
        texts = {"a b/ü+%20é.txt": "same", "copy.txt": "same", "empty": "", "api/x.js": "x", "package.json": "{}"}
        get = publish(texts)
        assert {name: get(f"/{name}") for name in texts} == {name: (200, text) for name, text in texts.items()}
        assert double.uploaded.count(b"same") == 1

    def test_only_changed_files_are_uploaded(self, double, publish):
        publish(PAGES)
        double.uploaded.clear()
        get = publish({"index.html": "new", "404.html": "lost", "docs/index.html": "docs"})
        assert (get("/"), get("/a.js")[0], double.uploaded) == ((200, "new"), 404, [b"new"])
        assert publish(PAGES)("/") == (200, "home")

    def test_a_site_with_many_files_is_complete(self, publish):
        assert publish({f"{number}.txt": str(number) for number in range(101)})("/100.txt") == (200, "100")

    def test_an_upload_whose_confirmation_was_lost_is_no_error(self, double, publish):
        double.fail(self.UPLOAD, DROP, after=True)
        assert publish(PAGES)("/") == (200, "home")

    def test_an_upload_is_repeated_for_minutes(self, double, publish, pauses):
        double.fail(self.UPLOAD, 408, times=2)
        assert publish(PAGES)("/") == (200, "home")
        pauses.clear()
        double.fail(self.UPLOAD, 408, times=math.inf)
        with pytest.raises(UnavailableError, match=r"cannot upload index\.html.*408"):
            publish(PAGES | {"index.html": "new"})
        assert sum(pauses) >= 120 and max(pauses) <= api.RETRY_AFTER_S_MAX

    def test_a_site_behind_a_login_is_reported_with_its_setting(self, double, adapter, files, monkeypatch):
        monkeypatch.setattr(api, "system_context", api.system_context.__wrapped__)  # each test has its own authority
        site = self.make(adapter, files)
        server = (double.sites if double.provider == "netlify" else double.projects)[site.id].server
        assert visitor_problem(double.provider, site.url) == ""
        for server.login, is_private in (
            (Response(401, b"Sign in"), True),
            (Response(302, b"", {"Location": "https://app.netlify.com/login"}), True),
            (Response(302, b"", {"Location": "/en/"}), False),
            (Response(404, b"no index.html"), False),
        ):
            problem = visitor_problem(double.provider, site.url)
            assert self.SETTING in problem if is_private else problem == ""
        assert "cannot check" in visitor_problem(double.provider, NOWHERE)

    def test_a_file_that_changes_during_the_upload_leaves_the_live_site(self, adapter, publish, write):
        get, files = publish(PAGES), write({"index.html": "second"})
        with pytest.raises(ConflictError, match=r"index\.html changed during the upload"):
            adapter.publish(NAME, files, lambda line: files["index.html"].write_text("third"))
        assert get("/") == (200, "home")

    def test_limits_are_checked_before_any_request(self, double, adapter, files):
        with pytest.raises(UsageError, match="the limit is"):
            self.make(adapter, {str(number): files["index.html"] for number in range(54_001)})
        with pytest.raises(UsageError, match="is not UTF-8"):
            self.make(adapter, {"caf\udce9": files["index.html"]})
        with files["style.css"].open("wb") as file:
            file.truncate(uploads.FILE_BYTES_MAX + 1)
        with pytest.raises(UsageError, match=r"style\.css.*100 MB"):
            self.make(adapter, files)
        assert double.requests == []

    def test_the_wait_for_a_deployment_ends(self, adapter, files, monkeypatch):
        monkeypatch.setattr(uploads, "WAIT_S_MAX", 0)
        with pytest.raises(OutcomeUnknown, match="is not live"):
            self.make(adapter, files)

    def test_a_name_in_use_is_refused(self, adapter):
        adapter.create_site(NAME)
        with pytest.raises(ConflictError) as caught:
            adapter.create_site(NAME)
        assert caught.value.stable_code == "site.name-taken"

    def test_the_chosen_team_is_used(self, double, adapter, files):
        double.teams.append({"id": "team_second", "slug": "second", "name": "Second"})
        double.page_size = 1
        site = self.make(open_adapter(double.provider, lambda: double.token, "team_second"), files)
        assert adapter.find_site(NAME) is None
        assert (adapter.select_workspace("team_second"), adapter.find_site(NAME).id) == ("team_second", site.id)
        with pytest.raises(MissingError, match="choose one of first, second"):
            self.make(open_adapter(double.provider, lambda: double.token, "third"), files)


class TestVercel(SiteCases):
    kind = VercelDouble
    UPLOAD = "POST /v2/files"
    SETTING = "Deployment Protection"

    def test_a_blocked_deployment_fails_at_once(self, double, files, pauses):
        double.fail_builds, double.failed_state = True, "BLOCKED"
        assert "Vercel blocked it" in self.failure(double, files).why
        assert len(pauses) == 1

    def test_more_uploads_than_the_hobby_plan_allows_are_announced_first(self, double, adapter, write, monkeypatch):
        def warnings(texts):
            lines = []
            adapter.publish(NAME, write(texts), lambda line: lines.append((line, len(double.uploaded))))
            return [uploaded for line, uploaded in lines if "Hobby" in line]

        monkeypatch.setattr(vercel, "HOBBY_UPLOADS_MAX", 3)
        assert warnings(PAGES) == [0]
        assert warnings(PAGES | {"index.html": "new"}) == []

    def test_folders_and_missing_assets_are_answered_as_by_a_node(self, publish):
        get = publish(PAGES | {"c++ (é)/index.html": "c", "what?#.txt": "odd"}, spa=True)
        assert [get("/docs"), get("/gone.js"), get("/what?#.txt")] == [(308, "/docs/"), (404, "lost"), (200, "odd")]
        assert get("/c++ (é)/") == (200, "c")

    def test_routes_have_a_bounded_length(self):
        config = vercel_routes.output_config([f"posts/number-{number}/index.html" for number in range(5000)], spa=False)
        assert max(len(part) for part in config.split(b'"src"')) < 4096

    def test_the_url_is_the_oldest_domain_that_serves_the_site(self, double, adapter, files):
        site, double.page_size = self.make(adapter, files), 1
        domains = double.projects[site.id].domains
        domains.append({"name": "unverified.invalid", "verified": False, "createdAt": 0})
        domains.append({"name": "newer.invalid", "verified": True, "createdAt": 2})
        assert self.make(adapter, files) == site
        domains[0]["name"] = "host/<script>"
        assert self.failure(double, files).stable_code == "provider.bad-answer"

    def test_an_account_without_teams_owns_its_projects(self, double, adapter, files):
        double.teams, double.default_team = [], None
        assert double.projects[self.make(adapter, files).id].team == "user1"

    def test_a_token_that_may_not_list_teams_uses_the_default_team(self, double, adapter, files):
        double.fail("GET /v2/teams", 403, times=math.inf)
        assert double.projects[self.make(adapter, files).id].team == "team_first"

    def test_a_token_of_one_team_stays_in_it(self, double, adapter):
        double.teams.append({"id": "team_second", "slug": "second", "name": "Second"})
        double.limit_token("team_second")
        assert adapter.select_workspace("team_first") == "team_second"
        assert double.token_records[adapter.create_token("next").secret]["scopes"][0]["teamId"] == "team_second"

    def test_a_token_is_replaced_and_revoked(self, double, adapter):
        old, new, double.page_size = adapter.current_token_id(), adapter.create_token("next"), 1
        successor = open_adapter("vercel", lambda: new.secret)
        assert {token.id for token in successor.list_tokens()} == {old, new.id}
        for _ in range(2):
            successor.revoke_token(old)
        assert (double.tokens, successor.current_token_id()) == ({new.secret}, new.id)


class TestNetlify(SiteCases):
    kind = NetlifyDouble
    UPLOAD = "PUT /api/v1/deploys"
    SETTING = "Project visibility"

    def test_a_stray_401_does_not_end_the_uploads(self, double, publish):
        double.fail(self.UPLOAD, 401)
        assert publish(PAGES)("/") == (200, "home")

    @pytest.mark.parametrize("name", ["a#b.txt", "a?b.txt", "INDEX.html"])
    def test_names_that_netlify_cannot_serve_are_refused(self, double, adapter, files, name):
        with pytest.raises(UsageError, match="rename"):
            self.make(adapter, files | {name: files["style.css"]})
        assert double.requests == []

    def test_the_sites_own_redirects_come_first(self, publish):
        get = publish(PAGES | {"_redirects": "\ufeff/old /about 301"}, spa=True)
        assert [get("/old"), get("/new")] == [(301, "/about"), (200, "home")]

    def test_an_unchanged_site_costs_no_credits(self, double, publish):
        double.credits = 15
        publish(PAGES)
        publish(PAGES)
        with pytest.raises(FreecloudError, match="credit usage exceeded"):
            publish(PAGES, spa=True)

    def test_a_locked_site_is_not_reported_as_updated(self, double, adapter, files, publish):
        site = self.make(adapter, files)
        double.sites[site.id].published["locked"] = True
        with pytest.raises(ConflictError, match="locked"):
            publish(PAGES)

    def test_a_url_that_is_not_http_is_refused(self, double, adapter, files):
        site = self.make(adapter, files)
        double.sites[site.id].url = "javascript:alert(1)"
        assert self.failure(double, files).stable_code == "provider.bad-answer"
