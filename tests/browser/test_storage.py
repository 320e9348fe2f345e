"""Access keys, public buckets and remotes on the files screens."""

import secrets
import shlex

import httpx
import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit
from tests.e2e.cluster import wait_until
from tests.e2e.http_double import HttpDouble
from tests.e2e.s3 import s3_client
from tests.e2e.storage_double import BUCKET, json_response
from tests.e2e.supabase import SupabaseDouble


def _status(url):
    return httpx.get(url, trust_env=False, timeout=60).status_code


def _set_public(page, is_public):
    page.get_by_role("button", name="Public access").click()
    page.get_by_role("checkbox", name="Public Anyone").set_checked(is_public)
    page.get_by_role("button", name="Save").click()


def test_a_key_is_created_shown_once_and_removed(page, mesh):
    visit(page, "/files")
    page.get_by_role("button", name="Create key").click()
    page.get_by_label("Name").fill("<b>nightly</b>")
    page.get_by_role("textbox", name="Buckets").fill("keyed-a, keyed-b")
    page.keyboard.press("Enter")
    words = shlex.split(page.locator("[data-copy=variables]").inner_text())
    variables = dict(word.split("=", 1) for word in words if word != "export")
    check_screen(page, "storage-new-key")
    page.get_by_role("button", name="Done").click()

    key = {"access_key_id": variables["AWS_ACCESS_KEY_ID"], "secret_access_key": variables["AWS_SECRET_ACCESS_KEY"]}
    client = s3_client(mesh.nodes[0], key, endpoint=variables["AWS_ENDPOINT_URL"])
    client.put_object(Bucket="keyed-b", Key="a", Body=b"1")
    link = client.generate_presigned_url("get_object", {"Bucket": "keyed-b", "Key": "a"})
    assert _status(link) == 200
    row = page.get_by_role("row").filter(has_text=key["access_key_id"])
    expect(row).to_contain_text("<b>nightly</b>")
    expect(page.get_by_role("link", name="keyed-a")).to_be_visible()
    assert key["secret_access_key"] not in page.content()

    row.get_by_role("button").click()
    page.get_by_role("dialog").get_by_role("button", name="Remove key").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(row).to_have_count(0)
    wait_until("the key is refused", lambda: _status(link) == 403)


def test_a_bucket_is_made_public_and_private_again(page, mesh):
    node = mesh.nodes[0]
    node.client.call("PUT", "/v1/buckets/published")
    node.client.call("PUT", "/v1/buckets/published/a.json", body={})
    visit(page, "/files/published")
    _set_public(page, True)
    url = page.locator("[data-copy='public URL']").inner_text() + "a.json"
    wait_until("the file is public", lambda: _status(url) == 200)

    visit(page, "/files")
    expect(page.get_by_role("row").filter(has_text="published")).to_contain_text("Public")
    visit(page, "/files/published")
    _set_public(page, False)
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.locator("[data-copy='public URL']")).to_have_count(0)
    wait_until("the file is private", lambda: _status(url) == 403)


@pytest.mark.nightly
def test_a_website_shows_the_error_of_its_cdn(blank_page, own_mesh):
    page, node = blank_page, own_mesh.start(1)[0]
    node.client.call("PUT", "/v1/buckets/site")
    sign_in(page, node)
    visit(page, "/files/site")
    page.get_by_role("button", name="Public access").click()
    page.get_by_role("checkbox", name="Public Anyone").check()
    page.get_by_role("checkbox", name="Website").check()
    page.get_by_label("Cache time").fill("600")
    check_screen(page, "storage-public-dialog")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Public website", exact=True)).to_be_visible()
    expect(page.get_by_text("10 min in a CDN")).to_be_visible()
    with HttpDouble() as cdn:  # it answers PURGE with 501
        node.client.call("PUT", "/v1/cdn/site", body={"urls": [cdn.url]})
        node.client.call("PUT", "/v1/buckets/site/index.html", body={})
        page.reload()
        expect(page.get_by_role("link", name=cdn.url)).to_be_visible()
        expect(page.get_by_text("returned 501")).to_be_visible()
        check_screen(page, "storage-public")


@pytest.mark.nightly
def test_a_remote_shows_its_use_and_its_error_as_text(blank_page, own_mesh):
    page, node = blank_page, own_mesh.start(1)[0]
    node.environment = {**node.environment, "FREECLOUD_VAULT_PASSPHRASE": "correct horse battery staple"}
    node.client.call("PUT", "/v1/buckets/copied")
    sign_in(page, node)
    visit(page, "/files")
    expect(page.get_by_text("No remotes yet")).to_be_visible()
    with SupabaseDouble() as service:
        node.client.call("PUT", "/v1/buckets/copied/a", body={"text": secrets.token_hex(300_000)})
        flags = "--endpoint", service.url, "--bucket", BUCKET, "--cap", "2Mi"
        added = node.run("storage", "remote", "add", "supabase", *flags, stdin=service.credential["key"])
        assert added.status == 0, added.err
        remotes = page.get_by_role("list", name="Remotes")
        expect(remotes).to_contain_text("KiB of 2 MiB")
        expect(remotes).to_contain_text("up to date")

        service.script.extend([json_response(540, {"message": "<img src=x> is paused"})] * 1000)
        node.client.call("PUT", "/v1/buckets/copied/b", body={"text": secrets.token_hex(300_000)})
        expect(remotes).to_contain_text("<img src=x> is paused")
        assert page.locator("main img").count() == 0

        node.client.delete("/v1/buckets/copied/a")
        expect(page.get_by_text("Removed files still take")).to_be_visible()
        check_screen(page, "storage-remotes")
