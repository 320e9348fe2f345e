"""The dashboard's app screens, charts and log viewer, against an app that the CLI deploys."""

import re
import socket
import tarfile
from pathlib import Path
from urllib.parse import urlencode

import httpx
import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.e2e.cluster import WAIT_S, wait_until

SERVER = """\
import os, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

def count(first, last):
    for number in range(first, last + 1):
        print(f"line {number} " + "wide " * (60 if number % 7 == 0 else 0))
        if number % 200 == 0:
            time.sleep(0.1)

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        query = dict(parse_qsl(urlsplit(self.path).query))
        if "out" in query:
            print(query["out"])
        if "err" in query:
            print(query["err"], file=sys.stderr)
        if "last" in query:
            threading.Thread(target=count, args=(int(query["first"]), int(query["last"]))).start()
        self.send_response(int(query.get("status", 200)))
        self.end_headers()
        self.wfile.write(os.environ["FREECLOUD_RELEASE"].encode())

    do_GET = do_POST

    def log_message(self, *arguments):
        pass

ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

MANIFEST = """\
name: {name}
source: ./src
command: python3 -u app.py
replicas: 1
resources: {{cpu: 0.1, memory: 128Mi, disk: 64Mi}}
health: {{path: /, interval: 1s, healthy_after: 1}}
"""

JOBS = """\
release_command: echo migrated
cron:
  - {name: report, schedule: "0 3 * * *", command: echo reported}
"""

MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"


def deploy(node, folder: Path, name: str, more: str = "", source: str = SERVER) -> None:
    """Deploy with the CLI. Only the default source becomes healthy."""
    (folder / "src").mkdir(exist_ok=True)
    (folder / "src" / "app.py").write_text(source)
    manifest = MANIFEST.replace("replicas: 1\n", "") if "autoscale:" in more else MANIFEST
    (folder / "app.yaml").write_text(manifest.format(name=name) + more)
    done = node.run("deploy", str(folder / "app.yaml"))
    assert (done.status == 0) == (source == SERVER), done.out + done.err


@pytest.fixture(scope="module")
def shop(mesh, tmp_path_factory):
    """Deploy the app `shop`, and return the node that the page is signed in at."""
    node = mesh.nodes[0]
    deploy(node, tmp_path_factory.mktemp("shop"), "shop")
    yield node
    node.client.delete("/v1/apps/shop")


def request(node, app: str, **query) -> int:
    """Send a POST, which reaches exactly one replica. The ingress may also send a slow GET to a second one."""
    url = f"http://{node.addresses['ingress']}/?{urlencode(query)}"
    return httpx.post(url, headers={"Host": f"{app}.localhost"}, timeout=WAIT_S, trust_env=False).status_code


def button(page, name: str):
    return page.get_by_role("button", name=name, exact=True)


def submit(page, name: str) -> None:
    button(page.get_by_role("dialog"), name).click()
    expect(page.get_by_role("dialog")).to_have_count(0)


def open_tab(page, name: str) -> None:
    page.get_by_role("navigation", name="Sections of").get_by_role("link", name=name).click()


def test_a_request_appears_in_the_chart_and_the_app_scales(page, mesh, shop):
    visit(page, "/apps")
    row = page.get_by_role("row").filter(has=page.get_by_role("link", name="shop", exact=True))
    expect(row).to_contain_text("Running")
    row.get_by_role("link", name="shop", exact=True).click()
    expect(page.locator("[data-chart=Memory] [data-series=Memory]")).to_contain_text("MiB")

    button(page, "48h").click()
    assert request(mesh.nodes[1], "shop", status=404) == 404
    expect(page.locator("[data-chart=Requests]").get_by_role("img")).to_have_accessible_name(
        re.compile(r"in the last 48 hours\..* 4xx peaked at (?!0/s).* Release 1 at ")
    )

    button(page, "Scale").click()
    page.get_by_role("textbox", name="Replicas").fill("two")
    expect(page.get_by_text("Enter a whole number")).to_be_visible()
    page.get_by_role("textbox", name="Replicas").fill("2")
    expect(page.get_by_role("dialog")).to_contain_text("freecloud apps scale shop --replicas 2")
    submit(page, "Scale")
    expect(page.get_by_text("2 of 2 replicas healthy")).to_be_visible()
    assert shop.client.get("/v1/apps/shop")["replicas"] == 2
    check_screen(page, "app-metrics")


@pytest.mark.nightly
def test_an_autoscaled_app_shows_why_it_is_idle_and_cannot_be_scaled_by_hand(page, mesh, tmp_path):
    node = mesh.nodes[0]
    deploy(node, tmp_path, "quiet", "autoscale: {min: 0, max: 3, requests: 5, cooldown: 2s}\n")
    visit(page, "/apps/quiet")
    expect(page.get_by_role("list", name="Signals")).to_contain_text("Target 5")
    expect(button(page, "Scale")).to_be_disabled()
    button(page, "Scale").focus()
    expect(page.get_by_role("tooltip")).to_contain_text("This app scales by itself")
    expect(page.locator("[data-app-state]")).to_have_text("Idle")
    expect(page.get_by_role("table", name="Scaling changes")).to_contain_text("1 to 0no requests for 2s")

    wait_until("a request wakes it", lambda: request(node, "quiet") == 200)
    expect(page.locator("[data-chart=Requests]").get_by_role("img")).to_have_accessible_name(
        re.compile(r"Down to 0 at [^.]*: no requests for 2s\.")
    )
    expect(page.get_by_role("table", name="Scaling changes")).to_contain_text("0 to 1")
    node.client.delete("/v1/apps/quiet")


@pytest.mark.nightly
def test_a_service_shows_its_connections_and_its_volume_is_saved_and_restored(page, mesh, tmp_path):
    node = mesh.nodes[0]
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    network = f"kind: service\nport: 6379\npublish: {port}\nuses: [mail]\n"
    deploy(node, tmp_path, "store", network + "volumes: {data: {path: data, size: 10Mi}}\n")

    def shell(command: str) -> str:
        done = node.run("apps", "exec", "store", "--", "sh", "-c", command)
        assert done.status == 0, done.err
        return done.out

    visit(page, "/apps")
    expect(page.get_by_role("row").filter(has_text="store")).to_contain_text("None (private service)")
    visit(page, "/apps/store/network")
    expect(page.get_by_text("Private service at")).to_contain_text("store:6379")
    expect(page.get_by_role("table", name="Uses")).to_contain_text("mail does not exist")
    expect(page.get_by_role("table", name="Published ports")).to_contain_text(f":{port}Open")
    expect(page.locator("main a[target=_blank]")).to_have_count(0)
    check_screen(page, "app-network")

    shell("echo first > data/note; mkdir 'data/<b>'; echo inner > 'data/<b>/deep'; : > 'data/<b>/empty'")
    open_tab(page, "Volumes")
    expect(page.get_by_role("list", name="Volumes")).to_contain_text(re.compile("In use.* of 10 MiB"))
    button(page, "Take snapshot").click()
    button(page.get_by_role("dialog"), "Take snapshot").click()
    saved = page.get_by_role("dialog").get_by_text("saved the volumes of store in snapshot")
    number = saved.inner_text().split()[-1]
    submit(page, "Done")
    expect(page.get_by_role("list", name="Volumes")).to_contain_text(f"in snapshot {number}")
    check_screen(page, "app-volumes")

    shell("echo second > data/note")
    button(page, f"Files of snapshot {number}").click()
    button(page, "<b>").click()
    for name, content in (("deep", "inner\n"), ("empty", "")):
        with page.expect_download() as download:
            button(page, f"Download {name}").click()
        assert (download.value.suggested_filename, download.value.path().read_text()) == (name, content)
    page.get_by_role("navigation", name="Folder").get_by_role("button", name="data").click()
    with page.expect_download() as download:
        button(page, "Download <b>").click()
    with tarfile.open(download.value.path()) as archive:
        assert archive.getnames() == ["deep", "empty"]
    check_screen(page, "app-snapshot-files")
    submit(page, "Done")
    button(page, f"Restore snapshot {number}").click()
    check_screen(page, "app-restore")
    button(page.get_by_role("dialog"), "Restore").click()
    expect(page.get_by_role("dialog")).to_contain_text("has the former content")
    submit(page, "Done")
    expect(page.get_by_role("table", name="Snapshots")).to_contain_text("Before a restore")
    assert shell("cat data/note") == "first\n"
    node.client.delete("/v1/apps/store")


def test_logs_are_followed_filtered_and_downloaded(page, shop):
    visit(page, "/logs?app=shop")
    lines = page.get_by_role("log").locator("[data-log-text]")
    expect(lines.first).to_be_visible()
    request(shop, "shop", out=MARKUP, err="\x1b[31mdisk\x1b[0m is full")
    expect(lines.filter(has_text=MARKUP)).to_have_count(1)
    expect(lines.filter(has_text="is full")).to_have_text("disk is full")
    expect(page.get_by_role("log").locator("img, b")).to_have_count(0)
    check_screen(page, "logs")

    page.get_by_label("Stream").select_option("stderr")
    expect(lines).to_have_text(["disk is full"])
    page.get_by_label("Filter by text").fill("<IMG src")
    expect(page.get_by_text("No lines match")).to_be_visible()
    page.get_by_label("Stream").select_option("")
    expect(lines).to_have_text([MARKUP])
    with page.expect_download() as download:
        button(page, "Download these lines").click()
    assert re.fullmatch(r"shop-\w+\.log", download.value.suggested_filename)
    assert re.fullmatch(rf"\S+Z shop-\d+ {re.escape(MARKUP)}\n", download.value.path().read_text())


@pytest.mark.nightly
def test_a_paused_log_stays_still_while_its_lines_are_evicted(page, mesh, tmp_path):
    node = mesh.nodes[0]
    deploy(node, tmp_path, "chatty")
    visit(page, "/apps/chatty/logs")
    log = page.get_by_role("log")
    expect(log).to_be_visible()
    request(node, "chatty", first=1, last=21_000)
    expect(log.get_by_text("line 21000")).to_be_in_viewport()
    expect(page.locator("[data-log-lines]")).to_contain_text("older lines discarded")
    assert log.locator("[data-log-text]").count() < 100

    log.focus()
    page.keyboard.press("PageUp")
    expect(button(page, "Follow")).to_be_visible()
    page.keyboard.press("Home")
    first = log.locator("[data-index='0']")
    expect(first).to_be_in_viewport()
    before = first.inner_text(), first.bounding_box()
    request(node, "chatty", first=21_001, last=23_000)
    expect(button(page, "2,000 new lines")).to_be_visible()
    assert (first.inner_text(), first.bounding_box()) == before
    check_screen(page, "app-logs-paused")

    button(page, "2,000 new lines").click()
    expect(log.get_by_text("line 23000")).to_be_in_viewport()
    button(page, "Wrap long lines").click()
    check_screen(page, "app-logs-unwrapped")
    expect(log.get_by_text("line 23000")).to_be_in_viewport()
    log.hover()
    page.mouse.wheel(0, -300)
    expect(button(page, "Follow")).to_be_visible()
    expect(log.get_by_text("line 23000")).not_to_be_in_viewport()
    page.mouse.wheel(0, 3000)
    expect(button(page, "Pause")).to_be_visible()

    request(node, "chatty", first=23_001, last=60_000)
    expect(log.get_by_text("line 23000")).to_have_count(0)
    log.evaluate("log => { log.scrollTop -= 200 }")  # as a drag of the scroll bar does
    expect(page.get_by_role("button", name="new lines")).to_be_visible()
    node.client.delete("/v1/apps/chatty")


@pytest.mark.nightly
def test_an_app_is_restarted_rolled_back_and_removed(page, mesh, tmp_path):
    node = mesh.nodes[0]
    deploy(node, tmp_path, "blog")
    deploy(node, tmp_path, "blog", JOBS)
    visit(page, "/apps/blog/releases")
    expect(page.get_by_role("table", name="Cron jobs")).to_contain_text("0 3 * * *")
    expect(page.get_by_role("table", name="Runs")).to_contain_text("Succeeded")
    check_screen(page, "app-releases")
    page.get_by_role("link", name="Logs of blog.release").click()
    expect(page.get_by_role("log")).to_contain_text("migrated")

    open_tab(page, "Releases")
    button(page, "Roll back to release 1").click()
    check_screen(page, "app-rollback")
    submit(page, "Roll back")
    wait_until("release 1 serves", lambda: node.get("blog")[2] == b"1")
    expect(page.locator("[data-app-state]")).to_have_text("Running")
    open_tab(page, "Metrics")
    expect(page.locator("[data-chart=Memory]").get_by_role("img")).to_have_accessible_name(re.compile("Back to 1 at"))

    old = {replica["id"] for replica in node.client.get("/v1/apps/blog")["placed"]}
    button(page, "Restart").click()
    button(page.get_by_role("dialog"), "Restart").click()
    expect(page.get_by_role("dialog")).to_contain_text("blog: restarted 1 replica")
    check_screen(page, "app-restart")
    submit(page, "Done")
    assert old.isdisjoint(replica["id"] for replica in node.client.get("/v1/apps/blog")["placed"])

    open_tab(page, "Settings")
    check_screen(page, "app-settings")
    button(page, "Remove app").click()
    page.get_by_label("Type blog to confirm").fill("blo")
    expect(button(page.get_by_role("dialog"), "Remove app")).to_be_disabled()
    check_screen(page, "app-remove")
    page.get_by_label("Type blog to confirm").fill("blog")
    submit(page, "Remove app")
    expect(page.get_by_role("heading", name="Apps", exact=True)).to_be_visible()
    visit(page, "/apps/blog")
    expect(page.get_by_text("There is no app named blog")).to_be_visible()
    check_screen(page, "app-missing")


@pytest.mark.nightly
def test_a_domain_is_added_and_removed(page, shop):
    visit(page, "/apps/shop/domains")
    button(page, "Add domain").click()
    page.get_by_role("textbox", name="Domain").fill("not a name")
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("invalid domain")
    check_screen(page, "app-domain-add")
    page.get_by_role("textbox", name="Domain").fill(" Shop.Example.com ")
    submit(page, "Add domain")
    expect(page.get_by_role("list", name="Domains")).to_contain_text("shop.example.com")
    for name, is_redirect in (("www.example.com", True), ("*.example.com/api", False)):
        button(page, "Add domain").click()
        page.get_by_role("textbox", name="Domain").fill(name)
        page.get_by_label("Redirect to shop.example.com").set_checked(is_redirect)
        submit(page, "Add domain")
    expect(page.get_by_role("list", name="Domains")).to_contain_text("Redirects to shop.example.com")
    check_screen(page, "app-domains")
    for name in ("www.example.com", "*.example.com/api"):
        button(page, f"Remove {name}").click()
        submit(page, "Remove domain")

    button(page, "Remove shop.example.com").click()
    check_screen(page, "app-domain-remove")
    submit(page, "Remove domain")
    expect(page.get_by_text("No domains yet")).to_be_visible()
    assert shop.client.get("/v1/domains?app=shop")["domains"] == []


@pytest.mark.nightly
def test_replicas_are_listed_with_their_placement_and_failed_requests(page, shop):
    visit(page, "/apps")
    expect(page.get_by_role("table", name="Apps")).to_contain_text("shop.localhost")
    check_screen(page, "apps")
    visit(page, "/apps/shop/replicas")
    assert request(shop, "shop", status=500) == 500
    expect(page.get_by_role("table", name="Replicas")).to_contain_text("Healthy")
    expect(page.get_by_role("table", name="Failed requests")).to_contain_text("The app returned an error")
    why = shop.client.get("/v1/apps/shop/why")
    expect(page.get_by_text(why["lines"][-1])).to_be_visible()
    expect(page.get_by_role("table", name="Scores")).to_contain_text(why["scores"][0]["id"])
    check_screen(page, "app-replicas")
    button(page, "Scale").click()
    page.get_by_role("textbox", name="Replicas").fill("0")
    check_screen(page, "app-scale")


@pytest.mark.nightly
def test_a_read_only_sign_in_sees_the_app_with_disabled_controls(browser, shop):
    with new_page(browser) as page:
        sign_in(page, shop, "--scope", "read")
        visit(page, "/apps/shop/domains")
        for name in ("Scale", "Restart", "Deploy", "Add domain"):
            expect(button(page, name)).to_be_disabled()
        open_tab(page, "Settings")
        expect(button(page, "Remove app")).to_be_disabled()
        button(page, "Scale").focus()
        page.keyboard.press("Enter")
        expect(page.get_by_text("This sign-in lacks the deploy scope.").first).to_be_visible()
        expect(page.get_by_role("dialog")).to_have_count(0)
        open_tab(page, "Logs")
        expect(page.get_by_role("log")).to_contain_text("started")


@pytest.mark.nightly
def test_charts_and_logs_continue_after_a_failover(blank_page, own_mesh, tmp_path):
    page = blank_page
    nodes = own_mesh.start(3)
    deploy(nodes[0], tmp_path, "shop")
    [replica] = nodes[0].client.get("/v1/apps/shop")["placed"]
    home = next(node for node in nodes if node.name == replica["node"])
    doomed = next(node for node in nodes if node is not home)
    sign_in(page, doomed)
    charts = page.context.new_page()
    sign_in(charts, doomed)
    visit(charts, "/apps/shop")
    visit(page, "/apps/shop/logs")
    page.get_by_label("Filter by text").fill("order")
    lines = page.get_by_role("log").locator("[data-log-text]")
    for _ in range(2):
        request(home, "shop", out="order placed")
    expect(lines).to_have_count(2)

    doomed.kill_daemon()
    request(home, "shop", out="order shipped")
    expect(lines).to_have_text(["order placed", "order placed", "order shipped"])
    requests = charts.locator("[data-chart=Requests]")
    expect(requests).to_contain_text(f"No response from {doomed.name}")
    request(home, "shop", status=500)
    expect(requests.get_by_role("img")).to_have_accessible_name(re.compile(r"5xx peaked at (?!0/s)"))
    requests.locator(".u-over").hover()
    expect(requests.get_by_role("tooltip")).to_contain_text("5xx")
    check_screen(charts, "app-metrics-failover")


@pytest.mark.nightly
def test_a_failed_release_and_a_failed_certificate_are_explained(blank_page, own_mesh, tmp_path):
    page = blank_page
    with socket.socket() as authority:
        authority.bind(("127.0.0.1", 0))  # it does not listen, so every order fails
        directory = f"https://127.0.0.1:{authority.getsockname()[1]}/dir"
        node = own_mesh.add("--https", "127.0.0.1:0", "--acme-directory", directory)
        sign_in(page, node)
        visit(page, "/apps")
        expect(page.get_by_text("No apps yet")).to_be_visible()
        check_screen(page, "apps-empty")

        deploy(node, tmp_path, "shop")
        deploy(node, tmp_path, "shop", source="raise SystemExit('no such table')")
        expect(page.get_by_role("table", name="Apps")).to_contain_text("release 2 failed")
        check_screen(page, "apps-failed")
        visit(page, "/apps/shop")
        expect(page.get_by_text("Release 1 is current again: release 2 failed")).to_be_visible()
        expect(page.get_by_text("No requests in the last 5 minutes")).to_have_count(2)
        page.get_by_label("CPU and memory by replica").check()
        expect(page.locator("[data-chart=Memory] [data-series=shop-1]")).to_contain_text("MiB")
        check_screen(page, "app-failed")
        page.get_by_role("link", name="See the logs").click()
        expect(page.get_by_role("log")).to_contain_text("no such table")

        node.client.post("/v1/domains", {"name": "shop.test", "app": "shop"})
        open_tab(page, "Domains")
        expect(page.get_by_text("Certificate failed")).to_be_visible()
        check_screen(page, "app-domain-failed")
        button(page, "Retry shop.test").click()
        check_screen(page, "app-domain-retry")
        with page.expect_response("**/v1/domains/shop.test/retry") as response:
            submit(page, "Retry now")
        assert response.value.ok
