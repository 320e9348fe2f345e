"""Access rules, domains with a path or a wildcard, and redirects, through every node."""

import http.client
import json
from base64 import b64encode
from contextlib import closing

import pytest

from bench.meshes import scratch
from tests.acceptance.test_domains import deploy, get, owners
from tests.e2e.cluster import cluster, freecloud, wait_until


def visit(node, host, path="/", password=None):
    """Return the status and the body of a request to a node's ingress."""
    address, _, port = node.addresses["ingress"].rpartition(":")
    headers = {} if password is None else {"Authorization": "Basic " + b64encode(f"me:{password}".encode()).decode()}
    with closing(http.client.HTTPConnection(address, int(port), timeout=30)) as connection:
        connection.request("GET", path, headers={"Host": host, **headers})
        response = connection.getresponse()
        return response.status, response.read()


def wait_status(mesh, status, *request, **options):
    for node in mesh.nodes:
        wait_until(f"{node.name} answers {status}", lambda node=node: visit(node, *request, **options)[0] == status)


def ok(node, *words, stdin=""):
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.err
    return done


def test_a_password_and_an_allow_list_guard_an_app_on_every_node(mesh, node):
    host, rules = "notes.localhost", "http: {allow: [inside], password: NOTES_PASSWORD}"
    assert "`http.password` names is not set" in deploy(node, "notes", rules).err
    ok(node, "secrets", "set", "NOTES_PASSWORD", stdin="first\n")
    assert "cannot publish port 18099" in deploy(node, "notes", rules + "\npublish: [18099]").err
    done = deploy(node, "notes", rules)
    assert done.status == 0 and "with the password in the secret NOTES_PASSWORD" in done.err + done.out, done.err
    wait_status(mesh, 200, host, password="first")
    wait_status(mesh, 401, "127.0.0.1", "/apps/notes/")
    assert "authorization" not in json.loads(visit(node, host, password="first")[1])
    assert "NOTES_PASSWORD" not in ok(node, "apps", "exec", "notes", "-n", "--", "env").out

    token = ok(node, "auth", "tokens", "create", "--app", "notes").out.strip()
    remote = {"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{node.addresses['http']}"}
    for change in (("unset", "notes", "http.password"), ("set", "notes", "http.allow=inside,0.0.0.0/0")):
        assert "would give notes visitors" in freecloud("apps", *change, extra=remote).err
    ok(node, "secrets", "set", "NOTES_PASSWORD", "--app", "notes", stdin="chosen")
    assert visit(node, host, password="chosen")[0] == 401

    ok(node, "secrets", "rm", "NOTES_PASSWORD")
    wait_status(mesh, 503, host, password="first")
    assert any("all visitors are refused" in each for each in node.client.get("/v1/status")["warnings"])
    ok(node, "secrets", "set", "NOTES_PASSWORD", stdin="second")
    wait_status(mesh, 200, host, password="second")

    ok(node, "apps", "set", "notes", "http.allow=203.0.113.0/24")
    wait_status(mesh, 403, host, password="second")
    assert "from 203.0.113.0/24 with the password" in ok(node, "apps", "show", "notes").out
    ok(node, "apps", "unset", "notes", "http.allow", "http.password")
    wait_status(mesh, 200, host, password="second")


@pytest.mark.nightly
def test_a_new_rule_closes_a_published_port_and_outlasts_a_rollback(mesh, node):
    assert deploy(node, "open", "publish: [18098]").status == 0
    assert node.client.get("/v1/apps/open")["published"]
    assert deploy(node, "open", "http: {allow: 203.0.113.7}", "exit 1").status != 0
    wait_until("it is rolled back", lambda: node.client.get("/v1/apps/open")["release"] == 1)
    wait_status(mesh, 403, "open.localhost")
    shown = node.client.get("/v1/apps/open")
    assert not shown.get("published") and "the rollback keeps its" in shown["reason"]


@pytest.mark.nightly
def test_a_rule_that_outlasts_a_rollback_stays_until_the_owner_removes_it(mesh, node):
    def allowed():
        shown = node.client.get("/v1/apps/kept")
        return {each["key"]: each["value"] for each in shown["settings"]}.get("http.allow")

    assert deploy(node, "kept").status == 0
    ok(node, "apps", "set", "kept", "http.allow=203.0.113.7")
    said = node.run("apps", "rollback", "kept", "--to", "1").err
    assert "http.allow stays in force" in said and "(not set)" not in said
    ok(node, "apps", "set", "kept", "env.OTHER=1")
    assert (allowed(), visit(node, "kept.localhost")[0]) == ("203.0.113.7", 403)
    ok(node, "apps", "rollback", "kept", "--to", "1")
    assert deploy(node, "kept").status == 0
    assert (allowed(), visit(node, "kept.localhost")[0]) == ("203.0.113.7", 403)
    ok(node, "apps", "rollback", "kept", "--to", "1")
    ok(node, "apps", "unset", "kept", "http.allow")
    wait_status(mesh, 200, "kept.localhost")


def test_paths_wildcards_and_redirects_work_on_every_node_and_are_restored(mesh, node, tmp_path):
    def check(each):
        def seen(host, path):
            status, body = visit(each, host, path)
            return status == 200 and (json.loads(body)["path"], json.loads(body).get("x-forwarded-prefix"))

        wait_until("the path is stripped", lambda: seen("site.example", "/api/users") == ("/users", "/api"))
        wait_until("the path is kept", lambda: seen("site.example", "/v2/users") == ("/v2/users", None))
        wait_until("the wildcard is served", lambda: seen("a.site.example", "/api/x") == ("/api/x", None))
        target = f"http://site.example:{each.addresses['ingress'].rpartition(':')[2]}/a?b"
        wait_until("www redirects", lambda: get(each, "www.site.example", "/a?b")[:2] == (308, target))
        wait_until("the rule applies", lambda: visit(each, "site.example", "/admin/")[0] == 403)
        assert visit(each, "site.example", "/%61dmin/")[0] == 400

    assert deploy(node, "site", "domains: [site.example, '*.site.example']").status == 0
    assert deploy(node, "admin", "domains: [site.example/admin]\nhttp: {allow: 203.0.113.7}").status == 0
    assert deploy(node, "two", "domains: [site.example/v2]\nhttp: {keep_path: true}").status == 0
    assert deploy(node, "api").status == 0
    assert ok(node, "domains", "add", "site.example/api/", "--app", "api").out.strip().endswith("/api/")
    ok(node, "domains", "add", "www.site.example", "--redirect", "site.example")
    for each in mesh.nodes:
        check(each)
    assert "(a redirect to site.example)" in ok(node, "domains", "list", "--app", "site").out
    assert "redirects to site.example" in deploy(node, "api", "domains: [www.site.example]").err
    assert "a loop" in node.run("domains", "add", "*.loop.example", "--redirect", "a.loop.example").err
    assert node.run("domains", "add", "b.example").status == 2

    (key := tmp_path / "passphrase").write_text("correct horse battery staple")
    key.chmod(0o600)
    ok(node, "backup", "create", str(tmp_path / "backup"), "--passphrase-file", str(key))
    with scratch() as folder, cluster(folder) as other:
        (restored,) = other.start(1)
        ok(restored, "backup", "restore", str(tmp_path / "backup"), "--passphrase-file", str(key))
        check(restored)

    for name in ("site.example/api", "www.site.example"):
        ok(node, "domains", "retry", name)
        ok(node, "domains", "remove", name)
        assert name not in owners(node)
    wait_status(mesh, 200, "www.site.example")
