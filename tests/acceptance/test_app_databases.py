"""An app has its database by one line: the guestbook, as whoever opens its page uses it."""

from __future__ import annotations

import http.client
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster
from tests.e2e.sql import ask, psql

GUESTBOOK = Path(__file__).resolve().parents[2] / "examples" / "guestbook" / "app.yaml"


def sign(node: Daemon, name: str, line: str = "hello", **others: str) -> int:
    """Open the page and send its form, as a browser does; `others` is what somebody else would send."""
    host, _, port = node.addresses["ingress"].rpartition(":")
    headers = {"Host": f"guestbook.localhost:{port}"}
    connection = http.client.HTTPConnection(host, int(port), timeout=30)
    try:
        connection.request("GET", "/", headers=headers)
        page = connection.getresponse()
        headers["Cookie"] = (page.headers["Set-Cookie"] or "").partition(";")[0]
        token = re.search(r'name="token" value="([^"]+)"', page.read().decode())
        assert token is not None
        form = urlencode({"token": token[1], "name": name, "line": line} | others)
        connection.request("POST", "/", form, headers)
        return connection.getresponse().status
    finally:
        connection.close()


@pytest.fixture(scope="module")
def guestbook(uplink: None) -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)  # an app's own user passes through
    try:
        with cluster(folder) as made:
            made.start(2)
            deployed = made.nodes[0].run("deploy", "--manifest", str(GUESTBOOK))
            assert deployed.status == 0, deployed.err
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def test_an_app_has_its_database_by_one_line_whichever_node_answers(guestbook: Cluster) -> None:
    first, second = guestbook.nodes
    assert [sign(first, "Ada"), sign(second, "Grace", "<script>")] == [303, 303]
    for node in guestbook.nodes:
        assert json.loads(node.get("guestbook", "/lines")[2])["lines"] == [["Grace", "<script>"], ["Ada", "hello"]]
        assert b"<script>" not in node.get("guestbook")[2]
    assert sign(first, "Eve", token="guessed") == 403
    assert sign(first, "") == 400


def test_an_apps_role_has_its_own_tables_and_nobody_elses(guestbook: Cluster) -> None:
    first, second = guestbook.nodes
    ask(first, "CREATE TABLE private (word text)")
    mine = second.run("db", "query", "SELECT count(*) > 0 AS mine FROM guests", "--csv", "--role", "app_guestbook")
    assert (mine.status, mine.out) == (0, "mine\nt\n"), mine.err
    for refused in ("SELECT * FROM private", "CREATE TABLE public.other (id int)", "CREATE ROLE other"):
        done = second.run("db", "query", refused, "--role", "app_guestbook")
        assert (done.status, "permission denied" in done.err) == (4, True), done.err


def test_a_removal_can_be_previewed_and_asks_first_if_that_is_turned_on(guestbook: Cluster) -> None:
    node = guestbook.nodes[1]
    node.client.post("/v1/apps/guestbook/secrets", {"values": {"MAIL_KEY": "heron"}})
    node.client.post("/v1/domains", {"name": "guests.example.com", "app": "guestbook"})
    preview, asked = (node.run("apps", "remove", "guestbook", flag) for flag in ("--dry-run", "--confirm"))
    assert (preview.status, asked.status) == (0, 4), (preview, asked)
    for lost in ("release 1", "domain guests.example.com"):
        assert f"would delete {lost}" in preview.out
    assert "would keep the secret MAIL_KEY" in preview.out  # with its tables
    assert preview.out in asked.err and "heron" not in asked.err
    assert node.client.get("/v1/apps/guestbook")["release"] == 1


def test_the_password_of_an_app_that_was_removed_lets_nobody_in_and_its_tables_stay(guestbook: Cluster) -> None:
    first, second = guestbook.nodes
    found = first.run("apps", "exec", "guestbook", "--", "python", "-c", "import os; print(os.environ['DATABASE_URL'])")
    url = next(word for word in found.out.split() if word.startswith("postgresql://"))
    for mode in ("disable", "require"):
        assert psql(f"{url}?sslmode={mode}", "SELECT current_user, current_schema") == "app_guestbook|app_guestbook\n"
    done = second.run("apps", "remove", "guestbook")
    assert done.status == 0 and "deleted release 1" in done.out and "schema app_guestbook stay" in done.out, done
    refused = subprocess.run(["psql", url, "-c", "SELECT 1"], capture_output=True, text=True)
    assert "password authentication failed" in refused.stderr
    assert ask(first, "SELECT count(*) FROM app_guestbook.guests", "--csv") == "count\n2\n"
