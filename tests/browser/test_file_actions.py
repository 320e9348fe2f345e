"""Previews, renaming, selections and old versions on the files screen."""

import gzip
import io
import zipfile
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit

AWKWARD = "<img src=x onerror=alert(1)> `a` 100%25 #1?ü.txt"
SCRIPT = "<script>top.document.title = 'ran'</script>"
SVG = f"""<svg xmlns="http://www.w3.org/2000/svg" width="480" height="240" onload="top.document.title = 'ran'">
{SCRIPT}<circle cx="240" cy="120" r="100" fill="teal"/></svg>"""


def _path(bucket, key):
    return f"/v1/buckets/{bucket}/{quote(key, safe='')}"


def _put(node, bucket, key, content, kind="application/octet-stream", **headers):
    content = content.encode() if isinstance(content, str) else content
    node.client.send_file("PUT", _path(bucket, key), io.BytesIO(content), kind=kind, headers=headers)


def _bucket(node, bucket, files, versioning=False):
    node.client.call("PUT", f"/v1/buckets/{bucket}")
    if versioning:
        node.client.call("PATCH", f"/v1/buckets/{bucket}", body={"versioning": "on"})
    for key, content in files.items():
        _put(node, bucket, key, content)


def _contents(node, bucket):
    keys = [each["key"] for each in node.client.get(f"/v1/buckets/{bucket}")["objects"]]
    return {key: b"".join(node.client.content("GET", _path(bucket, key))).decode() for key in keys}


def _click(within, name):
    within.get_by_role("button", name=name, exact=True).click()


def _menu(page, name, item):
    _click(page, f"More actions for {name}")
    page.get_by_role("menuitem", name=item).click()


def _select(page, names, action):
    for name in names:
        page.get_by_role("checkbox", name=f"Select {name}", exact=True).check()
    _click(page.get_by_role("group", name="Selection"), action)


def _downloaded(page, button):
    with page.expect_download() as download:
        button.click()
    return download.value.suggested_filename, Path(download.value.path()).read_bytes()


def test_previews_are_bounded_and_run_no_script(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    files = {"shot.png": page.screenshot(), "logo.svg": SVG, "long.log": "ü\n" * 100_000, "data.bin": bytes(range(256))}
    _bucket(node, "previews", files | {"broken.png": "no image", "huge.jpg": bytes(11 << 20)})
    _put(node, "previews", "page.html", SCRIPT, "text/html")
    _put(node, "previews", "packed.txt", gzip.compress(b"line\n" * 4_000_000), **{"Content-Encoding": "gzip"})
    visit(page, "/files/previews")
    for name, width in (("shot.png", page.viewport_size["width"]), ("logo.svg", 480)):
        _click(page, name)
        expect(dialog.get_by_role("img")).to_have_js_property("naturalWidth", width)
        assert dialog.get_by_role("img").get_attribute("src").startswith("data:image/")
        page.keyboard.press("Escape")
    for name, text in {
        "page.html": SCRIPT,
        "long.log": "The preview ends after 128 KiB",
        "packed.txt": "The preview ends after 128 KiB",
        "data.bin": "This kind of file has no preview",
        "broken.png": "cannot display this image",
        "huge.jpg": "Images over 10 MiB have no preview",
    }.items():
        _click(page, name)
        expect(dialog).to_contain_text(text)
        assert len(dialog.inner_text()) < 140_000 and "\ufffd" not in dialog.inner_text()
        page.keyboard.press("Escape")
    assert page.title() != "ran"


def test_files_and_folders_are_renamed_without_replacing_or_losing_any(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    _bucket(node, "renaming", {"a": "a", "taken": "taken", "trip/1": "1", "trip/deep/2": "2", "tripod": "3"})
    visit(page, "/files/renaming")
    _menu(page, "a", "Rename")
    dialog.get_by_label("New name").fill("taken")
    _click(dialog, "Rename")
    expect(dialog.get_by_role("alert")).to_contain_text("an object with that key exists")
    dialog.get_by_label("New name").fill(AWKWARD)
    _click(dialog, "Rename")
    expect(page.get_by_role("button", name=AWKWARD, exact=True)).to_be_visible()

    _menu(page, "trip/", "Rename")
    dialog.get_by_label("New name").fill("trip/inside")
    expect(dialog).to_contain_text("cannot move into itself")
    dialog.get_by_label("New name").fill("2026")
    expect(dialog).to_contain_text("freecloud storage mv trip/ 2026 --bucket renaming")
    _click(dialog, "Rename")
    expect(page.get_by_role("link", name="2026/")).to_be_visible()

    _menu(page, "tripod", "Rename")
    _put(node, "renaming", "tripod", "newer")
    dialog.get_by_label("New name").fill("stand")
    _click(dialog, "Rename")
    expect(dialog.get_by_role("alert")).to_contain_text("replaced after it was listed")
    expected = {AWKWARD: "a", "taken": "taken", "2026/1": "1", "2026/deep/2": "2", "tripod": "newer"}
    assert _contents(node, "renaming") == expected


def test_a_selection_is_downloaded_moved_and_deleted_and_failures_are_named(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    failed = dialog.get_by_role("list", name="Failed files").get_by_role("listitem")
    files = {AWKWARD: "1", "b": "2" * 100_000, "dir/c": "3", "dir/empty/": ""}
    _bucket(node, "several", files | {"dir/../../out": "4", f"to/{AWKWARD}": "taken", "stays": "5"})
    visit(page, "/files/several")
    _select(page, [AWKWARD, "b", "dir/"], "Download")
    name, content = _downloaded(page, dialog.get_by_role("button", name="Download"))
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        assert (name, {each: archive.read(each).decode() for each in archive.namelist()}) == ("several.zip", files)
    expect(failed).to_contain_text(["dir/../../out"])
    _click(dialog, "Cancel")

    _select(page, [], "Move")
    dialog.get_by_label("To folder").fill("/to/")
    _click(dialog, "Move")
    expect(dialog.get_by_role("alert")).to_contain_text("1 of 5 files was not moved")
    expect(failed).to_contain_text([AWKWARD])
    assert dialog.locator("img").count() == 0
    _click(dialog, "Cancel")
    moved = {"to/b": files["b"], "to/dir/c": "3", "to/dir/empty/": "", "to/dir/../../out": "4"}
    assert _contents(node, "several") == moved | {AWKWARD: "1", f"to/{AWKWARD}": "taken", "stays": "5"}

    expect(page.get_by_text("1 selected")).to_be_visible()
    _select(page, ["to/"], "Delete")
    _put(node, "several", AWKWARD, "newer")
    _click(dialog, "Delete")
    expect(failed).to_contain_text(["replaced or deleted after it was listed"])
    assert _contents(node, "several") == {AWKWARD: "newer", "stays": "5"}


@pytest.mark.nightly
def test_an_object_with_a_content_encoding_is_saved_as_it_is_stored(page, mesh):
    node, packed = mesh.nodes[0], gzip.compress(b"a,b\n" * 100)
    _bucket(node, "encoded", {})
    for key in ("rows.csv.gz", "page.txt"):
        _put(node, "encoded", key, packed, "text/plain", **{"Content-Encoding": "gzip"})
    visit(page, "/files/encoded")
    assert _downloaded(page, page.get_by_role("button", name="Download page.txt")) == ("page.txt", packed)
    _select(page, ["rows.csv.gz", "page.txt"], "Download")
    _, content = _downloaded(page, page.get_by_role("dialog").get_by_role("button", name="Download"))
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        assert [archive.read(each) for each in archive.namelist()] == [packed, packed]
    assert b"".join(node.client.content("GET", _path("encoded", "rows.csv.gz"))) == packed

    def open_link(key):
        url = node.client.post("/v1/shares", {"bucket": "encoded", "key": key, "life_ms": 600_000})["url"]
        page.evaluate("url => { location.href = url }", url)

    with page.expect_download() as download:
        open_link("rows.csv.gz")
    assert Path(download.value.path()).read_bytes() == packed
    open_link("page.txt")
    expect(page.locator("body")).to_contain_text("a,b")


def test_versions_are_downloaded_restored_and_deleted_and_deleted_files_come_back(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    _bucket(node, "history", {AWKWARD: "first", f"{AWKWARD}.bak": "other", "dir/gone": "gone", "back": "old"})
    visit(page, "/files/history")
    _click(page, "Versioning")
    _click(dialog, "Turn on")
    expect(page.get_by_text("Versioned", exact=True)).to_be_visible()
    _put(node, "history", AWKWARD, "second")
    _menu(page, AWKWARD, "Versions")
    rows = dialog.locator("tbody tr")
    expect(rows).to_have_count(2)
    assert _downloaded(page, dialog.get_by_role("button", name="Download version null"))[1] == b"first"
    _click(dialog, "Restore version null")
    _click(page, "Restore version")
    expect(rows).to_have_count(3)
    assert _contents(node, "history")[AWKWARD] == "first"
    rows.first.get_by_role("button", name="Delete").click()
    _click(page, "Delete version")
    expect(rows).to_have_count(2)
    _click(dialog, "Close")

    for key in ("dir/gone", "back"):
        node.client.delete(_path("history", key))
    _click(page, "Deleted files")
    _click(page, "Restore dir/")
    _click(dialog, "Restore folder")
    expect(page.get_by_role("table", name="Deleted files").locator("tbody tr")).to_have_count(1)
    _click(page, "Restore back")
    _put(node, "history", "back", "new")
    _click(dialog, "Restore file")
    expect(dialog.get_by_role("alert")).to_contain_text("after it was listed")
    expected = {AWKWARD: "second", f"{AWKWARD}.bak": "other", "dir/gone": "gone", "back": "new"}
    assert _contents(node, "history") == expected


def test_a_replaced_file_a_deleted_folder_and_a_removed_bucket_come_back(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    files = {"note": "good", "trip/a": "1", "trip/day/b": "2"}
    _bucket(node, "mistakes", files)
    _put(node, "mistakes", "note", "bad")
    visit(page, "/files/mistakes")
    _menu(page, "note", "Versions")
    assert _downloaded(page, dialog.get_by_role("button", name="Download version old-"))[1] == b"good"
    dialog.get_by_role("button", name="Restore version old-").click()
    _click(page, "Restore version")
    expect(dialog.locator("tbody tr")).to_have_count(3)
    _click(dialog, "Close")

    _click(page, "Delete trip/")
    _click(dialog, "Delete folder")
    _click(page, "Deleted files")
    _click(page, "Restore trip/")
    expect(dialog.get_by_role("status").first).to_contain_text("This restores 2 files")
    _click(dialog, "Restore folder")
    expect(page.get_by_text("No deleted files")).to_be_visible()
    assert _contents(node, "mistakes") == files

    for key in files:
        node.client.delete(_path("mistakes", key))
    node.client.delete("/v1/buckets/mistakes")
    visit(page, "/files")
    _click(page, "Restore mistakes")
    _click(dialog, "Restore bucket")
    expect(dialog).to_have_count(0)
    assert _contents(node, "mistakes") == files


@pytest.mark.nightly
def test_old_copies_are_purged_and_a_bucket_with_only_old_versions_is_removed(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    _bucket(node, "leftovers", {"a": "1"})
    _put(node, "leftovers", "a", "2")
    visit(page, "/files/leftovers")
    _click(page, "Deleted files")
    _click(page, "Old copies")
    check_screen(page, "files-old-copies")
    _click(dialog, "Delete them")
    _click(dialog, "Delete permanently")
    _click(page, "Old copies")
    expect(dialog).to_contain_text("0 old copies")
    _click(dialog, "Turn off")
    _click(page, "Versioning")
    _click(dialog, "Turn on")
    expect(dialog).to_have_count(0)
    node.client.delete(_path("leftovers", "a"))
    visit(page, "/files")
    _click(page, "Remove leftovers")
    dialog.get_by_label("Delete the old versions").check()
    _click(dialog, "Remove bucket")
    expect(dialog).to_have_count(0)
    listed = node.client.get("/v1/buckets", name="leftovers")
    assert (listed["buckets"], listed["removed"]) == ([], [])


@pytest.mark.nightly
def test_a_read_only_sign_in_gets_no_action_on_files(blank_page, mesh):
    page, node = blank_page, mesh.nodes[0]
    _bucket(node, "guarded", {"private.txt": "a"}, versioning=True)
    sign_in(page, node, "--scope", "read")
    visit(page, "/files/guarded")
    expect(page.get_by_text("browse, upload and download files")).to_be_visible()
    for name in ("Versioning", "New folder", "Upload files"):
        expect(page.get_by_role("button", name=name)).to_be_disabled()
    expect(page.get_by_role("main")).not_to_contain_text("private.txt")


@pytest.mark.nightly
def test_long_lists_of_versions_and_deleted_files_come_in_pages(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    _bucket(node, "long-history", {f"gone/{number:03}": "x" for number in range(105)}, versioning=True)
    for number in range(105):
        _put(node, "long-history", "busy", str(number))
    visit(page, "/files/long-history")
    _click(page, "Delete gone/")
    _click(dialog, "Delete folder")
    _menu(page, "busy", "Versions")
    _click(dialog, "Older")
    expect(dialog.locator("tbody tr")).to_have_count(5)
    dialog.get_by_role("button", name="Restore").last.click()
    _click(page, "Restore version")
    expect(dialog.locator("tbody tr")).to_have_count(100)
    assert _contents(node, "long-history") == {"busy": "0"}
    _click(dialog, "Close")
    _click(page, "Deleted files")
    page.get_by_role("link", name="gone/").click()
    rows = page.get_by_role("table", name="Deleted files").locator("tbody tr")
    expect(rows).to_have_count(100)
    _click(page, "Look for more")
    expect(rows).to_have_count(105)


@pytest.mark.nightly
def test_the_screens_are_accessible(page, mesh):
    node, dialog = mesh.nodes[0], page.get_by_role("dialog")
    files = {"logo.svg": SVG, "notes.md": "draft", "old/notes.md": "taken", "old/report.pdf": "x"}
    _bucket(node, "assets", files, versioning=True)
    _put(node, "assets", "notes.md", "# Notes\n\n" + "A line of text that is long enough to wrap on a phone.\n" * 40)
    node.client.delete(_path("assets", "old/report.pdf"))
    visit(page, "/files/assets")
    for name, role in (("logo.svg", "img"), ("notes.md", "region")):
        _click(page, name)
        expect(dialog.get_by_role(role)).to_be_visible()
        check_screen(page, f"files-preview-{role}")
        page.keyboard.press("Escape")
    for item in ("Rename", "Versions"):
        _menu(page, "notes.md", item)
        expect(dialog.locator("input, table")).to_be_visible()
        check_screen(page, f"files-{item.lower()}")
        page.keyboard.press("Escape")
    _select(page, ["logo.svg", "notes.md"], "Move")
    dialog.get_by_label("To folder").fill("old")
    _click(dialog, "Move")
    expect(dialog.get_by_role("alert")).to_be_visible()
    check_screen(page, "files-move-failed")
    page.keyboard.press("Escape")
    check_screen(page, "files-selection")
    _click(page, "Deleted files")
    expect(page.get_by_role("button", name="Restore old/")).to_be_visible()
    check_screen(page, "files-deleted")
