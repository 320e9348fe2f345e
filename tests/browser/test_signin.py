"""Signing in and out in Chromium, and what uploaded files and deployed apps can do in a signed-in browser."""

import io
import socket
import threading
from contextlib import closing
from http.client import HTTPConnection

import pytest
from playwright.sync_api import expect

from cli.browser import Redirect
from scheduler.ports import loopback_socket, remember_key
from scheduler.runtimes.process import read_record
from tests.e2e.browser import check_screen, new_page, sign_in, sign_in_link
from tests.e2e.cluster import WAIT_S, wait_until
from tests.e2e.isolation import ADDRESS, is_apart
from tests.e2e.signing_client import new_code, origin_of

STORED_KEY = """() => new Promise((resolve) => {
  const opening = indexedDB.open("freecloud");
  opening.onupgradeneeded = () => { opening.transaction.abort(); resolve(null); };
  opening.onsuccess = () => {
    const reading = opening.result.transaction("sign-in").objectStore("sign-in").get("key");
    reading.onsuccess = ({ target: { result } }) =>
      resolve(result ? { id: result.id, extractable: result.privateKey.extractable } : null);
    opening.result.close();
  };
})"""


def expect_live(page):
    expect(page.locator("[data-connection=live]")).to_be_attached()


def expect_signed_out(page):
    expect(page.get_by_role("heading", name="Sign in to the dashboard")).to_be_visible()


def has_heard(page, frames, text):
    page.evaluate("null")  # Playwright delivers events only during its calls
    return any(text in frame for frame in frames)


def scopes_by_id(node):
    return {token["id"]: token["scopes"] for token in node.client.get("/v1/tokens")["tokens"]}


def test_a_sign_in_survives_a_reload_is_shared_by_tabs_and_ends_in_all(blank_page, mesh):
    page, node = blank_page, mesh.nodes[0]
    link = f"{origin_of(node)}/#code={new_code(node)}"
    page.goto(link)
    expect_live(page)
    assert "code" not in page.url
    first = page.evaluate(STORED_KEY)
    assert first["extractable"] is False
    assert page.context.cookies() == []
    page.reload()
    expect_live(page)
    tab = page.context.new_page()
    tab.goto(origin_of(node))
    expect_live(tab)

    page.goto(f"{origin_of(node)}/#code={new_code(node, 'read')}")  # only the fragment changes
    wait_until("the earlier sign-in is revoked", lambda: first["id"] not in scopes_by_id(node))
    second = page.evaluate(STORED_KEY)
    assert scopes_by_id(node)[second["id"]] == ["read"]
    expect_live(page)
    expect_live(tab)

    tab.get_by_role("button", name="Theme and sign-in").click()
    tab.get_by_role("menuitem", name="Sign out").click()
    expect_signed_out(tab)
    expect_signed_out(page)
    wait_until("the sign-in is revoked", lambda: second["id"] not in scopes_by_id(node))
    assert page.evaluate(STORED_KEY) is None

    page.goto(link)
    expect(page.get_by_role("alert")).to_contain_text("sign-in link was already used")
    check_screen(page, "sign-in")


def test_revoking_signs_the_page_out_and_a_pasted_token_is_not_saved(page, mesh):
    node = mesh.nodes[1]
    node.client.delete(f"/v1/tokens/{page.evaluate(STORED_KEY)['id']}")
    expect(page.get_by_role("alert")).to_contain_text("was revoked")

    made = mesh.nodes[0].client.post("/v1/tokens", {"name": "signin-pasted", "scopes": ["read"], "life_ms": 600_000})
    page.get_by_label("API token").fill(f" {made['token']} ")
    page.keyboard.press("Enter")
    expect_live(page)
    assert page.evaluate(STORED_KEY) is None
    assert "fct_" not in page.evaluate("JSON.stringify([localStorage, sessionStorage, location.href])")
    node.client.delete(f"/v1/tokens/{made['id']}")
    expect(page.get_by_role("alert")).to_contain_text("API token was revoked")


MARK = "document.documentElement.setAttribute('data-ran', 'yes')"
UPLOADS = {
    "page.html": ("text/html", f"<script>{MARK}</script><script src='/assets/dashboard.js'></script>"),
    "image.svg": ("image/svg+xml", f"<svg xmlns='http://www.w3.org/2000/svg'><script>{MARK}</script></svg>"),
    "script.js": ("text/javascript", MARK),
}
LOAD_SCRIPT = """(src) => new Promise((resolve) => {
  const script = Object.assign(document.createElement("script"), { src });
  script.onload = () => resolve("loaded");
  script.onerror = () => resolve("blocked");
  document.head.append(script);
})"""
START_WORKER = """(src) => navigator.serviceWorker.register(src).then(() => "started", (error) => error.name)"""
START_DEDICATED_WORKER = """(src) => new Promise((resolve) => {
  document.addEventListener("securitypolicyviolation", (event) => {
    if (event.effectiveDirective === "worker-src") resolve("blocked");
  });
  new Worker(src);
  setTimeout(() => resolve("not blocked"), 30000);
})"""


def test_an_uploaded_file_cannot_act_as_the_user(page, mesh):
    client, links = mesh.nodes[0].client, {}
    client.call("PUT", "/v1/buckets/signin-uploads")
    for key, (kind, text) in UPLOADS.items():
        client.send_file("PUT", f"/v1/buckets/signin-uploads/{key}", io.BytesIO(text.encode()), kind=kind)
        links[key] = client.post("/v1/shares", {"bucket": "signin-uploads", "key": key, "life_ms": 600_000})["url"]
    tab = page.context.new_page()
    for link in links.values():
        assert tab.goto(link).ok
        assert tab.evaluate("[origin, document.documentElement.getAttribute('data-ran')]") == ["null", None]

    # Even if markup got into the dashboard, it could not load the uploaded script, although the origin is the same.
    script = links["script.js"]
    for source in (script, script.replace("/v1/", "/assets/..%2Fv1/")):
        assert page.evaluate(LOAD_SCRIPT, source) == "blocked"
        assert page.evaluate(START_DEDICATED_WORKER, source) == "blocked"
    assert page.evaluate(START_WORKER, script) == "SecurityError"
    page.evaluate("text => document.head.append(Object.assign(document.createElement('script'), { text }))", MARK)
    assert page.locator("html").get_attribute("data-ran") is None


APP = """
import http.server, os, socket

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        text = "<!doctype html><title>app</title>"
        if self.path.startswith("/listen/"):
            try:
                listeners.append(socket.create_server(("127.0.0.1", int(self.path.rpartition("/")[2]))))
                text = "listening"
            except OSError as error:
                text = error.strerror
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(text)))
        self.send_header("App-Port", os.environ["PORT"])
        self.end_headers()
        self.wfile.write(text.encode())

listeners = []
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
TRY_API = """async (api) => {
  const read = await fetch(`${api}/v1/sign-in/nonce`, { method: "POST" }).then(() => "read", () => "refused");
  const socket = await new Promise((resolve) => {
    const opened = new WebSocket(`${api.replace("http", "ws")}/v1/live`);
    opened.onopen = () => resolve("open");
    opened.onerror = () => resolve("refused");
  });
  const frame = Object.assign(document.createElement("iframe"), { src: api });
  await new Promise((onload) => document.body.append(Object.assign(frame, { onload })));
  return [read, socket];
}"""


def deploy_app(node, folder):
    (folder / "app.py").write_text(APP)
    (folder / "app.yaml").write_text("name: signin-app\ncommand: python3 app.py\nreplicas: 1\n")
    done = node.run("deploy", str(folder))
    assert done.status == 0, done.err
    wait_until("the app responds", lambda: node.get("signin-app")[0] == 200)


def test_a_deployed_app_cannot_act_as_the_user(page, mesh, tmp_path):
    node = mesh.nodes[0]
    deploy_app(node, tmp_path)
    try:
        tab, port = page.context.new_page(), node.addresses["ingress"].partition(":")[2]
        assert tab.goto(f"http://signin-app.localhost:{port}/").ok
        assert tab.evaluate(STORED_KEY) is None
        assert tab.evaluate(TRY_API, origin_of(node)) == ["refused", "refused"]
        assert tab.frames[1].locator("#root").count() == 0
    finally:
        node.client.delete("/v1/apps/signin-app")


@pytest.mark.nightly
def test_an_app_gets_no_connection_on_its_stopped_nodes_api_port(own_mesh, tmp_path):
    """A page served there would have the dashboard's origin, and could sign with the browser's key."""
    (node,) = own_mesh.start(1)
    sandbox = node.status()["node"]["sandbox"]
    if sandbox == "none" or "open network" in sandbox:
        pytest.skip("this machine's sandbox does not filter the connections of apps")
    deploy_app(node, tmp_path)
    app_port, api_port = node.get("signin-app")[1]["app-port"], int(node.addresses["http"].partition(":")[2])
    node.kill_daemon()
    with closing(HTTPConnection("127.0.0.1", int(app_port), timeout=WAIT_S)) as app:
        for facts in filter(None, map(read_record, node.home.glob("apps/signin-app-*/run"))):
            remember_key(facts.keyed_ports, facts.port_key)
        app.sock = loopback_socket(int(app_port))
        app.sock.connect(("127.0.0.1", int(app_port)))
        app.request("GET", f"/listen/{api_port}")
        assert app.getresponse().read() in (b"listening", b"Permission denied")  # only Landlock refuses the bind
    with pytest.raises((TimeoutError, ConnectionRefusedError)):
        socket.create_connection(("127.0.0.1", api_port), timeout=3).close()


@pytest.mark.nightly
def test_a_sign_in_survives_a_restart_of_its_node(blank_page, own_mesh):
    (node,) = own_mesh.start(1)
    sign_in(blank_page, node)
    node.kill_daemon()
    expect(blank_page.locator("[data-connection=lost]")).to_be_attached()
    assert node.up().status == 0
    expect_live(blank_page)
    blank_page.reload()
    expect_live(blank_page)


@pytest.mark.nightly
def test_a_browser_without_indexeddb_is_signed_in_for_the_tab(blank_page, mesh):
    blank_page.add_init_script("Object.defineProperty(window, 'indexedDB', { value: undefined })")
    sign_in(blank_page, mesh.nodes[0])
    expect(blank_page.get_by_text("lasts until you close or reload the tab")).to_be_visible()


@pytest.mark.nightly
def test_a_browser_without_ed25519_is_told_so_and_leaves_the_link_usable(browser, blank_page, mesh):
    link = sign_in_link(mesh.nodes[0])
    blank_page.add_init_script(
        "crypto.subtle.generateKey = () => Promise.reject(new DOMException('', 'NotSupportedError'))"
    )
    blank_page.goto(link)
    expect(blank_page.get_by_role("alert")).to_contain_text("does not support Ed25519")
    with new_page(browser) as other:
        other.goto(link)
        expect_live(other)


@pytest.mark.nightly
def test_the_page_loads_from_an_ipv6_address(blank_page, own_mesh):
    node = own_mesh.add("--http", "[::1]:6780")
    blank_page.goto(sign_in_link(node))
    assert blank_page.url.startswith("http://[::1]:6780/")
    expect_live(blank_page)


@pytest.mark.nightly
def test_chromium_follows_the_commands_local_redirect(blank_page, mesh):
    with Redirect(sign_in_link(mesh.nodes[0])) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            blank_page.goto(server.url)
        finally:
            server.shutdown()
    expect_live(blank_page)


@pytest.mark.nightly
def test_over_tls_a_sign_in_continues_at_a_node_that_joined_after_the_page_loaded(browser, own_mesh):
    if not is_apart():
        pytest.skip("listening beyond loopback needs a network namespace; run pytest as root with -n")
    first = own_mesh.add("--listen", f"{ADDRESS}:6710", "--http", "0.0.0.0:6880")
    assert "SHA-256 fingerprint" in first.run("dashboard", "--print").err
    with new_page(browser, ignore_https_errors=True) as page:
        frames = []
        page.on("websocket", lambda socket: socket.on("framereceived", lambda frame: frames.append(frame)))
        sign_in(page, first)
        assert page.url.startswith(f"https://{ADDRESS}:6880/")
        own_mesh.add("--listen", f"{ADDRESS}:6711", "--http", "0.0.0.0:6881")
        wait_until("the page has the new node's address", lambda: has_heard(page, frames, ":6881"))
        with page.expect_response(f"https://{ADDRESS}:6881/v1/sign-in/renew") as renewal:
            first.kill_daemon()
        assert renewal.value.ok
        expect_live(page)
