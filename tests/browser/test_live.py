"""The page outlives the node that served it. Each test has a mesh of its own, because it stops nodes."""

import signal
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Error, expect

from tests.e2e.browser import check_screen, chromium, new_page, sign_in, sign_in_link, visit
from tests.e2e.cluster import wait_until
from tests.e2e.live import deploy_talker, say
from tests.e2e.namespaces import missing, network_cluster


def open_page(page, node):
    """Sign in, wait until the page knows the members, and leave a mark that a reload would remove."""
    frames = []
    page.on("websocket", lambda socket: socket.on("framereceived", lambda text: frames.append(text)))
    sign_in(page, node)
    # Playwright delivers frames only during its own calls, so the mark is set in each poll.
    wait_until("it has the nodes", lambda: page.evaluate("window.loadedOnce = true") and '"nodes":[' in "".join(frames))


def serving_node(page, mesh):
    """Wait for the notice of a failover, and return the node that it names."""
    name = page.get_by_text("serves this page now").inner_text().split()[0]
    expect(page.get_by_text(f"Live via {name}").first).to_be_attached()
    assert page.evaluate("window.loadedOnce")
    return next(node for node in mesh.nodes if node.name == name)


@pytest.mark.nightly
def test_the_page_continues_through_another_node_after_a_kill(own_mesh, blank_page):
    for name in ("n1", "n2", "n3"):
        (own_mesh.folder / name).mkdir(mode=0o700)
        (own_mesh.folder / name / "freecloud.toml").write_text("[limits]\nalert_after_s = 1\n")
    page, (first, _, _) = blank_page, own_mesh.start(3)
    deploy_talker(first, "talker", replicas=3)
    open_page(page, first)
    visit(page, "/apps/talker/logs")
    log = page.get_by_role("log")
    expect(log.get_by_text("listening", exact=True)).to_have_count(3)

    first.kill_daemon()
    successor = serving_node(page, own_mesh)
    assert successor is not first
    say(successor, "talker", "after the kill")
    expect(log.get_by_text("after the kill 0")).to_have_count(1)
    check_screen(page, "live-moved")

    own_mesh.leader()
    page.get_by_role("button", name="Scale").click()
    page.get_by_role("button", name="One fewer").click()
    with page.expect_response("**/v1/apps/talker/scale") as response:
        page.get_by_role("dialog").get_by_role("button", name="Scale").click()
    assert (response.value.status, urlsplit(response.value.url).netloc) == (200, successor.addresses["http"])
    wait_until("the app is scaled", lambda: successor.client.get("/v1/apps/talker")["replicas"] == 2)

    visit(page, "/")
    alert = page.get_by_role("list", name="Open alerts").get_by_role("listitem").filter(has_text="n1 is down")
    expect(alert).to_contain_text("critical")
    expect(alert).to_contain_text("freecloud nodes why n1")
    expect(alert).to_contain_text(f"freecloud up --home {first.home}")
    expect(page.get_by_role("list", name="Problems").get_by_text("n1 is down")).to_have_count(0)
    visit(page, "/nodes/n1")
    expect(page.locator("[data-health]")).to_contain_text(f"freecloud up --home {first.home}")


@pytest.mark.nightly
def test_the_page_leaves_a_frozen_node(own_mesh, blank_page):
    page, (first, _, _) = blank_page, own_mesh.start(3)
    open_page(page, first)
    first.signal_daemon(signal.SIGSTOP)
    assert serving_node(page, own_mesh) is not first


@pytest.mark.nightly
def test_the_page_waits_for_its_only_node_to_restart(own_mesh, blank_page):
    page, (node,) = blank_page, own_mesh.start(1)
    open_page(page, node)
    node.kill_daemon()
    alert = page.get_by_role("alert").filter(has_text="Lost the connection to n1")
    expect(alert).to_contain_text("The data on this page is")
    expect(alert).to_contain_text("No response from n1")
    page.get_by_role("button", name="Retry now").click()
    check_screen(page, "live-lost")

    assert node.up().status == 0
    expect(page.locator("[data-connection=live]")).to_be_attached()
    expect(page.get_by_text("serves this page now")).to_have_count(0)
    assert page.evaluate("window.loadedOnce")


@pytest.mark.nightly
def test_a_revocation_signs_out_an_idle_page_after_a_failover(own_mesh, blank_page):
    page, (first, second, _) = blank_page, own_mesh.start(3)
    open_page(page, first)
    first.kill_daemon()
    serving_node(page, own_mesh)
    (token,) = second.client.get("/v1/tokens")["tokens"]
    wait_until("it is revoked", lambda: second.client.delete(f"/v1/tokens/{token['id']}"))
    expect(page.locator("[data-connection]")).to_have_count(0)
    expect(page.get_by_text("freecloud dashboard").first).to_be_visible()


def accept_certificate(context, url):
    """Click through Chromium's warning in another tab, as a user would."""
    tab = context.new_page()
    with pytest.raises(Error, match="ERR_CERT_AUTHORITY_INVALID"):
        tab.goto(url)
    tab.locator("#details-button").click()
    tab.locator("#proceed-link").click()
    expect(tab.get_by_text("freecloud dashboard").first).to_be_visible()
    tab.close()


def browse_from_another_machine(mesh, laptop):
    first, second, third = mesh.nodes[:3]
    with chromium(*(node.host.address for node in mesh.nodes)) as browser, new_page(browser) as page:
        accept_certificate(page.context, sign_in_link(first).partition("#")[0])
        open_page(page, first)

        mesh.cut([laptop], [first])
        alert = page.get_by_role("alert").filter(has_text="Lost the connection to n1")
        expect(alert).to_contain_text("The page cannot use n3")
        check_screen(page, "live-unreachable")
        accept_certificate(page.context, alert.get_by_role("link", name="n2").get_attribute("href"))
        assert serving_node(page, mesh) is second

        mesh.heal()
        mesh.cut([second], [first, third])
        expect(page.get_by_text("The mesh has no quorum")).to_be_visible()
        expect(page.get_by_text("Live via n1").first).to_be_visible()
        expect(page.get_by_text("The mesh has no quorum")).to_have_count(0)
        assert page.evaluate("window.loadedOnce")


@pytest.mark.nightly
def test_a_browser_on_another_machine_survives_a_cut_network_and_a_lost_quorum(own_mesh):
    if reason := missing():
        pytest.skip(reason)
    with network_cluster(own_mesh.folder) as mesh:
        for api in ("0.0.0.0:6780", "0.0.0.0:6780", "127.0.0.1:6780"):
            mesh.add("--http", api)
        mesh.wait_voters()
        (laptop,) = mesh.strangers(1)
        # A process inherits the network namespace of the thread that starts it.
        with ThreadPoolExecutor(1, initializer=laptop.host.namespace._enter) as on_laptop:
            on_laptop.submit(browse_from_another_machine, mesh, laptop).result()
