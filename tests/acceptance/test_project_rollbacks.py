"""Failed updates of compose projects and the way back, on real daemons with busybox containers."""

from __future__ import annotations

import json

import pytest

from tests.acceptance.test_projects import (  # noqa: F401 - two fixtures
    MISSING,
    SERVE,
    deploy,
    inside,
    mesh,
    node,
    page,
    projects,
    states,
    write,
)
from tests.e2e.cluster import wait_until
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

WIKI = f"""
services:
  db:
    image: box:1
    command: [sh, -c, "test -f /data/schema || echo 1 > /data/schema; echo $$MODE > /www/index.html; {SERVE}"]
    environment: {{MODE: "$MODE"}}
    volumes: [data:/data]
    ports: ["18091:8000"]
  web:
    image: box:1
    command: [sh, -c, "$START; grep -q 1 /data/schema || exit 1; {SERVE}"]
    volumes: [data:/data]
    ports: ["18092:8000"]
    depends_on: [db]
volumes:
  data:
"""


def test_a_failed_migration_is_undone_with_the_command_that_the_deploy_prints(node, tmp_path):  # noqa: F811
    wiki = write(tmp_path / "wiki", {"compose.yaml": WIKI, ".env": "MODE=old\nSTART=true\n"})
    deploy(node, wiki)
    assert node.run("projects", "rollback", "wiki", "--yes").status == 3
    write(wiki, {".env": "MODE=new\nSTART=echo 2 > /data/schema\n"})
    write(wiki, {"compose.yaml": WIKI.replace("services:", "services:\n  extra: {image: 'box:1'}")})
    assert deploy(node, wiki, status=1) == {"extra": "healthy", "db": "healthy", "web": "failed"}
    again = node.run("deploy", str(wiki), "--compose")
    print(again.err, again.out)
    assert "which is down too" in again.err
    assert again.err.splitlines()[-1].split() == ["freecloud", "projects", "rollback", "wiki", "--to", "1"]

    unasked = node.run("projects", "rollback", "wiki")
    assert (unasked.status, "everything written to wiki-db/data since" in unasked.err) == (2, True), unasked.err
    preview = node.run("projects", "rollback", "wiki", "--dry-run", "--json")
    assert not misfits_printed("projects rollback --dry-run", preview.out)
    assert [each["action"] for each in preview.json["services"]] == ["roll-back", "remove", "keep"]
    assert inside(node, "wiki-db", "cat", "/data/schema") == "2\n"
    assert any(change.startswith("uses: ") for change in preview.json["services"][0]["changes"])

    last = projects(node, "rollback", "wiki", "--yes")
    assert states(last) == {"db": "healthy", "extra": "removed", "web": "healthy"}
    assert (inside(node, "wiki-web", "cat", "/data/schema"), page(node, "wiki-db")) == ("1\n", "old\n")
    write(wiki, {"compose.yaml": WIKI, ".env": "MODE=old\nSTART=true\n"})
    assert set(deploy(node, wiki).values()) == {"unchanged"}

    undone = node.run(*last["rollback"].split()[1:], "--yes")
    print(undone.err, undone.out)
    assert (undone.status, inside(node, "wiki-db", "cat", "/data/schema"), page(node, "wiki-db")) == (1, "2\n", "new\n")

    lines = node.client.lines("POST", "/v1/projects/wiki/rollback", body={"to": 1})
    next(lines)
    lines.close()
    wait_until("the rollback ends without its client", lambda: node.get("wiki-db", "/")[2] == b"old\n", 180)
    assert inside(node, "wiki-db", "cat", "/data/schema") == "1\n"


SITE = f"""
services:
  db:
    image: box:1
    volumes: [data:/data]
  web:
    image: box:1
    command: [sh, -c, "$START; {SERVE}"]
    volumes: [media:/media, ./index.cgi:/index.cgi:ro]
    ports: ["18093:8000"]
    x-freecloud: {{rollout: {{deadline: $DEADLINE}}}}
volumes:
  data: {{x-freecloud: {{replicate: false}}}}  # the test takes its folder away
  media:
"""
BROKEN_PAGE = "#!/bin/sh\nprintf 'Status: 500 Error\\r\\n\\r\\n'\n"
BREAK = "rm /www/index.html; mkdir /www/cgi-bin; cp /index.cgi /www/cgi-bin; chmod +x /www/cgi-bin/index.cgi"


def test_a_broken_front_page_is_rolled_back_and_every_volume_was_saved(mesh, node, tmp_path):  # noqa: F811
    files = {"compose.yaml": SITE, ".env": "START=true\nDEADLINE=60s\n", "index.cgi": BROKEN_PAGE}
    site = write(tmp_path / "site", files)
    deploy(node, site)
    before = page(node, "site-web")
    write(site, {".env": f"START={BREAK}\nDEADLINE=15s\n"})
    done = node.run("deploy", str(site), "--compose", "--json")
    last = json.loads(done.out.splitlines()[-1])
    assert states(last) == {"db": "unchanged", "web": "rolled-back"}
    assert "the front page returns 500" in last["services"][1]["detail"]
    assert page(node, "site-web") == before
    for app in ("site-db", "site-web"):
        snapshots = node.client.get(f"/v1/volumes/{app}/snapshots")["snapshots"]
        assert [each["reason"] for each in snapshots].count("deploy") == 1

    assert deploy(node, site, "--no-page-check") == {"db": "unchanged", "web": "healthy"}
    inside(node, "site-db", "touch", "/data/later")
    assert set(states(projects(node, "rollback", "site", "--keep-data", "--yes")).values()) == {"healthy"}
    assert (page(node, "site-web"), inside(node, "site-db", "ls", "/data")) == (before, "later\n")

    assert node.run("apps", "stop", "site-db").status == 0
    for folder in [path for each in mesh.nodes for path in each.home.glob("volumes/site-db/containers/data.*")]:
        folder.rename(tmp_path / folder.name)
    write(site, {".env": "START=true; true\nDEADLINE=60s\n"})
    done = node.run("deploy", str(site), "--compose")
    assert (done.status, "warning: db: continuing without a new snapshot" in done.err) == (0, True), done.err
    assert "no snapshot of site-db/data" in node.run("projects", "rollback", "site", "--dry-run").out


def test_a_project_is_cloned_renamed_and_restored_after_its_removal(node, tmp_path):  # noqa: F811
    def succeed(*words):
        done = node.run(*words)
        assert done.status == 0, done.out + done.err

    def shell(app, script):  # an app restarts once, when its imported volume becomes replicated
        return wait_until(f"{app} to answer", lambda: node.run("apps", "exec", app, "--", "sh", "-c", script).out)

    compose = WIKI.replace("18091", "18096").replace("18092", "18097")
    deploy(node, write(tmp_path / "docs", {"compose.yaml": compose, ".env": "MODE=live\nSTART=true\n"}))
    inside(node, "docs-web", "sh", "-c", "echo first > /data/note")

    succeed("apps", "clone", "docs", "trial")
    succeed("secrets", "set", "MODE=copy", "--app", "trial-db")
    succeed("projects", "start", "trial")
    assert shell("trial-web", "cat /data/note") == "first\n"
    assert shell("trial-web", "rm -f /data/note; wget -qO- http://db:8000/") == "copy\n"
    assert not any(each["published"] for each in node.client.get("/v1/projects/trial")["services"])

    succeed("apps", "rename", "docs", "manual")
    succeed("projects", "rm", "manual")
    succeed("apps", "restore", "manual", "--yes")
    assert shell("manual-web", "cat /data/note") == "first\n"
    assert shell("manual-web", "wget -qO- http://db:8000/") == "live\n"
    assert all(each["published"] for each in node.client.get("/v1/projects/manual")["services"])
