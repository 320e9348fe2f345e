"""The vault, hosted nodes and published sites in the dashboard, against the providers' doubles."""

import base64
import json
import re
import shutil
import socket
from contextlib import contextmanager
from dataclasses import dataclass, replace

import pytest
from playwright.sync_api import expect

from daemon.providers.vault import create_vault, open_with_passphrase
from scheduler.providers.credential import ROTATE_AFTER_MS, Credential
from tests.browser.test_nodes import HTML, button, choose, shown_command
from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.e2e.cluster import Daemon, wait_until
from tests.providers.double import Cloud, cloud
from tests.providers.fly import FlyDouble
from tests.providers.netlify import NetlifyDouble
from tests.providers.railway import RailwayDouble
from tests.providers.render import BUILD_ERROR, RenderDouble

pytestmark = pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")

PASSPHRASE = "tulip gravel caf\u00e9 lantern"
IMAGE = "registry.example/owner/freecloud:1"
UNLOCKS = "This unlocks the vault on n1 for 15 minutes"


@dataclass
class World:
    """A mesh of the node n1, which reaches no provider but the doubles."""

    node: Daemon
    cloud: Cloud
    render: RenderDouble
    railway: RailwayDouble
    fly: FlyDouble
    netlify: NetlifyDouble

    def run(self, *words, stdin=""):
        """Run a command that has the passphrase. The daemon was started without it."""
        environment = self.node.environment | {"FREECLOUD_VAULT_PASSPHRASE": PASSPHRASE}
        done = replace(self.node, environment=environment).run(*words, stdin=stdin)
        assert done.status == 0, done.err
        return done

    def log_in(self, double):
        self.run("auth", "login", "--provider", double.provider, "--token", "-", stdin=double.token)

    def entry(self, provider):
        return open_with_passphrase(self.node.client, PASSPHRASE).read(provider)

    def vault(self):
        return self.node.client.get("/v1/vault")


@contextmanager
def new_world(mesh, *flags, limits=""):
    with cloud(mesh.folder, command=mesh.command) as made:
        doubles = [made.add(kind) for kind in (RenderDouble, RailwayDouble, FlyDouble, NetlifyDouble)]
        mesh.environment = made.environment()
        (mesh.folder / "n1").mkdir(mode=0o711)
        (mesh.folder / "n1" / "freecloud.toml").write_text(f"[limits]\n{limits}")
        yield World(mesh.add(*flags), made, *doubles)


@pytest.fixture
def world(own_mesh):
    with new_world(own_mesh) as made:
        yield made


@pytest.fixture
def page(blank_page, world):
    sign_in(blank_page, world.node)
    return blank_page


def record_traffic(page):
    """Collect the URL, the headers and the body of each request, and each WebSocket message that the page sends."""
    sent = []
    page.context.on("request", lambda request: sent.append(f"{request.url} {request.headers} {request.post_data}"))
    page.on("websocket", lambda opened: opened.on("framesent", sent.append))
    return sent


def assert_not_in(text, *secrets):
    for secret in secrets:
        encoded = secret.encode()
        in_base64 = [base64.b64encode(encoded[skip:]).decode()[:16] for skip in range(3)]
        assert not [form for form in (secret[:12], encoded.hex(), *in_base64) if form in text]


def fill_new_passphrase(dialog):
    dialog.get_by_label("New vault passphrase").fill(PASSPHRASE)
    dialog.get_by_label("Repeat the passphrase").fill(PASSPHRASE)


def describe_node(page, provider, name=""):
    visit(page, "/nodes")
    button(page, "Add node").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Hosted node").check()
    dialog.get_by_label("Provider", exact=True).select_option(provider)
    dialog.get_by_label("Name", exact=True).fill(name)
    dialog.get_by_label("Source").select_option("image")
    dialog.get_by_label("Image", exact=True).fill(IMAGE)
    return dialog


def row_of(page, provider):
    return page.locator(f"[data-provider={provider}]")


def test_the_page_goes_from_no_vault_to_a_hosted_node_and_sends_no_secret(blank_page, world):
    page, render = blank_page, world.render
    sent = record_traffic(page)
    sign_in(page, world.node)
    dialog = describe_node(page, "render", "box")
    dialog.get_by_label("making n1 a keeper").check()
    line = f"freecloud nodes add --provider render --name box --image {IMAGE} --keeper"
    expect(shown_command(dialog)).to_have_text(line)
    button(dialog, "Continue").click()
    dialog.get_by_label("Render API token").fill(f' "{render.token}" ')
    fill_new_passphrase(dialog)
    expect(dialog).to_contain_text(UNLOCKS)
    expect(dialog).not_to_contain_text("unencrypted")
    button(dialog, "Create node").click()

    expect(button(dialog, "Done")).to_be_visible()
    expect(dialog.get_by_role("link", name=render.container.url)).to_have_attribute("href", render.container.url)
    button(dialog, "Done").click()
    expect(page.locator("[data-node=box]")).to_contain_text("alive")
    visit(page, "/credentials/providers")
    expect(row_of(page, "render")).to_contain_text("n1")
    expect(page.locator("[data-vault=unlocked]")).to_contain_text(re.compile(r"Unlocked on n1 for another \d+ min"))
    button(page, "Lock").click()
    expect(page.locator("[data-vault=locked]")).to_be_visible()

    assert any("/v1/vault/entries/render" in text and "encrypted" in text for text in sent)
    assert any("subscribe" in text for text in sent)
    kept = page.evaluate("JSON.stringify([localStorage, sessionStorage, location.href])") + page.content()
    assert_not_in("\n".join([*sent, kept]), render.token, PASSPHRASE)
    (login,) = json.loads(world.run("auth", "status", "--json").out)["logins"]
    assert (login["provider"], login["ok"], login["account"]) == ("render", True, "owner@example.com")


@pytest.mark.nightly
def test_a_token_is_stored_without_unlocking_the_node(page, world):
    visit(page, "/credentials/providers")
    expect(page.locator("[data-provider]")).to_have_count(5)
    check_screen(page, "providers-empty")
    button(page, "Create vault").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("New vault passphrase").fill("too short")
    dialog.get_by_label("Repeat the passphrase").fill("another")
    expect(dialog).to_contain_text("The passphrases differ")
    expect(button(dialog, "Create vault")).to_be_disabled()
    check_screen(page, "providers-create-vault")
    fill_new_passphrase(dialog)
    button(dialog, "Create vault").click()
    expect(page.locator("[data-vault=locked]")).to_be_visible()

    button(page, "Connect Railway").click()
    dialog.get_by_label("Railway API token").fill("rnd_of_another_provider")
    expect(dialog).to_contain_text("a token of another provider")
    dialog.get_by_label("Railway API token").fill(world.railway.token)
    dialog.get_by_label("Vault passphrase").fill("not the passphrase")
    check_screen(page, "providers-connect")
    dialog.get_by_label("Rotate it automatically").uncheck()
    dialog.get_by_label("Check the token").uncheck()
    expect(dialog).not_to_contain_text(UNLOCKS)
    expect(shown_command(dialog)).to_have_text("freecloud auth login --provider railway --no-rotate")
    button(dialog, "Connect").click()
    expect(dialog.get_by_role("alert")).to_contain_text("wrong vault passphrase")
    dialog.get_by_label("Vault passphrase").fill(PASSPHRASE)
    button(dialog, "Connect").click()
    expect(row_of(page, "railway")).to_contain_text("Off")

    credential = world.entry("railway").credential
    assert (credential.token, credential.rotation) == (world.railway.token, "off")
    assert not world.vault()["unlocked"]
    assert not world.railway.requests


@pytest.mark.nightly
def test_a_new_token_keeps_the_keepers_and_a_rejected_one_changes_nothing(page, world):
    render, vault = world.render, create_vault(world.node.client, PASSPHRASE)
    old = Credential("render", render.token, issued_ms=ROTATE_AFTER_MS, account="owner", workspace="tea-first")
    vault.write(old, 0)
    keepers = vault.allow("render").keepers
    world.log_in(world.netlify)
    visit(page, "/credentials/providers")
    expect(row_of(page, "render")).to_contain_text("Due")
    check_screen(page, "providers")

    button(page, "Rotate Render").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Render API token").fill("rnd_mistyped")
    dialog.get_by_label("Vault passphrase").fill(PASSPHRASE)
    button(dialog, "Replace token").click()
    expect(dialog.get_by_role("alert")).to_contain_text("the token was not kept")
    check_screen(page, "providers-rejected")
    assert (world.entry("render").credential, world.entry("render").keepers) == (old, keepers)

    render.tokens.add("rnd_second")
    dialog.get_by_label("Render API token").fill("rnd_second")
    button(dialog, "Replace token").click()
    expect(page.get_by_text("The old token is still valid")).to_be_visible()
    expect(row_of(page, "render")).to_contain_text("in 30 days")
    entry = world.entry("render")
    assert (entry.credential.token, entry.credential.account) == ("rnd_second", "owner@example.com")
    assert entry.keepers == keepers

    button(choose(page, "Render", "Remove"), "Remove login").click()
    expect(button(page, "Connect Render")).to_be_visible()
    assert world.entry("render") is None


@pytest.mark.nightly
def test_the_node_rotates_keeps_and_revokes_a_login(page, world):
    first = world.railway.token
    world.log_in(world.railway)
    vault = open_with_passphrase(world.node.client, PASSPHRASE)
    entry = vault.read("railway")
    vault.write(replace(entry.credential, issued_ms=entry.credential.issued_ms - ROTATE_AFTER_MS), entry.revision)
    visit(page, "/credentials/providers")
    expect(row_of(page, "railway")).to_contain_text("Due")  # so the unlock alone would also start a rotation
    button(page, "Rotate Railway").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Vault passphrase").fill(PASSPHRASE)
    button(dialog, "Rotate").click()
    expect(button(dialog, "Done")).to_be_focused()
    check_screen(page, "providers-rotated")
    button(dialog, "Done").click()
    second = world.entry("railway").credential.token
    assert [world.railway.is_valid(token) for token in (first, second)] == [False, True]
    assert "vault.rotated" not in world.run("events").out

    choose(page, "Railway", "Make this node a keeper")
    expect(dialog.get_by_label("Vault passphrase")).to_have_count(0)
    button(dialog, "Make it a keeper").click()
    button(dialog, "Done").click()
    expect(row_of(page, "railway")).to_contain_text("by a keeper")

    button(choose(page, "Railway", "Remove"), "Remove login").click()
    button(dialog, "Done").click()
    expect(button(page, "Connect Railway")).to_be_visible()
    assert not world.railway.is_valid(second)
    wait_until("the tasks are dismissed", lambda: not world.node.client.get("/v1/provider-tasks")["tasks"])


@pytest.mark.nightly
def test_a_cost_is_asked_first_and_removal_deletes_the_service(page, world):
    world.log_in(world.fly)
    dialog = describe_node(page, "fly")
    expect(dialog.get_by_label("keeper")).to_have_count(0)
    button(dialog, "Continue").click()
    dialog.get_by_label("Vault passphrase").fill(PASSPHRASE)
    page.keyboard.press("Enter")
    expect(dialog).to_contain_text("This may cost money")
    expect(button(dialog, "Cancel")).to_be_focused()
    check_screen(page, "hosted-cost")
    assert not world.fly.resources()
    button(dialog, "Accept the cost").click()
    dialog.get_by_role("link", name="View the node").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("fly")

    button(choose(page, "fly", "Refresh its member list"), "Refresh").click()
    button(dialog, "Done").click()
    choose(page, "fly", "Remove").get_by_label("Type fly to confirm").fill("fly")
    check_screen(page, "hosted-remove")
    button(dialog, "Remove").click()
    button(dialog, "Done").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Nodes")
    expect(page.locator("[data-node=fly]")).to_have_count(0)
    assert not world.fly.resources()


@pytest.mark.nightly
def test_a_failed_add_is_shown_after_a_reload_and_can_be_finished(page, world):
    render = world.render
    render.fail_builds, held = True, render.hold("POST /v1/services")
    dialog = describe_node(page, "render")
    dialog.get_by_label("Source").select_option("repo")
    dialog.get_by_label("Repository").fill("https://github.com/owner/freecloud")
    check_screen(page, "hosted-form")
    button(dialog, "Continue").click()
    dialog.get_by_label("Render API token").fill(render.token)
    fill_new_passphrase(dialog)
    check_screen(page, "hosted-connect")
    button(dialog, "Create node").click()
    wait_until("the service is being created", held.reached.is_set)
    expect(button(dialog, "Stop")).to_be_visible()
    check_screen(page, "hosted-running")

    page.reload()
    expect(page.get_by_role("status").filter(has_text="creating the service")).to_be_visible()
    held.released.set()
    expect(page.get_by_role("alert")).to_contain_text("the deployment of render failed")
    button(page, "Details: Add node render at Render").click()
    expect(dialog).to_contain_text(BUILD_ERROR)
    check_screen(page, "hosted-failed")
    page.keyboard.press("Escape")
    expect(button(page, "Details: Add node render at Render")).to_have_count(0)
    expect(button(page, "Finish adding render")).to_be_visible()
    check_screen(page, "hosted-unfinished")

    render.fail_builds = False
    button(page, "Finish adding render").click()
    button(dialog, "Create node").click()
    expect(button(dialog, "Done")).to_be_visible()
    check_screen(page, "hosted-done")
    button(dialog, "Done").click()
    expect(page.locator("[data-node=render]")).to_contain_text("alive")
    assert len(render.resources()) == 1
    describe_node(page, "render")
    expect(shown_command(dialog)).to_contain_text("--name render-2")
    page.keyboard.press("Escape")

    choose(page, "render", "Remove").get_by_label("Type render to confirm").fill("render")
    dialog.get_by_label("Delete its service").uncheck()
    expect(dialog).to_contain_text(f"The service {render.resources()[0]} remains")
    button(dialog, "Remove").click()
    expect(dialog).to_have_count(0)
    expect(page.locator("[data-node=render]")).to_have_count(0)
    assert (len(render.resources()), world.node.client.get("/v1/services")["services"]) == (1, [])


@pytest.mark.nightly
def test_a_node_that_is_asleep_is_no_problem_and_can_be_woken(blank_page, own_mesh):
    page = blank_page
    with new_world(own_mesh, limits="sleep_idle_s = 5") as world:
        world.log_in(world.render)
        world.run("nodes", "add", "--provider", "render", "--image", IMAGE, "--no-keeper")
        sign_in(page, world.node)
        expect(page.get_by_role("link", name="Nodes").filter(has_text="1 asleep")).to_be_visible()
        wait_until("the link has closed", lambda: world.node.client.get("/v1/nodes/render")["sleep"]["paused"])
        connections = world.render.container.connections
        check_screen(page, "sleep-overview")
        visit(page, "/nodes")
        expect(page.locator("[data-node=render]")).to_contain_text("asleep")
        expect(page.get_by_role("option", name="render, asleep")).to_be_visible()
        check_screen(page, "sleep-nodes")
        visit(page, "/nodes/render")
        expect(page.locator("[data-sleep=asleep]")).to_contain_text("of 750 free hours")
        check_screen(page, "sleep-node")
        assert world.render.container.connections == connections

        world.render.container.sleep()
        button(page, "Wake").click()
        expect(shown_command(page.get_by_role("dialog"))).to_have_text("freecloud nodes wake render")
        button(page.get_by_role("dialog"), "Wake").click()
        expect(page.locator("[data-sleep=awake]")).to_be_visible()


@pytest.mark.nightly
def test_a_published_site_is_listed_and_deleted_and_a_reader_can_change_nothing(browser, page, world, tmp_path):
    (tmp_path / "app.yaml").write_text("name: shop\nruntime: static\n")
    (tmp_path / "index.html").write_text("home")
    world.log_in(world.netlify)
    world.run("deploy", str(tmp_path), "--provider", "netlify")
    (site,) = world.node.client.get("/v1/sites")["sites"]
    with new_page(browser) as reader:
        sign_in(reader, world.node, "--scope", "read")
        visit(reader, "/apps")
        expect(reader.get_by_role("link", name=site["url"])).to_have_attribute("href", site["url"])
        expect(button(reader, "Remove shop at Netlify")).to_be_disabled()
        visit(reader, "/credentials/providers")
        for name in ("Connect Render", "Rotate Netlify", "Unlock"):
            expect(button(reader, name)).to_be_disabled()
        button(reader, "Actions for Netlify").click()
        expect(reader.get_by_role("menuitem", disabled=True)).to_have_count(4)
        expect(reader.get_by_role("alert")).to_have_count(0)

    visit(page, "/apps")
    expect(button(page, "Remove shop at Netlify")).to_be_visible()
    check_screen(page, "apps-sites")
    button(page, "Remove shop at Netlify").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Vault passphrase").fill(PASSPHRASE)
    world.netlify.fail("DELETE", 422, message=HTML)
    button(dialog, "Remove site").click()
    expect(dialog.get_by_role("alert")).to_contain_text(HTML)
    assert page.locator("img[src=x]").count() == 0
    button(dialog, "Try again").click()
    button(dialog, "Done").click()
    expect(page.get_by_role("table", name="Published sites")).to_have_count(0)
    assert not world.netlify.resources()


@pytest.mark.nightly
def test_a_page_on_plain_http_encrypts_without_webcrypto_and_warns_before_an_unlock(blank_page, own_mesh):
    page = blank_page
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with new_world(own_mesh, "--http", f"127.0.0.1:{port}", "--names", f"plain.test:{port}") as world:
        token = world.run("auth", "tokens", "create", "plain", "--scope", "admin").out.strip()
        page.goto(f"http://plain.test:{port}/#/credentials/providers")
        assert page.evaluate("[isSecureContext, 'subtle' in crypto]") == [False, False]
        page.get_by_label("API token").fill(token)
        button(page, "Sign in with token").click()
        button(page, "Connect Render").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Render API token").fill("rnd_over_plain_http")
        fill_new_passphrase(dialog)
        expect(dialog).to_contain_text("The vault key will cross the network unencrypted")
        check_screen(page, "providers-plain-http")
        dialog.get_by_label("Check the token").uncheck()
        expect(dialog).not_to_contain_text("unencrypted")
        button(dialog, "Connect").click()
        expect(row_of(page, "render")).to_contain_text("in 30 days")
        assert world.entry("render").credential.token == "rnd_over_plain_http"
