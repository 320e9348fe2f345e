"""The overview, nodes and events screens, on real nodes."""

import os
import re
import shlex
import subprocess
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.groups import put
from tests.e2e.isolation import ADDRESS
from tests.e2e.partitions import WHEREAMI

HTML = "<img src=x onerror=alert(1)>"


def button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


def choose(page, node, action):
    button(page, f"Actions for {node}").click()
    page.get_by_role("menuitem", name=action).click()
    return page.get_by_role("dialog")


def shown_command(scope, name="command"):
    return scope.locator(f"[data-copy='{name}']")


@contextmanager
def joined(mesh, line, name, home):
    """Run a join line in a shell whose HOME is the mesh's folder. Afterwards the node is gone from the mesh."""
    node = Daemon(name, mesh.folder / home, command=mesh.command)
    environment = {key: value for key, value in os.environ.items() if not key.startswith("FREECLOUD_")}
    script = f'freecloud() {{ {shlex.join(map(str, mesh.command))} "$@"; }}; {line}'
    try:
        done = subprocess.run(
            ["sh", "-c", script], env=environment | {"HOME": str(mesh.folder)}, capture_output=True, timeout=120
        )
        assert done.returncode == 0, done.stderr
        yield node
    finally:
        for row in mesh.nodes[0].client.get("/v1/nodes")["nodes"]:
            if row["name"] == name:
                mesh.nodes[0].client.delete(f"/v1/nodes/{name}", force=row["id"])
        node.destroy()


def test_a_node_is_added_labelled_drained_and_removed(page, mesh):
    visit(page, "/nodes")
    button(page, "Add node").click()
    dialog = page.get_by_role("dialog")
    button(dialog, "Add label").click()
    page.keyboard.type("rack")
    dialog.get_by_label("Value 1").fill("7")
    dialog.get_by_label("Expires after").select_option("10m")
    expect(shown_command(dialog)).to_have_text("freecloud invite --expires 10m --label rack=7")
    button(dialog, "Create invite").click()
    expect(dialog).to_contain_text("the token works only on this machine")
    dialog.get_by_label("Name").fill("extra")
    dialog.get_by_label("Zone").fill(HTML)
    check_screen(page, "nodes-join")

    with joined(mesh, shown_command(dialog, "join command").inner_text(), "extra", "mesh/extra"):
        expect(dialog.get_by_role("status")).to_contain_text(re.compile("extra joined the mesh.*alive"))
        button(dialog, "Done").click()
        row = page.locator("[data-node=extra]")
        expect(row).to_contain_text(re.compile(f"{re.escape(HTML)}.*rack=7.*%"))
        expect(page.locator("[data-link='extra n1']")).to_be_attached()
        check_screen(page, "nodes")

        row.get_by_role("link").click()
        edit_labels(page, "extra")
        assert mesh.nodes[0].client.get("/v1/nodes/extra")["labels"] == {"note": HTML}

        button(page, "Drain").click()
        button(dialog, "Drain").click()
        # Files start to move only after 30 s, so a soak test waits for the end of a drain.
        expect(page.locator("[data-drain]")).to_contain_text("ReplicasNone left")
        check_screen(page, "node-draining")
        choose(page, "extra", "Remove")
        expect(button(dialog, "Remove")).to_be_disabled()
        dialog.get_by_label("Type extra to confirm").fill("extra")
        button(dialog, "Remove").click()
        expect(page.locator("[data-node]")).to_have_count(3)
    mesh.wait_voters()

    visit(page, "/events")
    page.get_by_label("Search events").fill("extra is")
    expect(page.get_by_role("group", name="Events")).to_contain_text(re.compile("extra is removed.*extra is draining"))
    check_screen(page, "events")


def edit_labels(page, name):
    button(page, "Edit labels").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Key 1").fill("note")
    dialog.get_by_label("Value 1").fill(HTML)
    expect(shown_command(dialog)).to_have_text(f"freecloud nodes label {name} 'note={HTML}' rack=")
    button(dialog, "Save").click()
    expect(dialog).to_have_count(0)
    expect(page.get_by_text(f"note={HTML}")).to_be_visible()
    expect(page.locator("main img")).to_have_count(0)


def test_a_node_shows_its_disk_use_and_prunes_it(page, mesh):
    (cache := mesh.nodes[1].home / "builds/removed/cache").mkdir(parents=True)
    (cache / "download").write_bytes(os.urandom(3 << 20))
    visit(page, "/nodes/n2")
    table = page.get_by_role("table", name="Disk use by kind")
    expect(table).to_contain_text(re.compile(r"caches3(\.0)?\sMiB"))
    check_screen(page, "node-disk")
    button(page, "Prune").click()
    dialog = page.get_by_role("dialog")
    expect(shown_command(dialog)).to_have_text("freecloud disk prune --only n2")
    button(dialog, "Prune").click()
    expect(table).not_to_contain_text("caches")
    assert not cache.exists()


def test_the_overview_shows_the_mesh_and_leads_to_the_map(page, mesh):
    expect(page.locator("[data-tile=Quorum]")).to_contain_text(f"Leader {mesh.leader().name} · 3 of 3 voters")
    expect(page.locator("[data-tile=Storage]").get_by_role("status")).to_have_count(0)
    expect(page.locator("[data-chart=Memory] [data-series=n3]")).to_have_attribute("data-value", re.compile(r"\d"))
    check_screen(page, "overview")
    page.locator("[data-tile=Nodes]").click()
    page.get_by_role("listbox").focus()
    page.keyboard.press("ArrowRight")
    expect(page.get_by_role("list", name="Links of n2")).to_contain_text(re.compile("n1TCP.*ms"))
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("n2")


@pytest.mark.nightly
def test_a_reader_sees_everything_and_can_change_nothing(blank_page, mesh):
    page = blank_page
    sign_in(page, mesh.nodes[0], "--scope", "read")
    visit(page, "/nodes")
    expect(page.locator("[data-link='n1 n2']")).to_be_attached()
    expect(button(page, "Add node")).to_be_disabled()
    button(page, "Actions for n2").click()
    expect(page.get_by_role("menuitem", disabled=True)).to_have_count(4)
    expect(page.get_by_role("menu")).to_contain_text("lacks the admin scope")
    page.keyboard.press("Escape")
    page.get_by_label("Search nodes").fill("no such node")
    button(page, "Clear filters").click()
    expect(page.locator("[data-node]")).to_have_count(3)
    visit(page, "/nodes/absent")
    expect(page.get_by_text("The mesh has no node named absent")).to_be_visible()
    check_screen(page, "node-missing")


@pytest.mark.nightly
def test_first_steps_add_an_untrusted_node_at_another_address(blank_page, own_mesh):
    page = blank_page
    sign_in(page, own_mesh.add("--listen", f"{ADDRESS}:6900"))
    expect(page.get_by_text("If this node fails, its data is lost")).to_be_visible()
    expect(page.locator("[data-chart=Memory] [data-series=n1]")).to_be_visible()
    check_screen(page, "overview-fresh")
    button(page, "Add node").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Number of nodes").fill("999999")
    button(dialog, "Create invite").click()
    expect(dialog.get_by_role("alert")).to_contain_text("an invite must allow 1 to")
    dialog.get_by_label("Number of nodes").fill("2")
    dialog.get_by_label("Untrusted").check()
    expect(shown_command(dialog)).to_have_text("freecloud invite --uses 2 --untrusted")
    check_screen(page, "nodes-invite")
    button(dialog, "Create invite").click()
    dialog.get_by_label("Address of the new machine").fill(f"{ADDRESS}:6901")
    dialog.get_by_label("Name").fill("attic")
    with joined(own_mesh, shown_command(dialog, "join command").inner_text(), "attic", ".local/share/freecloud"):
        expect(dialog.get_by_role("status")).to_contain_text(re.compile("attic joined.*alive.*node 2 of 2"))
        check_screen(page, "nodes-arrived")
        dialog.get_by_role("link", name="attic").click()
        expect(page.get_by_text("Untrusted; has only encrypted chunks")).to_be_visible()
        expect(page.locator("[data-health]")).to_contain_text("attic is alive")
        check_screen(page, "node-untrusted")
        visit(page, "/nodes")
        expect(page.locator("[data-link='attic n1']")).to_be_attached()
        check_screen(page, "nodes-two")


@pytest.fixture
def busy_mesh(own_mesh):
    """Three nodes in two zones, with an app and a file."""
    for zone in ("home", "home", "office"):
        own_mesh.add("--zone", zone)
    own_mesh.wait_voters()
    done = own_mesh.nodes[0].run("deploy", "--manifest", str(WHEREAMI))
    assert done.status == 0, done.err
    own_mesh.nodes[0].client.call("PUT", "/v1/buckets/things")
    put(own_mesh.nodes[0], "things", "noise", os.urandom(300_000))
    return own_mesh


@pytest.mark.nightly
def test_a_drain_moves_replicas_and_can_be_undone(blank_page, busy_mesh):
    page, first = blank_page, busy_mesh.nodes[0]
    sign_in(page, first)
    expect(page.get_by_role("list", name="Apps")).to_contain_text(
        re.compile("whereamiRelease 1 · .*3/3 replicasRunning")
    )
    requests = page.locator("[data-chart=Requests] [data-series='2xx']")
    wait_until("requests are charted", lambda: first.get("whereami")[0] == 200 and requests.count())
    check_screen(page, "overview-busy")
    visit(page, "/nodes/n3")
    expect(page.get_by_role("table", name="Replicas")).to_contain_text("healthy")
    check_screen(page, "node")
    button(page, "Edit labels").click()
    page.get_by_label("Key 1").fill("a b")
    expect(button(page, "Save")).to_be_disabled()
    check_screen(page, "node-labels")
    page.keyboard.press("Escape")
    button(page, "Drain").click()
    dialog = page.get_by_role("dialog")
    check_screen(page, "node-drain")
    button(dialog, "Drain").click()
    expect(page.get_by_text("No app runs on n3")).to_be_visible()
    expect(page.get_by_role("heading", name="n3 is empty")).to_be_visible()
    check_screen(page, "node-drained")
    button(page, "Remove node").click()
    expect(shown_command(dialog)).to_have_text("freecloud nodes remove n3")
    button(dialog, "Cancel").click()
    button(page, "Return to service").click()
    expect(shown_command(dialog)).to_have_text("freecloud nodes drain n3 --off")
    button(dialog, "Return to service").click()
    expect(page.locator("[data-drain]")).to_have_count(0)
    assert first.client.get("/v1/nodes/n3")["state"] == "alive"


@pytest.mark.nightly
def test_killed_nodes_are_explained_until_the_quorum_is_lost(blank_page, busy_mesh):
    page = blank_page
    first, second, third = busy_mesh.nodes
    sign_in(page, first)
    third.destroy()
    problems = page.get_by_role("list", name=re.compile("Problems|Open alerts"))  # it becomes an alert after a minute
    problem = problems.get_by_role("listitem").filter(has_text="n3 is down")
    expect(problem).to_be_visible()
    expect(page.locator("[data-tile=Nodes]")).to_contain_text("2 of 3 up1 down")
    check_screen(page, "overview-down")
    problem.get_by_role("link").click()
    expect(page.get_by_role("list", name="Health history")).to_contain_text("The node was declared down")
    check_screen(page, "node-down")

    visit(page, "/nodes")
    expect(page.get_by_role("region", name="Map")).to_contain_text("No response from n3")
    check_screen(page, "nodes-down")
    dialog = choose(page, "n2", "Remove")
    dialog.get_by_label("Type n2 to confirm").fill("n2")
    button(dialog, "Remove").click()
    expect(dialog.get_by_role("alert")).to_contain_text("would leave the mesh without a quorum")
    dialog.get_by_label("Force the removal").check()
    expect(shown_command(dialog)).to_have_text(f"freecloud nodes remove n2 --force {second.status()['node']['id']}")
    check_screen(page, "node-remove")
    button(dialog, "Cancel").click()

    second.destroy()
    expect(page.get_by_text("The mesh has no quorum")).to_be_visible()
    expect(button(page, "Add node")).to_be_disabled()
    dialog = choose(page, "n2", "Reach at a new address")
    dialog.get_by_label("New address").fill("no port")
    button(dialog, "Connect").click()
    expect(dialog.get_by_role("alert")).to_contain_text("invalid address")
    check_screen(page, "node-reach")
    assert second.up().status == 0
    dialog.get_by_label("New address").fill(second.addresses["mesh"])
    button(dialog, "Connect").click()
    expect(page.get_by_text(re.compile("n2 is (already )?reachable"))).to_be_visible()

    second.destroy()
    visit(page, "/")
    expect(page.locator("[data-tile=Quorum]")).to_contain_text("Lost1 of 3 voters · needs 2")
    check_screen(page, "overview-no-quorum")


@pytest.mark.nightly
def test_a_refused_removal_can_be_forced(blank_page, busy_mesh):
    page, (first, _, third) = blank_page, busy_mesh.nodes
    sign_in(page, first)
    third.destroy()
    visit(page, "/nodes")
    expect(page.locator("[data-node=n3]")).to_contain_text("down")
    dialog = choose(page, "n2", "Remove")
    dialog.get_by_label("Type n2 to confirm").fill("n2")
    button(dialog, "Remove").click()
    dialog.get_by_label("Force the removal").check()
    button(dialog, "Remove anyway").click()
    expect(page.locator("[data-node]")).to_have_count(2)
    assert [row["name"] for row in first.client.get("/v1/nodes")["nodes"]] == ["n1", "n3"]


@pytest.mark.nightly
def test_the_main_node_of_two_is_shown_and_chosen_and_a_bucket_allows_one_copy(blank_page, own_mesh):
    page, (first, _) = blank_page, own_mesh.start(2)
    sign_in(page, first)
    visit(page, "/nodes")
    badge = page.get_by_text("main", exact=True)
    expect(page.get_by_role("row").filter(has=badge)).to_contain_text("n1")
    page.get_by_role("button", name="Actions for n2").click()
    page.get_by_role("menuitem", name="Make the main node").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("It is n1 now")
    check_screen(page, "nodes-main")
    dialog.get_by_role("button", name="Save").click()
    expect(page.get_by_role("row").filter(has=badge)).to_contain_text("n2")

    page.get_by_role("button", name="Actions for n2").click()
    page.get_by_role("menuitem", name="Make the main node").click()
    dialog.get_by_role("checkbox").check()
    dialog.get_by_role("button", name="Save").click()
    expect(badge).to_have_count(0)
    assert first.client.get("/v1/main-node")["wait_for_both"]

    first.client.call("PUT", "/v1/buckets/photos")
    visit(page, "/files/photos")
    page.get_by_role("button", name="Copies").click()
    check_screen(page, "files-copies")
    dialog.get_by_role("button", name=re.compile("Allow")).click()
    expect(page.get_by_text("One copy allowed")).to_be_visible()
