"""The Operations screens: backups, the managed PostgreSQL server, and destinations of alerts and telemetry."""

import re
import threading
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import expect

from daemon.monitoring.export.kinds import KINDS
from tests.acceptance.test_api_tls import share_link
from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.e2e.cluster import WAIT_S, freecloud, wait_until
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.e2e.otlp import OtlpDouble
from tests.e2e.receivers import SECRET_PATH, Reply, webhook_double
from tests.e2e.s3_multipart_double import S3MultipartDouble
from tests.e2e.storage_double import BUCKET
from tests.tools.postgres_mirror import mirror_environment

SCHEDULE, COVERAGE = "/v1/backup/schedule", "/v1/backup/coverage"
MARKUP = "<img src=x onerror=alert(1)>"
SECRET = "secret-5d41402abc4b2a76"


def backup(node, *words):
    extra = {"FREECLOUD_BACKUP_PASSPHRASE": "correct horse battery"}
    done = freecloud("backup", *map(str, words), "--json", home=node.home, extra=extra)
    assert done.status == 0, done.err
    return done.json


@pytest.fixture
def folder(mesh, tmp_path):
    """The destination of a schedule that n2 runs, and that is not due during the test."""
    (path := tmp_path / MARKUP).mkdir()
    backup(mesh.nodes[1], "schedule", "set", path, "--cron", "@yearly", "--keep", "1")
    yield path
    mesh.nodes[0].client.delete(SCHEDULE)


def test_a_backup_is_started_on_the_page_and_its_archive_verifies(page, mesh, folder):
    node, due = mesh.nodes[0], mesh.nodes[1].client.get(SCHEDULE)["schedule"]["next_at"]
    page.get_by_role("link", name="Operations").click()
    expect(page.get_by_text(str(folder), exact=True)).to_be_visible()
    page.get_by_role("button", name="Back up now").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("nothing is deleted")
    expect(dialog).to_contain_text("freecloud backup schedule run")
    dialog.get_by_role("button", name="Start backup").click()
    expect(page.get_by_text("The backup succeeded")).to_be_visible()

    (archive,) = folder.glob("*.fcbackup")
    assert backup(node, "verify", archive)["mesh"] == node.status()["mesh"]["id"]
    assert node.client.get(SCHEDULE)["schedule"]["next_at"] == due
    expect(page.get_by_role("group", name="Last success")).to_contain_text("on n2")
    expect(page.get_by_role("table", name="Archives")).to_contain_text(archive.name)
    check_screen(page, "operations-backups")
    page.get_by_role("button", name="Back up now").click()
    expect(dialog).to_contain_text("This deletes the oldest archive")
    dialog.get_by_role("button", name="Cancel").click()

    away = folder.rename(folder.with_name("away"))
    expect(page.get_by_text("Needs attention")).to_be_visible()
    expect(page.get_by_text(f"backup cannot find {folder} on n2: it does not exist")).to_be_visible()
    folder.mkdir()  # as a mount point without its disk
    expect(page.get_by_text("on n2: it is not on the disk that the schedule was set for")).to_be_visible()
    away.rename(folder)
    expect(page.get_by_text("Backed up", exact=True)).to_be_visible()


@pytest.mark.nightly
def test_the_schedule_is_changed_after_it_names_the_backups_that_would_go(page, mesh, folder):
    node = mesh.nodes[0]
    backup(node, "schedule", "change", "--keep", "5")
    for _ in range(2):
        backup(node, "schedule", "run")
    visit(page, "/operations")
    page.get_by_role("button", name="Change schedule").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("button", name="Save")).to_be_disabled()
    dialog.get_by_label("Newest backups").fill("3")
    expect(dialog).to_contain_text("the next backup deletes nothing")
    dialog.get_by_label("Newest backups").fill("1")
    expect(dialog).to_contain_text("The next backup will delete 2 older backups")
    expect(dialog.get_by_role("listitem")).to_have_count(2)
    dialog.get_by_label("Back up", exact=True).select_option("daily")
    dialog.get_by_label("Time", exact=True).fill("04:30")
    dialog.get_by_label("Time zone").fill("Mars/Olympus")
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_contain_text("not the name of a time zone")
    dialog.get_by_label("Time zone").fill("Asia/Tokyo")
    expect(dialog).to_contain_text(
        "freecloud backup schedule change --keep 1 --cron '30 4 * * *' --timezone Asia/Tokyo"
    )
    check_screen(page, "operations-backup-change")
    dialog.get_by_role("button", name="Save").click()
    expect(page.get_by_role("group", name="Schedule")).to_contain_text("Daily at 04:30 Asia/TokyoKeeps 1 archive")
    assert node.client.get(SCHEDULE)["schedule"]["next_at"].endswith("T19:30:00Z")
    assert len(list(folder.glob("*.fcbackup"))) == 2


@pytest.mark.nightly
def test_the_removal_of_a_node_says_beforehand_what_ends_with_it(page, mesh, folder):
    node = mesh.nodes[0]
    share_link(node, folder, b"shared")
    visit(page, "/nodes")
    page.get_by_role("button", name="Actions for n2").click()
    page.get_by_role("menuitem", name="Remove").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(f"only n2 makes the scheduled backups to {folder}, so they stop")
    expect(dialog).to_contain_text("all share links end")
    expect(dialog).to_contain_text("without n2, the mesh tolerates no failure of its main node, which is n1 or n3")
    check_screen(page, "nodes-remove")


@pytest.mark.nightly
def test_a_running_and_a_failed_backup_are_shown(page, mesh, folder):
    backup(mesh.nodes[0], "schedule", "run")
    visit(page, "/operations")
    page.get_by_role("button", name="Back up now").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("This deletes the oldest archive")
    check_screen(page, "operations-back-up")
    dialog.get_by_role("button", name="Cancel").click()

    away = folder.rename(folder.with_name("away"))
    folder.mkdir()
    page.get_by_role("button", name="Back up now").click()
    expect(dialog).to_contain_text("is not on the disk")
    dialog.get_by_role("button", name="Start backup").click()
    expect(page.get_by_text("The backup failed", exact=True)).to_be_visible()
    expect(page.get_by_role("alert").first).to_contain_text(f"failed on n2: {folder} is not on the disk")
    expect(page.get_by_role("group", name="Next attempt")).to_be_visible()
    check_screen(page, "operations-backup-failed")
    assert len(list(away.glob("*.fcbackup"))) == 1

    reached, released = threading.Event(), threading.Event()

    def hold_the_archive(request):
        if request.method == "PUT" and "scheduled" in request.path:
            reached.set()
            released.wait(WAIT_S)

    with S3MultipartDouble() as service:
        bucket = {"location": f"s3://{BUCKET}/", "settings": service.settings, "credential": service.credential}
        wanted = {"node": "n3", "every_s": 86_400, "keep": 7, "key": f"65536:3:{'0' * 32}:{'0' * 64}"}
        mesh.nodes[0].client.call("PUT", SCHEDULE, body=bucket | wanted)
        expect(page.get_by_role("group", name="Last success")).to_contain_text("on n3")
        service.intercept = hold_the_archive
        page.get_by_role("button", name="Back up now").click()
        dialog.get_by_role("button", name="Start backup").click()
        assert reached.wait(WAIT_S)
        expect(page.get_by_text("Backing up on n3")).to_be_visible()
        expect(page.get_by_role("progressbar", name="Backup")).to_be_visible()
        expect(page.get_by_text(re.compile(r"B written"))).to_be_visible()
        expect(page.get_by_role("button", name="Back up now")).to_be_disabled()
        check_screen(page, "operations-backup-running")
        released.set()
        expect(page.get_by_role("table", name="Archives").get_by_text("This schedule")).to_have_count(2)


@pytest.mark.nightly
def test_the_overview_warns_of_data_without_a_backup(own_mesh, blank_page, tmp_path):
    (node,), page = own_mesh.start(1), blank_page
    node.client.call("PUT", "/v1/buckets/photos")
    assert node.client.get(COVERAGE) == {
        "data": [],
        "scheduled": False,
        "last_success_at": None,
        "last_manual_at": None,
    }
    node.client.post("/v1/db/query", {"sql": "CREATE VIEW one AS SELECT 1"})
    assert node.client.get(COVERAGE)["data"] == []
    warnings = node.status()["warnings"]
    node.client.post("/v1/db/query", {"sql": "CREATE TABLE orders (id int)"})
    (tmp_path / "cat.txt").write_text("cat")
    assert node.run("storage", "upload", str(tmp_path / "cat.txt"), "--bucket", "photos").status == 0
    assert node.status()["warnings"] == warnings

    sign_in(page, node, "--scope", "read")
    problems = page.get_by_role("list", name="Problems")
    expect(problems).to_contain_text("this mesh has SQL tables and files, but no backup is scheduled")
    problems.get_by_role("link", name="Set up backups").click()
    expect(page.get_by_text("freecloud backup schedule set /mnt/backups --every 24h")).to_be_visible()

    backup(node, "schedule", "set", tmp_path, "--every", "24h")
    expect(page.get_by_role("group", name="Last success")).to_contain_text("on n1")
    expect(page.get_by_role("button", name="Back up now")).to_be_disabled()
    visit(page, "/")
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
    expect(page.get_by_text("this mesh has SQL tables")).to_have_count(0)


@pytest.mark.nightly
def test_the_empty_screens_are_accessible(blank_page, mesh):
    page = blank_page
    sign_in(page, mesh.nodes[0], "--scope", "read")
    for tab, text in (
        ("", "No backups are scheduled"),
        ("/postgres", "This mesh has no PostgreSQL server"),
        ("/destinations", "No destinations yet"),
    ):
        visit(page, f"/operations{tab}")
        expect(page.get_by_text(text)).to_be_visible()
        check_screen(page, f"operations{tab.replace('/', '-')}-empty")
    expect(page.get_by_role("button", name="Add destination")).to_be_disabled()


def add_destination(page, kind, name, url):
    page.get_by_role("button", name="Add destination").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Kind").select_option(kind)
    dialog.get_by_label("Name", exact=True).fill(name)
    dialog.get_by_label("URL").fill(url)
    return dialog


def remove_destination(page, name):
    page.get_by_role("button", name=f"Remove {name}").click()
    page.get_by_role("dialog").get_by_role("button", name="Remove").click()
    expect(page.get_by_role("button", name=f"Test {name}")).to_have_count(0)


def test_a_webhook_is_added_tested_from_every_node_and_removed(page, mesh):
    visit(page, "/operations/destinations")
    with webhook_double(secret=SECRET) as hook:
        dialog = add_destination(page, "webhook", "pager", hook.url)
        assert {each.get_attribute("value") for each in dialog.get_by_role("option").all()} == set(KINDS)
        dialog.get_by_role("button", name="Add destination").click()
        expect(dialog.get_by_role("alert")).to_contain_text("401")
        dialog.get_by_label("Signing secret").fill(SECRET)
        expect(dialog.locator("[data-copy]")).to_have_text("freecloud telemetry add webhook --name pager --with-token")
        dialog.get_by_role("button", name="Add destination").click()
        expect(page.get_by_role("list", name="Destinations")).to_contain_text("Webhook · alerts to http://127.0.0.1:")

        hook.script(Reply(500))
        page.get_by_role("button", name="Test pager").click()
        dialog.get_by_role("button", name="Send test").click()
        results = dialog.get_by_role("listitem")
        expect(results).to_contain_text(["n1", "n2", "n3"])
        expect(results.filter(has_text="accepted")).to_have_count(2)
        expect(results.filter(has_text="failed")).to_contain_text("500")
        assert [each.headers["fc-event"] for each in hook.accepted()] == ["test"] * 3
        assert SECRET not in page.content() and SECRET_PATH not in page.content()
        dialog.get_by_role("button", name="Done").click()
        expect(page.get_by_role("list", name="Destinations")).to_contain_text("3 sent")
        remove_destination(page, "pager")
    assert mesh.nodes[0].client.get("/v1/telemetry")["destinations"] == []


@pytest.mark.nightly
def test_a_collector_gets_the_chosen_signals_and_headers(browser, page, mesh):
    visit(page, "/operations/destinations")
    with OtlpDouble() as collector:
        dialog = add_destination(page, "otlp", "", collector.url)
        dialog.get_by_label("Send logs").uncheck()
        dialog.get_by_label("Requests to trace").fill("12.5")
        dialog.get_by_label("Seconds between metrics").fill("1")
        dialog.get_by_role("button", name="Add a header").click()
        dialog.get_by_label("Header 1", exact=True).fill("X-Api-Key")
        dialog.get_by_label("Value 1").fill(SECRET)
        flags = "--header X-Api-Key --signals traces,metrics --sample 12.5% --interval 1s"
        expect(dialog.locator("[data-copy]")).to_have_text(f"freecloud telemetry add otlp {flags}")
        check_screen(page, "operations-destination-add")
        dialog.get_by_role("button", name="Add destination").click()
        expect(page.get_by_role("list", name="Destinations")).to_contain_text("sending")
        check_screen(page, "operations-destinations")
        page.get_by_role("button", name="Test otlp").click()
        dialog.get_by_role("button", name="Send test").click()
        expect(dialog.get_by_role("listitem").filter(has_text="accepted")).to_have_count(6)
        check_screen(page, "operations-destination-test")
        dialog.get_by_role("button", name="Done").click()
        (stored,) = mesh.nodes[0].client.get("/v1/telemetry")["destinations"]
        assert (stored["signals"], stored["sample_rate"], stored["interval_s"]) == (["traces", "metrics"], 0.125, 1)
        assert {each.headers["x-api-key"] for each in collector.requests} == {SECRET}

        add_destination(page, "otlp", "", collector.url)
        expect(dialog.get_by_role("button", name="Add destination")).to_be_disabled()
        dialog.get_by_label("Replace the destination otlp").check()
        dialog.get_by_role("button", name="Add destination").click()
        expect(page.get_by_role("list", name="Destinations")).to_contain_text("traces, metrics, logs")
        with new_page(browser) as reader:
            sign_in(reader, mesh.nodes[1], "--scope", "read")
            visit(reader, "/operations/destinations")
            for name in ("Add destination", "Test otlp", "Remove otlp"):
                expect(reader.get_by_role("button", name=name)).to_be_disabled()
        remove_destination(page, "otlp")


@pytest.mark.nightly
def test_a_database_is_restored_to_a_time_in_the_browsers_zone(own_mesh, browser):
    own_mesh.environment |= mirror_environment()
    first, second = own_mesh.start(2)
    assert first.run("db", "postgres", "create", "shop").status == 0
    wait_for_copies(own_mesh, 2)
    wait_until("a base backup exists", lambda: first.client.get("/v1/db/postgres")["archive"]["restorable"], 120)
    assert second.client.get(COVERAGE)["data"] == ["postgres"]
    with connect(first, "shop") as session:
        session.execute("CREATE TABLE orders AS SELECT 7 AS id")
        at = session.execute("SELECT date_trunc('second', now()) + interval '2 s'").fetchone()[0]
        wait_until("that time has passed", lambda: session.execute("SELECT now() > %s", [at]).fetchone()[0])
        session.execute("DROP TABLE orders")

    with new_page(browser, timezone_id="Asia/Kolkata") as page:
        sign_in(page, second)
        expect(page.get_by_role("list", name="Problems")).to_contain_text("has PostgreSQL databases, but no backup")
        check_screen(page, "overview-no-backup")
        visit(page, "/operations/postgres")
        members = page.get_by_role("list", name="PostgreSQL members").get_by_role("listitem")
        expect(members).to_contain_text(["n1primaryserving", "n2standbystreaming"])
        expect(page.get_by_role("list", name="Restorable periods")).to_contain_text("GMT+5:30")
        page.get_by_role("button", name="Restore shop").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("As it was at").fill(field_text(at - timedelta(days=1)))
        expect(dialog).to_contain_text("This time cannot be restored")
        dialog.get_by_label("As it was at").fill(field_text(at + timedelta(days=1)))
        dialog.get_by_role("button", name="Restore").click()
        expect(dialog.get_by_role("alert")).to_contain_text("in the future")
        dialog.get_by_label("As it was at").fill(field_text(at))
        expect(dialog).to_contain_text(f"--at {at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ} --as shop_restored")
        check_screen(page, "operations-restore")
        dialog.get_by_role("button", name="Restore").click()
        expect(page.get_by_role("heading", name="Restoring shop as shop_restored")).to_be_visible()
        visit(page, "/nodes")
        expect(page.get_by_text("Restored shop as shop_restored")).to_be_visible(timeout=300_000)
        visit(page, "/operations/postgres")
        expect(page.get_by_text("shop_restored is ready")).to_be_visible()
        expect(page.get_by_role("table", name="PostgreSQL databases")).to_contain_text("shop_restored")
        check_screen(page, "operations-postgres")

        page.get_by_role("button", name="Restore", exact=True).click()
        dialog.get_by_label("Database", exact=True).fill("absent")
        dialog.get_by_role("button", name="Restore").click()
        expect(page.get_by_role("alert")).to_contain_text("absent did not exist", timeout=300_000)
        check_screen(page, "operations-restore-failed")

        page.get_by_role("button", name="Restore shop", exact=True).click()
        dialog.get_by_role("button", name="Restore").click()
        page.get_by_role("button", name="Cancel restore").click()
        words = "db", "postgres", "restore", "shop", "--at", "2999-01-01", "--as", "unborn"
        wait_until("the node restores nothing", lambda: "in the future" in second.run(*words).err)
        assert second.client.get("/v1/db/postgres")["databases"] == ["shop", "shop_restored"]
        sign_in(page, first, "--scope", "read")
        visit(page, "/operations/postgres")
        expect(page.get_by_role("button", name="Restore shop", exact=True)).to_be_disabled()
    with connect(first, "shop_restored") as session:
        assert session.execute("SELECT id FROM orders").fetchall() == [(7,)]


def field_text(at: datetime) -> str:
    """Write a time as a `datetime-local` field in India has it, which omits zero seconds."""
    local = at.astimezone(ZoneInfo("Asia/Kolkata"))
    return f"{local:%Y-%m-%dT%H:%M}" + (f":{local:%S}" if local.second else "")
