"""The Python SDK against three real nodes over TLS. The last test kills the first node."""

from __future__ import annotations

import asyncio
import gzip
import os
import shutil
import subprocess
import sys
import tarfile
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import pytest
import trio

import freecloud
from freecloud import Interval, Json
from tests.acceptance.test_api_tls import new_cluster
from tests.acceptance.typescript_sdk.apps import write_namesakes
from tests.e2e import images, registry
from tests.e2e.client_guide import sdk_examples
from tests.e2e.cluster import command_environment, wait_until
from tests.e2e.git_server import git_server
from tests.e2e.managed_postgres import postgres_cluster
from tests.e2e.python_sdk import WITH_TLS, install_sdk, new_token, url_of
from tests.tools.python_sdk import ROOT

TICKER = """
import http.server, itertools, os, threading, time
class Handler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *details): pass
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
for number in itertools.count():
    print("tick", number, os.environ.get("API_KEY", "")[::-1], flush=True)
    time.sleep(0.1)
"""
MANIFEST = """
command: python3 app.py
resources: {cpu: 0.05, memory: 64Mi, disk: 16Mi}
health: {path: /, interval: 1s, healthy_after: 1}
"""
VALUES = [
    ("int8", 2**63 - 1),
    ("float8", 0.1),
    ("float8", float("-inf")),
    ("bool", False),
    ("text", 'it\'s "é" \\ \n'),
    ("text", None),
    ("numeric", Decimal("12345678901234567890.1234567890")),
    ("date", date(987, 2, 3)),
    ("time", time(1, 2, 3, 4)),
    ("timestamp", datetime(2030, 1, 2, 3, 4, 5, 600)),
    ("timestamptz", datetime(2030, 1, 2, 3, tzinfo=timezone(timedelta(hours=5, minutes=30)))),
    ("interval", timedelta(days=400, seconds=86399, microseconds=1)),
    ("interval", -timedelta(days=1, microseconds=5)),
    ("interval", Interval(-14, 3, -7_000_001)),
    ("uuid", UUID(int=2**100)),
    ("bytea", bytes(range(256))),
    ("jsonb", {"a": [1, None, "é", {"b": 2**70}]}),
    ("jsonb", {"exact": Decimal("12345678901234567.89"), "plain": 0.1}),
    ("text[]", ["NULL", None, "", 'a,"b"\\{c}', " "]),
    ("int4[]", []),
    ("bytea[]", [b"\0\\"]),
    ("timestamptz[]", [datetime(2030, 1, 2, tzinfo=UTC)]),
    ("numeric[]", [Decimal("1.50"), None]),
    ("jsonb[]", [{"a": '"'}]),
]


@pytest.fixture(scope="module")
def mesh():
    with new_cluster() as made:
        made.start(3, *WITH_TLS)
        yield made


@pytest.fixture(scope="module")
def access(mesh):
    token = new_token(mesh.nodes[0])
    mesh.wait_applied()
    return [url_of(node) for node in mesh.nodes], token


@pytest.fixture
def cloud(access):
    with freecloud.connect(*access) as client:
        yield client


def project(folder: Path, manifest: str | None = "", program: str = TICKER) -> Path:
    folder.mkdir()
    (folder / "app.py").write_text(program)
    if manifest is not None:
        (folder / "app.yaml").write_text(f"\ufeffname: {folder.name}{MANIFEST}{manifest}", newline="\r\n")
    return folder


def variables(access) -> dict[str, str]:
    return {"FREECLOUD_NODE": ",".join(access[0]), "FREECLOUD_TOKEN": access[1]}


def check_sql(cloud: freecloud.Client, **where: str) -> None:
    values = [value for _, value in VALUES]
    columns = ", ".join(f"c{number} {kind}" for number, (kind, _) in enumerate(VALUES))
    marks = ", ".join(f"${number + 1}" for number in range(len(VALUES)))
    cloud.db.query(f"CREATE TABLE kinds ({columns})", **where)
    cloud.db.query(f"INSERT INTO kinds VALUES ({marks})", *values, **where)  # noqa: S608
    (row,) = cloud.db.query("SELECT * FROM kinds", read_only=True, **where)
    assert [(type(value), value) for value in row] == [(type(value), value) for value in values]
    found = cloud.db.query("SELECT $1::jsonb AS j, 'infinity'::date AS d", Json([1, "a"]), **where)
    assert dict(found[0]) == {"j": [1, "a"], "d": "infinity"}

    for sql, sqlstate in (("DELETE FROM kinds", "25006"), ("SET TRANSACTION READ WRITE; DELETE FROM kinds", "42601")):
        with pytest.raises(freecloud.SqlError) as refused:
            cloud.db.query(sql, read_only=True, **where)
        assert refused.value.sqlstate == sqlstate
    for sql in ("DELETE FROM kinds", "DO $$BEGIN COMMIT; SET TRANSACTION READ WRITE; DELETE FROM kinds; END$$"):
        with pytest.raises(freecloud.SqlError):
            cloud.db.stream(sql, **where)
    body = {"sql": "DELETE FROM kinds", "read_only": True, **where}
    with pytest.raises(freecloud.SqlError, match="read-only"):
        cloud.request("POST", "/v1/db/query", body=body, headers={"Accept": "application/vnd.apache.arrow.stream"})
    assert cloud.db.query("SELECT 1; DELETE FROM kinds", **where).row_count == 1

    with pytest.raises(freecloud.OutcomeUnknownError):  # stands in for a quorum that is lost after a COMMIT
        cloud.db.query("/* a */ DO $$BEGIN RAISE EXCEPTION 'x' USING errcode = '57P03'; END$$", **where)
    with pytest.raises(freecloud.SqlError, match="is an array, but the statement takes jsonb"):
        cloud.db.query("SELECT $1::jsonb", [], **where)
    noon = datetime.fromisoformat("2030-01-02T12:00+05:00")
    found = cloud.db.query("SELECT $1 < $2, $3, $4::timestamp::time LIMIT $1", 9, 10, noon.date(), noon, **where)
    assert found == [(True, noon.date(), time(7))]
    for types in (["integer!"], ["int4", "int4"]):
        with pytest.raises(freecloud.UsageError, match=r"parameter.type"):
            cloud.request("POST", "/v1/db/query", body={"sql": "", "parameters": [1], "parameter_types": types})


def test_values_keep_their_types_and_read_only_is_enforced(cloud) -> None:
    check_sql(cloud)


@pytest.mark.nightly
def test_the_same_holds_on_the_managed_postgresql() -> None:
    with (
        new_cluster() as outer,
        postgres_cluster(outer.folder / "m", 1) as mesh,
        freecloud.connect(home=mesh.nodes[0].home) as cloud,
    ):
        check_sql(cloud, database="first")
        assert cloud.db.query("SELECT $1::int[][]", [[1, 2], [3, None]], database="first") == [([[1, 2], [3, None]],)]


def test_a_late_sql_error_is_raised(cloud) -> None:
    late = "SELECT 1 / (30000 - n), repeat('x', 20) FROM generate_series(1, 30000) n"
    for run in (cloud.db.query, lambda sql: list(cloud.db.stream(sql))):
        with pytest.raises(freecloud.SqlError) as failed:
            run(late)
        assert (failed.value.sqlstate, failed.value.code, failed.value.status) == ("22012", "sql.22012", 400)


def test_forked_processes_get_their_own_rows(mesh) -> None:
    program = """if True:
        import freecloud, multiprocessing
        cloud = freecloud.connect(timeout=20)
        def echo(number):
            return cloud.db.query("SELECT $1", number, timeout=20)[0][0]
        echo(0)
        with multiprocessing.get_context("fork").Pool(4) as pool:
            assert pool.map(echo, range(40), 1) == list(range(40))
        assert echo(1) == 1
    """
    environment = command_environment(None, {"FREECLOUD_HOME": str(mesh.nodes[0].home)})
    subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT / "sdk/python/src", env=environment, check=True, timeout=120
    )


def test_a_file_within_an_archive_is_uploaded(cloud, tmp_path) -> None:
    (tmp_path / "a.gz").write_bytes(gzip.compress(content := os.urandom(600_000)))
    with tarfile.open(tmp_path / "a.tar", "w") as archive:
        archive.add(tmp_path / "a.gz", "a")
    with gzip.open(tmp_path / "a.gz") as file, tarfile.open(tmp_path / "a.tar") as archive:
        cloud.storage.upload(file, "plain")
        cloud.storage.upload(archive.extractfile("a"), "packed")
    assert cloud.storage.open("plain").read() == gzip.decompress(cloud.storage.open("packed").read()) == content
    with pytest.raises(freecloud.UsageError, match="cannot write"):
        cloud.storage.download("plain", f"{tmp_path}/absent/")


@pytest.mark.nightly
def test_a_token_for_one_app_deploys_a_project_without_a_manifest(cloud, mesh, access, tmp_path) -> None:
    (tmp_path / "index.html").write_text("one")
    cloud.apps.deploy(tmp_path, name="site")
    token = mesh.nodes[0].client.post("/v1/tokens", {"name": "ci", "app": "site", "life_ms": 3_600_000})["token"]
    with freecloud.connect(access[0], token) as limited:
        assert limited.apps.deploy(tmp_path, name="site", secrets={"A": "a"})["release"] == 2
    cloud.apps.remove("site")


def test_a_wrong_token_and_a_wrong_pin_have_their_own_errors(mesh, access) -> None:
    urls, token = access
    prefix, number, secret, pin = token.split("_")
    wrong = f"{prefix}_{number}_{secret[::-1]}_{pin}"
    with freecloud.connect(urls, wrong) as cloud, pytest.raises(freecloud.TokenError) as refused:
        cloud.status()
    assert (refused.value.code, refused.value.status) == ("token", 401)
    with freecloud.connect(urls[1:], wrong) as cloud, pytest.raises(freecloud.PinError):
        cloud.status()
    with freecloud.connect(urls[2], token) as cloud, freecloud.connect(home=mesh.nodes[1].home) as local:
        assert (cloud.status()["node"]["name"], local.status()["node"]["name"]) == ("n3", "n2")
        assert secret not in repr(cloud)


def test_a_failed_deploy_has_the_cause_and_the_log(cloud, tmp_path) -> None:
    with pytest.raises(freecloud.DeployError) as failed:
        cloud.apps.deploy(project(tmp_path / "broken", "build: python3 app.py\n", "raise SystemExit('no luck')"))
    assert failed.value.cause
    assert "no luck" in "".join(failed.value.log)
    cloud.apps.remove("broken")
    with pytest.raises(freecloud.UsageError, match="line 5") as invalid:
        cloud.apps.deploy(project(tmp_path / "invalid", "replicas: many\n"))
    assert invalid.value.code == "manifest.invalid"
    with pytest.raises(freecloud.UsageError, match="does not exist"):
        cloud.apps.deploy(tmp_path / "absent")


def test_detection_asks_for_no_variable_that_is_a_secret(cloud) -> None:
    texts = {"Procfile": "web: python3 app.py", "app.json": '{"env": {"API_KEY": {"required": true}}}', "app.py": ""}
    body = {"folder": "shop", "files": [*texts], "texts": texts}
    for secrets in ([], ["API_KEY"]):
        found = cloud.request("POST", "/v1/apps/detect", body=body | {"secrets": secrets})
        assert ("API_KEY" in "".join(found["warnings"])) == (not secrets)


def test_files_keep_any_key_and_lists_page(cloud, tmp_path) -> None:
    storage, keys = cloud.storage, sorted(["..", "a/../b", "sp ace?#%41.txt", "é/ü"])
    storage.create_bucket("odd")
    for key in keys:
        storage.upload(key.encode(), key, bucket="odd", metadata={"by": "sdk"})
    listed = list(storage.list(bucket="odd", page_size=3))
    assert [(each["key"], each["metadata"]) for each in listed] == [(key, {"by": "sdk"}) for key in keys]
    assert [storage.open(key, bucket="odd").read().decode() for key in keys] == keys
    with pytest.raises(freecloud.FreecloudError) as kept:
        storage.upload(b"", "..", bucket="odd", overwrite=False)
    assert kept.value.code == "precondition"
    with pytest.raises(freecloud.UsageError, match="no file name"):
        storage.download("..", tmp_path, bucket="odd")
    with pytest.raises(freecloud.MissingError):  # the node responds before it has read the body
        storage.upload(bytes(30 << 20), "large", bucket="absent")
    storage.rename("..", "dots", bucket="odd")
    assert storage.download("dots", tmp_path, bucket="odd").read_bytes() == b".."
    assert "/v1/shared/odd/dots?" in storage.share("dots", bucket="odd")["url"]
    for each in storage.list(bucket="odd"):
        storage.remove(each["key"], bucket="odd")
    storage.remove_bucket("odd")
    assert "odd" not in [each["name"] for each in storage.buckets()]


@pytest.mark.parametrize("run", [lambda main: asyncio.run(main()), trio.run], ids=["asyncio", "trio"])
def test_the_asynchronous_client(access, run, tmp_path) -> None:
    (urls, token), content = access, os.urandom(300_000)
    (tmp_path / "data").write_bytes(content)

    async def main() -> None:
        async with freecloud.connect_async(["https://127.0.0.1:1", urls[1]], token) as cloud:
            await cloud.storage.upload(tmp_path / "data")
            assert (await cloud.storage.download("data", tmp_path / "copy")).read_bytes() == content
            assert [each["key"] async for each in cloud.storage.list("data")] == ["data"]
            rows = await cloud.db.stream("SELECT generate_series(1, $1::int)", 20_000)
            assert [number async for (number,) in rows] == list(range(1, 20_001))
            async with await cloud.events.follow() as events:
                assert await anext(events) == (await cloud.events.list())[0]
        async with freecloud.connect_async(urls[1], "fct_00_a_" + "0" * 64) as cloud:
            with pytest.raises(freecloud.PinError):
                await cloud.status()

    run(main)


def test_the_guide_runs_on_a_project_without_a_manifest(cloud, access, tmp_path, monkeypatch) -> None:
    shop = project(tmp_path / "shop", None)
    (shop / "Procfile").write_text("web: python3 app.py\n")
    (tmp_path / "report.pdf").write_bytes(b"%PDF")
    monkeypatch.chdir(tmp_path)
    for name, value in variables(access).items():
        monkeypatch.setenv(name, value)
    names: dict = {}
    exec(sdk_examples("python"), names)  # noqa: S102
    names["cloud"].close()

    assert (tmp_path / "copy.pdf").read_bytes() == b"%PDF"
    assert any(line["text"].endswith("elpmaxe") for line in cloud.apps.logs("shop"))
    assert {each["key"]: each["value"] for each in cloud.apps.settings("shop")}["env.MODE"] == "live"
    (tmp_path / "other").mkdir()
    with pytest.raises(freecloud.ConflictError, match="another project"):
        cloud.apps.deploy(shutil.copytree(shop, tmp_path / "other" / "shop"))

    cloud.secrets.set("SHARED", "one")
    cloud.secrets.set("OWN", "two", app="shop")
    assert [each["name"] for each in cloud.secrets.list()] == ["SHARED"]
    assert [each["name"] for each in cloud.secrets.list(app="shop")] == ["API_KEY", "OWN"]
    cloud.secrets.remove("SHARED")
    cloud.secrets.remove("OWN", app="shop")
    assert cloud.domains.add("shop.example.com", app="shop")["name"] == cloud.domains.list(app="shop")[0]["name"]
    assert cloud.domains.remove("shop.example.com")["app"] == "shop"
    assert cloud.nodes.get("n2")["name"] == cloud.request("GET", "/v1/nodes")["nodes"][1]["name"]
    cloud.apps.remove("shop")
    assert "shop" not in [each["name"] for each in cloud.apps.list()]


@pytest.mark.nightly
def test_a_worker_does_not_get_the_database_of_a_namesake(cloud, tmp_path) -> None:
    main, worker = write_namesakes(tmp_path)
    cloud.apps.deploy(main)
    with pytest.raises(freecloud.ConflictError, match="cannot share the database of blog"):
        cloud.apps.deploy(worker, process="worker")
    cloud.apps.deploy(main, process="worker")
    assert cloud.apps.get("blog-worker")["database"] == "blog"
    for name in ("blog-worker", "blog"):
        cloud.apps.remove(name)


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_the_life_of_an_app_with_a_volume(cloud, tmp_path) -> None:
    cloud.apps.deploy(project(tmp_path / "keeper", "volumes: {data: {path: data}}\n"))
    assert [each["name"] for each in cloud.volumes.list(app="keeper")] == ["data"]
    number = cloud.volumes.snapshot("keeper")["snapshot"]
    assert number in [each["number"] for each in cloud.volumes.snapshots("keeper")]
    assert cloud.volumes.restore("keeper", number)["snapshot"] == number
    assert cloud.apps.set("keeper", {"env.A": 1})["release"] == cloud.apps.releases("keeper")[0]["release"] == 2
    assert cloud.apps.restart("keeper")["outcome"] == "restarted"
    assert cloud.apps.stop("keeper")["changed"]
    assert cloud.apps.scale("keeper", 1)["stopped"]
    assert cloud.apps.start("keeper")["outcome"] == "healthy"
    assert cloud.apps.rollback("keeper", to=1)["release"] == 1
    wait_until("the rollback has ended", lambda: cloud.apps.get("keeper")["state"] == "stable")
    cloud.secrets.set("API_KEY", "right", app="keeper")
    saved = cloud.apps.checkpoint("keeper")["checkpoint"]
    assert cloud.apps.history("keeper")["checkpoints"][0]["number"] == saved
    cloud.secrets.set("API_KEY", "wrong", app="keeper")
    assert cloud.apps.plan_restore("keeper", to=saved)["secrets"] == ["keeper/API_KEY"]
    restored = cloud.apps.restore("keeper", to=saved, keep_data=True)
    assert restored["keep_data"]
    assert restored["checkpoint"] > saved
    assert cloud.apps.plan_clone("keeper", "twin")["secrets"] == ["API_KEY"]
    assert cloud.apps.clone("keeper", "twin", to=saved, keep_secrets="API_KEY")["services"][0]["state"] == "healthy"
    assert cloud.apps.rename("twin", "heir")["services"][0]["app"] == "heir"
    cloud.apps.remove("heir")
    cloud.apps.remove("keeper")
    wait_until("the app is gone", lambda: not cloud.apps.list())


@pytest.mark.nightly
def test_a_git_url_an_image_and_a_dockerfile_are_deployed(tmp_path) -> None:
    if why := images.missing() or registry.missing():
        pytest.skip(why)

    async def main() -> None:
        async with freecloud.connect_async(home=node.home) as cloud:
            await cloud.apps.deploy(repository.url, name="cloned", secrets={"API_KEY": "example"})
            assert (await cloud.apps.releases("cloned"))[0]["commit"] == commit
            await cloud.apps.deploy(image=image, port=8080)
            await cloud.apps.deploy(image=image, port=8080)
            await cloud.apps.deploy(tmp_path / "built")
            with pytest.raises(freecloud.ConflictError, match="not deployed from this image"):
                await cloud.apps.deploy(image=f"{source.host}/built:1")

    with (
        git_server(tmp_path / "git") as server,
        registry.registry(tmp_path / "registry", password=False, tls=False) as source,
        new_cluster() as mesh,
    ):
        repository = server.repository("ticker")
        commit = repository.commit({"app.py": TICKER, "app.yaml": "name: ticker" + MANIFEST})
        command = {"Cmd": ["httpd", "-f", "-p", "8080", "-h", "/www"]}
        images.make_image(tmp_path / "layout", files={"www/index.html": b"pulled"}, config=command)
        image = source.push(tmp_path / "layout", "pulled:1")
        (tmp_path / "built").mkdir()
        (tmp_path / "built" / "index.html").write_text("built")
        (tmp_path / "built" / "Dockerfile").write_text(f"FROM {image}\nCOPY index.html /www/\nEXPOSE 8080\n")
        mesh.environment |= source.environment
        (node,) = mesh.start(1, "--local-git-hosts", server.host)
        trio.run(main)
        assert [node.get(name)[2] for name in ("pulled", "built")] == [b"pulled", b"built"]


@pytest.mark.nightly
def test_the_installed_wheel_works_while_its_first_node_is_killed(mesh, access, tmp_path) -> None:
    python = install_sdk(tmp_path)
    project(tmp_path / "ticker", "replicas: 2\nspread: node\n")
    program = shutil.copy(ROOT / "tests/e2e/python_sdk_tour.py", tmp_path)
    environment, pipe = command_environment(None, variables(access)), subprocess.PIPE
    with subprocess.Popen(
        [python, "-I", program], cwd=tmp_path, env=environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True
    ) as tour:
        try:
            assert tour.stdout.readline() == "kill\n", tour.stderr.read()
            mesh.nodes[0].destroy()
            out, err = tour.communicate("\n", timeout=240)
        finally:
            tour.kill()
    assert (tour.returncode, out) == (0, "done\n"), err
