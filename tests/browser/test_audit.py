"""The audit log in the dashboard."""

import pytest
from playwright.sync_api import expect

from daemon.client import segment
from mesh.errors import FreecloudError
from tests.e2e.browser import check_screen, visit
from tests.e2e.cluster import wait_until

MARKUP = "<img src=x onerror=alert(1)>"


def test_the_owner_finds_a_sign_in_and_a_change_on_another_node(page, mesh):
    with pytest.raises(FreecloudError):
        mesh.nodes[1].client.delete(f"/v1/apps/{segment(MARKUP)}")
    wait_until("the entry is copied", lambda: mesh.nodes[0].client.get("/v1/audit", search="<img")["entries"])
    visit(page, "/operations/audit")
    entries = page.get_by_role("list", name="Audit log").get_by_role("listitem")
    expect(entries.filter(has_text="Sign in with a link").first).to_contain_text("from 127.0.0.1")
    check_screen(page, "operations-audit")
    page.get_by_role("searchbox", name="Search the audit log").fill("<img")
    page.get_by_role("button", name="Search", exact=True).click()
    expect(entries).to_have_count(1)
    expect(entries).to_contain_text("<img src")
    expect(entries).to_contain_text(f"the local owner from local socket at {mesh.nodes[1].name}")
