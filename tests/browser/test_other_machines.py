"""The dashboard in a browser on one machine, with nodes on others. Each machine is a network namespace."""

import hashlib
import os
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
from playwright.sync_api import expect

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from tests.e2e.browser import chromium, new_page, sign_in, visit
from tests.e2e.cluster import wait_until
from tests.e2e.namespaces import missing, network_cluster

API = ("--http", "0.0.0.0:6780")
CONTENT = os.urandom(6 << 20)


@pytest.fixture
def machines(own_mesh):
    if reason := missing():
        pytest.skip(reason)
    with network_cluster(own_mesh.folder) as mesh:
        yield mesh


def browse(mesh, machine, steps):
    """Call `steps` with a page of a browser on this machine, whose user accepts the nodes' certificates."""

    def run():
        addresses = (node.host.address for node in mesh.nodes)
        with chromium(*addresses) as browser, new_page(browser, ignore_https_errors=True) as page:
            return steps(page)

    # A process inherits the network namespace of the thread that starts it.
    with ThreadPoolExecutor(1, initializer=machine.host.namespace._enter) as there:
        return there.submit(run).result()


def press(within, name):
    within.get_by_role("button", name=name, exact=True).click()


def upload(page, path):
    with page.expect_file_chooser() as chooser:
        press(page, "Upload files")
    chooser.value.set_files(path)


def saved(page, start):
    with page.expect_download() as download:
        start()
    return hashlib.sha256(Path(download.value.path()).read_bytes()).digest()


def test_a_machine_joins_with_the_pages_command_and_another_opens_a_share_link(machines, tmp_path):
    first = machines.add(*API)
    laptop, newcomer, friend = machines.strangers(3)
    first.client.call("PUT", "/v1/buckets/photos")
    (tmp_path / "trip.bin").write_bytes(CONTENT)

    def add_a_node_and_share(page):
        sign_in(page, first)
        visit(page, "/nodes")
        press(page, "Add node")
        press(page, "Create invite")
        page.get_by_label("Address of the new machine").fill(newcomer.host.address)
        page.get_by_label("Name", exact=True).fill("attic")
        join(newcomer, page.locator("[data-copy='join command']").inner_text())
        expect(page.get_by_role("dialog").get_by_role("status")).to_contain_text(re.compile("attic joined.*alive"))
        press(page, "Done")

        visit(page, "/files/photos")
        upload(page, tmp_path / "trip.bin")
        press(page, "Share trip.bin")
        press(page, "Create link")
        url = page.locator("[data-copy=link]").inner_text()
        expect(page.get_by_role("dialog")).not_to_contain_text("only on this computer")
        return url

    def open_link(page):
        return saved(page, lambda: page.evaluate("url => { location.href = url }", url))

    url = browse(machines, laptop, add_a_node_and_share)
    assert newcomer.client.get("/v1/nodes/attic")["addresses"]["mesh"] == f"{newcomer.host.address}:6700"
    assert url.startswith(f"https://{first.host.address}:6780/")
    assert browse(machines, friend, open_link) == hashlib.sha256(CONTENT).digest()


def join(machine, line):
    """Run the line in a shell of that machine, whose default state directory is the one that the test cleans up."""
    script = f'freecloud() {{ {shlex.join(map(str, machine.command))} "$@"; }}; {line}'
    environment = {key: value for key, value in os.environ.items() if not key.startswith("FREECLOUD_")}
    environment |= machine.environment | {"FREECLOUD_HOME": str(machine.home)}
    done = subprocess.run([*machine.prefix, "sh", "-c", script], env=environment, capture_output=True, timeout=120)
    assert done.returncode == 0, done.stderr


@pytest.mark.nightly
def test_an_upload_and_an_edit_survive_the_death_of_their_nodes(machines, tmp_path):
    nodes = [machines.add(*API) for _ in range(3)]
    machines.wait_voters()
    (laptop,) = machines.strangers(1)
    machines.nodes.remove(laptop)  # it runs no node that the mesh could wait for
    (tmp_path / "large.bin").write_bytes(CONTENT)

    def lose_a_node_in_each(page):
        sign_in(page, nodes[0])
        visit(page, "/sql/tables")  # a screen's script comes only from the first node
        expect(page.get_by_text("No tables yet")).to_be_visible()
        kill_during_upload(page, nodes[0], nodes[1], tmp_path / "large.bin")
        assert nodes[0].up().status == 0
        machines.settle()
        (serving,) = [node for node in nodes if page.get_by_text(f"Live via {node.name}").count()]
        kill_during_edit(page, serving, machines.rest(serving)[-1])

    browse(machines, laptop, lose_a_node_in_each)


def kill_during_upload(page, victim, other, path):
    other.client.call("PUT", "/v1/buckets/large")
    visit(page, "/files/large")
    devtools, network = page.context.new_cdp_session(page), {"offline": False, "latency": 0, "downloadThroughput": -1}
    devtools.send("Network.enable")
    devtools.send("Network.emulateNetworkConditions", {**network, "uploadThroughput": 100_000})
    upload(page, path)
    expect(page.get_by_role("progressbar", name="Upload of large.bin")).not_to_have_attribute("aria-valuenow", "0")
    victim.kill_daemon()
    devtools.send("Network.emulateNetworkConditions", {**network, "uploadThroughput": -1})
    expect(page.get_by_text("the connection to the node was lost")).to_be_visible()
    expect(page.get_by_text(re.compile(f"Live via (?!{victim.name})")).first).to_be_visible()
    wait_until("nothing of the file is listed", lambda: other.client.get("/v1/buckets/large")["objects"] == [])
    press(page, "Retry large.bin")
    assert saved(page, lambda: press(page, "Download large.bin")) == hashlib.sha256(CONTENT).digest()


def kill_during_edit(page, victim, other):
    dialog = page.get_by_role("dialog")
    with psycopg.connect(socket_url(Home(other.home)), autocommit=True) as connection:
        connection.execute("CREATE TABLE stock (id int PRIMARY KEY, item text); INSERT INTO stock VALUES (1, 'nails')")
        visit(page, "/sql/tables?database=freecloud&schema=public&table=stock")
        press(page, "Edit row 1")
        dialog.get_by_label("item", exact=True).fill("screws")
        with connection.transaction(force_rollback=True):  # its lock keeps the page's UPDATE from ending
            connection.execute("SELECT FROM stock FOR UPDATE")
            with page.expect_response(lambda response: "UPDATE" in (response.request.post_data or "")):
                press(dialog, "Save")
            victim.kill_daemon()
            expect(dialog.get_by_role("alert")).to_contain_text("the connection to the node was lost")
        expect(page.get_by_text(re.compile(f"Live via (?!{victim.name})")).first).to_be_attached()
        expect(dialog.get_by_label("item", exact=True)).to_have_value("screws")
        press(dialog, "Save")
        expect(page.get_by_text("Saved the row.")).to_be_visible()
        assert connection.execute("TABLE stock").fetchall() == [(1, "screws")]
