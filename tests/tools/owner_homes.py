"""What version 0.3.0 added to stored homes, meshes and archives.

That is accounts, the audit log, a DNS name, routes, an app with access rules, a process and a shared folder, an
installation from the catalog with a checkpoint, and a PostgreSQL database with a locale and a read-only login.
"""

from __future__ import annotations

import base64
import http.client
import json
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.e2e import knot, own_entry
from tests.e2e.accounts import PASSWORD, add_user, code_of, sign_in
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.managed_postgres import connect
from tests.e2e.s3_multipart_double import S3MultipartDouble
from tests.e2e.signing_client import request
from tests.tools.backup_homes import DESTINATION, run

OWNER_LEVEL = 30

TOTP_KEY = base64.b32encode(b"only for the fixture").decode()

DNS_NAME, DNS_ADDRESS, DNS_TTL_S = "home.example.com", "192.0.2.7", 120
NAME_SERVER = ("127.0.19.3", 6753)

APP, SHARE = "wiki", "/usr/share/common-licenses"
"""Every Debian system has this folder."""

HOST, APP_PASSWORD = "wiki.example.com", "open, heron"
ROUTE = f"{HOST}/shared"
MANIFEST = f"""\
name: {APP}
command: exec python -m http.server --bind 127.0.0.1 $PORT
folders: {{shared: "{SHARE}:ro"}}
http: {{allow: [127.0.0.1/32], password: WIKI_PASSWORD, keep_path: true}}
domains: [{ROUTE}]
processes: {{clock: sleep infinity}}
"""
DOMAINS = {
    "www.example.com": (("--redirect", HOST), {"redirect": HOST}),
    "*.old.example.com": (("--redirect", ROUTE), {"redirect": ROUTE}),
    "hooks.example.com": (("--hooks",), {"hooks": True}),
    "admin.example.com": (("--dashboard", "--inside"), {"dashboard": True, "inside": True}),
}
"""The flags of each domain that has no app, and its fields in the API."""

PROGRAM, MOTTO = "pad", "héron"
APPS = (APP, f"{APP}-clock", PROGRAM, f"{PROGRAM}-clock")

DATABASE, READER = "reports", "analyst"
SCHEDULE = {"cron": "0 3 29 2 *", "incremental": True, "keep_daily": 2, "keep_weekly": 4, "keep_monthly": 12}


def use_all(node: Daemon, folder: Path) -> None:
    """Store everything but the database and the schedule. The apps are stopped, to leave room for the others."""
    use_routes(node, folder)
    use_catalog(node, folder)
    use_accounts(node)
    with knot.knot(*NAME_SERVER) as server:
        flags = ("--address", DNS_ADDRESS, "--ttl", str(DNS_TTL_S))
        run(node, "dns", "add", DNS_NAME, *server.flags, *flags, stdin=knot.SECRET)


def check_all(node: Daemon, *, is_restored: bool) -> None:
    if is_restored:
        run(node, "shares", "add", SHARE)  # a backup does not have the list of shares
    check_routes(node)
    check_catalog(node, has_checkpoint=not is_restored)
    check_accounts(node)
    check_dns(node, is_paused=is_restored)


def use_accounts(node: Daemon) -> None:
    add_user(node, "ada", scope="admin")
    add_user(node, "bob", app=APP)
    wanted = {"password": PASSWORD, "key": TOTP_KEY, "code": code_of(TOTP_KEY)}
    token = sign_in(node, "ada").json["token"]
    assert request(node, "POST", "/v1/account/totp", wanted, token=token).status == 200
    assert request(node, "POST", "/v1/users", {"name": "eve", "scope": "read"}, token=token).json["url"]


def check_accounts(node: Daemon) -> None:
    users = json.loads(run(node, "users", "list", "--json"))["users"]
    found = [(each["name"], each.get("app", each["scope"]), each["state"] == "active") for each in users]
    assert found == [("ada", "admin", True), ("bob", APP, True), ("eve", "read", False)]
    entries = json.loads(run(node, "audit", "--who", "ada", "--kind", "change", "--json"))["entries"]
    assert ("POST /v1/users", "eve", "ok") in [(each["action"], each["target"], each["outcome"]) for each in entries]
    assert sign_in(node, "bob").json["app"] == APP
    assert sign_in(node, "ada").refusal == (403, "auth.code-needed")
    assert sign_in(node, "ada", code=code_of(TOTP_KEY, 1)).json["scope"] == "admin"


def check_dns(node: Daemon, *, is_paused: bool) -> None:
    """Check that the stored login publishes the stored address in an empty zone."""
    if knot.KNOTD is None:
        pytest.skip("needs Debian's knot package")
    (name,) = node.client.get("/v1/dns")["names"]
    assert (name["name"], name["ttl_s"], name["state"] == "paused") == (DNS_NAME, DNS_TTL_S, is_paused)
    with knot.knot(*NAME_SERVER) as server:
        run(node, "dns", "add", DNS_NAME)
        wait_until("the address is published", lambda: server.values(DNS_NAME) == {DNS_ADDRESS})


def use_routes(node: Daemon, folder: Path) -> None:
    run(node, "shares", "add", SHARE)
    run(node, "secrets", "set", "WIKI_PASSWORD", stdin=APP_PASSWORD)
    (app := folder / APP).mkdir()
    (app / "app.yaml").write_text(MANIFEST)
    run(node, "deploy", str(app))
    for name, (flags, _) in DOMAINS.items():
        run(node, "domains", "add", name, *flags)
    run(node, "projects", "stop", APP)


def visit(node: Daemon, host: str, path: str, password: str = "", source: str = "127.0.0.1") -> tuple[int, bytes]:
    """Return the status, and the target of a redirect or else the body."""
    headers = {"Host": host}
    if password:
        headers["Authorization"] = f"Basic {base64.b64encode(f'any:{password}'.encode()).decode()}"
    with closing(http.client.HTTPConnection(node.addresses["ingress"], timeout=30, source_address=(source, 0))) as link:
        link.request("GET", path, headers=headers)
        response = link.getresponse()
        return response.status, response.getheader("location", "").encode() or response.read()


def check_routes(node: Daemon) -> None:
    listed = {each["name"]: each for each in node.client.get("/v1/domains")["domains"]}
    for name, (_, fields) in DOMAINS.items():
        assert listed[name].items() >= fields.items()
    run(node, "projects", "start", APP)
    expected = (200, Path(SHARE, "BSD").read_bytes())
    wait_until("the shared file is served", lambda: visit(node, HOST, "/shared/BSD", APP_PASSWORD) == expected)
    assert visit(node, HOST, "/shared/BSD")[0] == 401
    assert visit(node, HOST, "/shared/BSD", APP_PASSWORD, "127.0.0.2")[0] == 403
    assert visit(node, "a.old.example.com", "/BSD")[1].endswith(b"/shared/BSD")
    run(node, "apps", "set", APP, "env.MODE=inherited")
    assert run(node, "apps", "exec", f"{APP}-clock", "-n", "--", "printenv", "MODE") == "inherited\n"


def use_catalog(node: Daemon, folder: Path) -> None:
    """Install a program, and write a note before its update and one after."""
    entry = own_entry.write_entry(folder / "entry")
    run(node, "catalog", "install", "--from", entry, "--name", PROGRAM, "--set", f"MOTTO={MOTTO}")
    wait_until("the note is written", lambda: own_entry.ask(node, PROGRAM, "/add/before"))
    run(node, "catalog", "update", PROGRAM, "--from", own_entry.write_entry(folder / "entry", "1.1"))
    wait_until("the note is written", lambda: own_entry.ask(node, PROGRAM, "/add/after"))
    run(node, "projects", "stop", PROGRAM)


def check_catalog(node: Daemon, *, has_checkpoint: bool) -> None:
    def seen() -> list[object]:
        found = wait_until("the program answers", lambda: own_entry.ask(node, PROGRAM, "/clock"))
        return [found[key] for key in ("VERSION", "notes", "MOTTO", "ADMIN_PASSWORD", "clock")]

    (installed,) = json.loads(run(node, "catalog", "list", "--json"))["installations"]
    assert [installed[key] for key in ("name", "title", "version")] == [PROGRAM, "Jotter", "1.1"]
    password = json.loads(run(node, "catalog", "password", PROGRAM, "--json"))["password"]
    run(node, "projects", "start", PROGRAM)
    assert seen() == ["1.1", ["before", "after"], MOTTO, password, 200]
    if has_checkpoint:
        run(node, "projects", "rollback", PROGRAM, "--yes")
        assert seen() == ["1.0", ["before"], MOTTO, password, 200]


def use_database(node: Daemon) -> None:
    run(node, "db", "postgres", "create", DATABASE, "--locale", "en-US")
    with connect(node, DATABASE) as session:
        session.execute("CREATE TABLE names AS SELECT unnest(ARRAY['Zoe', 'adam', 'Émile']) AS name")
    run(node, "db", "query", f"CREATE ROLE {READER} LOGIN PASSWORD '{PASSWORD}'")
    run(node, "db", "query", f"GRANT SELECT ON DATABASE {DATABASE} TO {READER}")


def check_database(node: Daemon) -> None:
    url = run(node, "db", "url", "--tcp").split()[0]
    with psycopg.connect(make_conninfo(url, user=READER, password=PASSWORD, dbname=DATABASE)) as session:
        assert session.execute("SELECT name FROM names ORDER BY name").fetchall() == [("adam",), ("Émile",), ("Zoe",)]
        with pytest.raises((psycopg.errors.ReadOnlySqlTransaction, psycopg.errors.InsufficientPrivilege)):
            session.execute("DELETE FROM names")


def use_schedule(node: Daemon) -> None:
    """Schedule incremental backups to a bucket that is gone afterwards."""
    with S3MultipartDouble(*DESTINATION) as double:
        flags = ["--incremental", "--endpoint", double.url, "--access-key-id", double.credential["access_key_id"]]
        flags += [f"--{key.replace('_', '-')}={value}" for key, value in SCHEDULE.items() if key != "incremental"]
        location = f"s3://{double.settings['bucket']}/mesh/"
        run(node, "backup", "schedule", "set", location, *flags, stdin=double.credential["secret_access_key"])


def check_schedule(node: Daemon) -> None:
    assert node.client.get("/v1/backup/schedule")["schedule"].items() >= SCHEDULE.items()
