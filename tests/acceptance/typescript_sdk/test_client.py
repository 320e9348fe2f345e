"""The TypeScript SDK, installed from its package, against three nodes over TLS."""

import re
import socket

import pytest

from bench.meshes import scratch
from tests.acceptance.typescript_sdk.apps import SERVER, write_app, write_namesakes
from tests.acceptance.typescript_sdk.conftest import tls_mesh
from tests.e2e import images, registry
from tests.e2e.client_guide import sdk_examples
from tests.e2e.cluster import cluster, command_environment
from tests.e2e.typescript_sdk import MODULES, checked, run, variables_of


def test_the_guide_compiles_and_prints_what_it_says(project, variables):
    code = sdk_examples("ts")
    (project / "guide.ts").write_text(code)
    write_app(project / "shop")
    (project / "report.pdf").write_bytes(bytes(range(256)) * 4000)
    flags = ("--strict", "--module", "nodenext", "--target", "es2022", "--skipDefaultLibCheck")
    checked(MODULES / ".bin/tsc", *flags, "guide.ts", cwd=project)
    printed = checked("node", "guide.js", cwd=project, env=command_environment(None, variables))
    assert printed.splitlines() == re.findall(r"console\.log.*; // (.*)", code)
    assert (project / "copy.pdf").read_bytes() == (project / "report.pdf").read_bytes()


def test_values_come_back_exactly(js):
    js(r"""
    const json = { big: 2n ** 70n, fine: new sdk.Decimal("0.12345678901234567890"), text: '1234567890123456789"' };
    const bytes = Uint8Array.from({ length: 256 }, (_, byte) => byte);
    for (const [type, given, expected = given] of [
      ["int8", -(2n ** 63n)], ["int4", 7], ["float8", 0.1], ["float8", -Infinity], ["float8", NaN], ["bool", false],
      ["numeric", "12345678901234567890.1234567890"], ["text", "'; é😀\\"], ["text", null], ["date", "2024-02-29"],
      ["date", new Date("2024-02-29T23:30Z"), "2024-02-29"], ["timestamptz", "2024-02-29T01:02:03.123456Z"],
      ["timestamptz", new Date(1500), "1970-01-01T00:00:01.5Z"], ["timestamp", "2024-02-29T01:02:03.000001"],
      ["timestamptz", "infinity"], ["uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"], ["bytea", bytes],
      ["jsonb", json], ["json", json], ["jsonb", sdk.json([1, "a"]), [1, "a"]], ["jsonb", sdk.json("a"), "a"],
      ["text[]", ["NULL", null, "", 'a,"b\\}', " x "]], ["int8[]", [[1n, 2n], [null, 4n]]], ["int4[]", []],
      ["bytea[]", [bytes]], ["jsonb[]", [{ a: 1 }]], ["numeric[]", ["1.10"]], ["int8", 2 ** 60, 2n ** 60n],
    ]) assert.deepEqual((await cloud.db.query(`SELECT $1::${type} AS v`, given)).rows, [{ v: expected }], type);
    const twice = await cloud.db.query('SELECT 0; SELECT 1 AS a, 2 AS a, 3 AS a_2, 4 AS "__proto__"');
    assert.deepEqual(Object.entries(twice.rows[0]), [["a", 1], ["a_3", 2], ["a_2", 3], ["__proto__", 4]]);
    const text = '"rows": [["]\\', name = '"rows": [';
    const named = await cloud.db.query(`SELECT $1::text AS "${name.replaceAll('"', '""')}"`, text);
    assert.deepEqual(named.rows, [{ [name]: text }]);
    for (const lost of [undefined, { bytes }, { at: new Date(NaN) }])
      await assert.rejects(cloud.db.query("SELECT $1", lost), sdk.UsageError);
    await assert.rejects(cloud.db.query("SELECT $1::jsonb", []), { sqlstate: "42804" });
    await assert.rejects(cloud.db.query("SELECT 'bob' = $1", ["bob"]), { sqlstate: "42804" });
    """)


def test_a_statement_runs_even_if_its_rows_are_not_read(js):
    js("""
    await cloud.db.query("CREATE TABLE unread (n int PRIMARY KEY)");
    await cloud.db.query("INSERT INTO unread SELECT generate_series(0, 2000) RETURNING repeat('x', 1000)");
    await assert.rejects(cloud.db.stream("DELETE FROM unread"), { sqlstate: "25006" });
    for await (const row of await cloud.db.stream("SELECT repeat('x', 1000) FROM unread")) break;
    assert.deepEqual((await cloud.db.query("SELECT count(*) FROM unread")).rows, [{ count: 2001n }]);
    await assert.rejects(cloud.db.with({ readOnly: true }).query("DELETE FROM unread"), { sqlstate: "25006" });
    await assert.rejects(cloud.db.with({ database: "absent" }).query("SELECT 1"), sdk.SqlError);
    assert.equal((await cloud.db.query("DELETE FROM unread")).count, 2001);
    """)


def test_files_keep_their_keys_and_lists_page(js, tmp_path):
    program = """
    const { storage } = cloud, bucket = "keys", keys = ["a/../b", "a//c", "q?x=1#y%41", "é 😀"];
    await storage.createBucket(bucket);
    for (const key of keys) await storage.upload(Buffer.from(key), { bucket, key });
    assert.deepEqual((await all(storage.list({ bucket, pageSize: 3 }))).map((each) => each.key), keys);
    for (const key of keys) assert.equal(await (await storage.read(key, { bucket })).text(), key);
    await storage.rename(keys[0], "new", { bucket });
    assert.match((await storage.share("new", { bucket })).url, /keys.new/);
    async function* broken() { yield Buffer.alloc(100_000); throw new Error("disk on fire"); }
    await assert.rejects(storage.upload(broken(), { bucket, key: "half" }), { detail: "disk on fire" });
    await assert.rejects(storage.download("half", process.env.TO + "/half", { bucket }), sdk.MissingError);
    await assert.rejects(storage.upload(Buffer.alloc(30e6), { bucket: "none", key: "a" }), { code: "bucket.missing" });
    await assert.rejects(storage.upload(fs.createReadStream("absent"), { key: "a" }), { detail: /ENOENT/ });
    await storage.upload("/proc/version", { bucket, key: "page.HTML" });
    assert.equal((await storage.read("page.HTML", { bucket })).type, "text/html");
    fs.writeFileSync("target", "old");
    fs.symlinkSync("target", "link");
    await assert.rejects(storage.download("page.HTML", "link", { bucket }), { code: "download.newer-file" });
    await storage.download("page.HTML", "link", { bucket, overwrite: true });
    assert.match(fs.readFileSync("target", "utf8"), /^Linux/);
    await storage.upload(new Blob([]).stream(), { bucket, key: "empty" });
    assert.equal((await storage.read("empty", { bucket })).size, 0);
    for await (const { key } of storage.list({ bucket })) await storage.remove(key, { bucket });
    await storage.removeBucket(bucket);
    assert.ok(!(await storage.buckets()).some((each) => each.name === bucket));
    """
    js(program, TO=str(tmp_path))
    assert not list(tmp_path.iterdir())


def test_each_failure_has_its_own_error(js, tmp_path):
    crashing = write_app(tmp_path / "crash", "build: python3 app.py", "raise SystemExit('no such table')")
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        program = """
        const [, id, secret, pin] = token.split("_");
        const status = (at, ...parts) => sdk.connect(at, { token: ["fct", id, ...parts].join("_") }).status();
        await assert.rejects(status(nodes, "wrong", pin), { name: "TokenError", code: "token", status: 401 });
        await assert.rejects(status(nodes, "wrong", "0".repeat(64)), { name: "PinError", code: "pin" });
        assert.equal((await status(nodes[2], secret, pin)).node.name, "n3");
        await assert.rejects(status([process.env.DEAD, process.env.DEAD], secret, pin), sdk.UnreachableError);
        await assert.rejects(cloud.db.query("SELECT 1/0"), { name: "SqlError", code: "sql.22012", sqlstate: "22012" });
        await assert.rejects(cloud.apps.get("absent"), { name: "MissingError", code: "not-found", status: 404 });
        await assert.rejects(cloud.secrets.set("PORT", "1", { app: "crash" }), sdk.UsageError);
        const failure = await cloud.apps.deploy(process.env.APP).catch((error) => error);
        assert.ok(failure instanceof sdk.DeployError, failure);
        assert.match(failure.log.join(), /no such table/);
        assert.ok(!(await import("node:util")).inspect(cloud, { depth: 20, showHidden: true }).includes(secret));
        """
        js(program, APP=crashing, DEAD=f"https://127.0.0.1:{unused.getsockname()[1]}")


def test_the_local_socket_and_a_token_file_are_the_defaults(project, mesh, variables, tmp_path):
    program = "console.log((await sdk.connect().status()).node.name)"
    assert run(project, program, {"FREECLOUD_HOME": str(mesh.nodes[1].home)}) == "n2\n"
    (tmp_path / "token").write_text(variables["FREECLOUD_TOKEN"] + "\r\n", encoding="utf-16")
    remote = {"FREECLOUD_NODE": variables["FREECLOUD_NODE"], "FREECLOUD_TOKEN_FILE": str(tmp_path / "token")}
    assert run(project, program, remote) == "n1\n"


def test_a_project_is_recognized_as_the_command_does(js, mesh, tmp_path):
    def site(name, page):
        (tmp_path / name / "about").mkdir(parents=True)
        (tmp_path / name / "app.yaml").write_text("name: known\nruntime: static\n")
        (tmp_path / name / "about/index.html").write_text(page)
        return tmp_path / name

    assert mesh.nodes[0].run("deploy", str(site("first", "one"))).status == 0
    moved = (tmp_path / "first").rename(tmp_path / "moved")
    (moved / "about/index.html").write_text("two")
    program = """
    await assert.rejects(cloud.apps.deploy(process.env.OTHER), { code: "app.other-project" });
    await cloud.apps.deploy(process.env.COPY);
    await cloud.apps.deploy(process.env.MOVED);
    await cloud.apps.deploy(process.env.OTHER, { name: "known" });
    await cloud.apps.remove("known");
    """
    js(program, OTHER=str(site("other", "three")), COPY=str(site("copy", "one")), MOVED=str(moved))


@pytest.mark.nightly
def test_an_app_is_managed_from_deploy_to_removal(js, mesh, git, tmp_path):
    folder = write_app(tmp_path / "managed")
    assert mesh.nodes[0].run("deploy", folder).status == 0
    (tmp_path / "other").mkdir()
    program = """
    const { apps, secrets, domains } = cloud, app = "managed";
    await assert.rejects(apps.deploy(process.env.OTHER), sdk.ConflictError);
    await apps.deploy(process.env.APP, { secrets: { API_KEY: "own" } });
    assert.ok((await all(apps.logs(app, { lines: 9999 }))).some((line) => line.text.startsWith("listening")));
    const { release } = await apps.set(app, { "env.A": 1 }, { secrets: { B: "b" } });
    assert.equal((await apps.settings(app)).find((each) => each.key === "env.A").value, "1");
    await secrets.set("C", "c", { app });
    await secrets.remove("B", { app });
    assert.ok((await secrets.list({ app })).some((each) => each.name === "C"));
    await secrets.set("SHARED", "s");
    assert.deepEqual((await secrets.list()).map((each) => each.name), ["SHARED"]);
    await secrets.remove("SHARED");
    await apps.set(app, {}, { unset: ["env.A"] });
    assert.equal((await apps.scale(app, 2)).replicas, 2);
    assert.equal((await apps.restart(app)).outcome, "restarted");
    assert.equal((await apps.stop(app)).changed, true);
    assert.equal((await apps.start(app)).outcome, "healthy");
    const { checkpoint } = await apps.checkpoint(app);
    assert.equal((await apps.history(app)).checkpoints[0].number, checkpoint);
    await secrets.set("C", "wrong", { app });
    assert.deepEqual((await apps.planRestore(app, { to: checkpoint })).secrets, ["managed/C"]);
    assert.ok((await apps.restore(app, { to: checkpoint })).checkpoint > checkpoint);
    assert.deepEqual((await apps.planClone(app, "twin")).secrets, ["API_KEY", "C"]);
    assert.equal((await apps.clone(app, "twin", { keepSecrets: ["C"] })).services[0].state, "stopped");
    assert.deepEqual((await apps.history("twin")).unconfirmed, [{ app: "twin", name: "API_KEY", shared: false }]);
    await assert.rejects(apps.rename("twin", "heir"), { detail: /not confirmed: API_KEY/ });
    await secrets.remove("API_KEY", { app: "twin" });
    assert.equal((await apps.rename("twin", "heir")).services[0].app, "heir");
    await apps.remove("heir");
    await apps.rollback(app, { to: release });
    assert.ok((await apps.releases(app)).length >= 4);
    await domains.add("managed.test", { app });
    assert.ok((await domains.list({ app })).some((each) => each.name === "managed.test"));
    await domains.remove("managed.test");
    assert.deepEqual(await cloud.volumes.list({ app }), []);
    assert.equal((await cloud.nodes.get((await cloud.nodes.list())[0].name)).state, "alive");
    assert.ok((await cloud.events.list()).length && (await cloud.request("GET", "/v1/events")).length);
    assert.equal((await apps.deploy(process.env.GIT, { name: "cloned" })).outcome, "healthy");
    // The registry of these nodes is a closed port.
    await assert.rejects(apps.deploy({ image: "absent" }), { code: /^(registry|deploy|sandbox)/ });
    await apps.remove("cloned");
    await apps.remove(app);
    """
    repository = git.repository("cloned")
    repository.commit({"app.py": SERVER, "Procfile": "web: python3 app.py"})
    js(program, APP=folder, OTHER=write_app(tmp_path / "other" / "managed"), GIT=repository.url)


@pytest.mark.nightly
@pytest.mark.parametrize(("name", "manifest"), [("detected", None), ("stored", "database: true")])
def test_a_token_for_one_app_deploys_it(js, tmp_path, name, manifest):
    program = """
    const { app } = await cloud.apps.deploy(process.env.APP);
    const made = await cloud.request("POST", "/v1/tokens", { body: { name: app, app, life_ms: 3600000 } });
    const limited = sdk.connect(nodes, { token: made.token });
    assert.equal((await limited.apps.deploy(process.env.APP, { secrets: { A: "a" } })).release, 2);
    await cloud.apps.remove(app);
    """
    js(program, APP=write_app(tmp_path / name, manifest))


@pytest.mark.nightly
def test_a_worker_does_not_get_the_database_of_a_namesake(js, tmp_path):
    main, worker = write_namesakes(tmp_path)
    program = """
    await cloud.apps.deploy(process.env.MAIN);
    await assert.rejects(cloud.apps.deploy(process.env.WORKER, { process: "worker" }), /cannot share the database/);
    await cloud.apps.remove("blog");
    """
    js(program, MAIN=main, WORKER=worker)


@pytest.mark.nightly
def test_a_volume_is_restored_from_a_snapshot(js, tmp_path):
    program = """
    await cloud.apps.deploy(process.env.APP, { name: "renamed" });
    const { snapshot } = await cloud.volumes.snapshot("renamed");
    assert.ok((await cloud.volumes.snapshots("renamed")).length);
    assert.equal((await cloud.volumes.restore("renamed", snapshot)).phase, "done");
    """
    js(program, APP=write_app(tmp_path / "kept", "volumes: {data: {path: data}}"))


@pytest.mark.nightly
def test_an_image_and_a_dockerfile_run_as_containers(project, tmp_path):
    if why := images.missing() or registry.missing():
        pytest.skip(why)
    program = """
    const { apps } = sdk.connect(), { IMAGE: image, APP } = process.env;
    await apps.deploy({ image, port: 8080 });
    await apps.set("pulled", { image: image.replace(/1$/, "2") });
    await apps.deploy({ image });
    assert.match((await apps.deploy(APP)).warnings.join(), /site..env is left out/);
    fs.appendFileSync(APP + "/Dockerfile", "CPOY a b");
    await assert.rejects(apps.deploy(APP), { name: "UsageError", code: "build.dockerfile" });
    """
    with (
        registry.registry(tmp_path / "registry", password=False, tls=False) as source,
        scratch() as folder,
        cluster(folder) as mesh,
    ):
        command = {"Cmd": ["httpd", "-f", "-p", "8080", "-h", "/www"]}
        images.make_image(tmp_path / "layout", files={"www/index.html": b"pulled"}, config=command)
        image, app = source.push(tmp_path / "layout", "pulled:1"), tmp_path / "built"
        images.make_image(tmp_path / "other", files={"www/index.html": b"other"}, config=command)
        source.push(tmp_path / "other", "pulled:2")
        (app / "site/empty").mkdir(parents=True)
        (app / "site/link").symlink_to("/absent")
        (app / "site/.env").touch()
        (app / ".gitignore").write_text(".env")
        steps = "COPY site /site\nRUN ls -AF /site > /www/index.html\nEXPOSE 8080\n"
        (app / "Dockerfile").write_text(f"FROM {image}\n{steps}")
        mesh.environment |= source.environment
        (node,) = mesh.start(1)
        run(project, program, {"FREECLOUD_HOME": str(node.home), "IMAGE": image, "APP": str(app)})
        assert [node.get(name)[2] for name in ("pulled", "built")] == [b"pulled", b"empty/\nlink@\n"]


KILL_FIRST_NODE = """
const cloud = sdk.connect(), early = () => sdk.connect(), { APP, LATER, PID } = process.env;
await cloud.apps.deploy(APP);
await cloud.db.query("CREATE TABLE kept (n int PRIMARY KEY)");
const content = (await import("node:crypto")).randomBytes(24e6);
await cloud.storage.upload(content, { key: "large" });

const log = early().apps.logs("ticker", { follow: true, lines: 9999 }), ticks = [];
const readTicks = async (count) => {
  for (const end = ticks.length + count; ticks.length < end; ) {
    const { text } = (await log.next()).value;
    assert.doesNotMatch(text, /may be missing/);
    if (text.startsWith("tick")) ticks.push(Number(text.slice(5)));
  }
};
await readTicks(5);
const events = early().events.follow();
await events.next();
const download = await early().storage.open("large");
const rows = await early().db.stream("SELECT repeat('x', 1000) FROM generate_series(1, 200000)");
const write = early().db.query("INSERT INTO kept SELECT 1 FROM pg_sleep(60)").catch((error) => error);
const running = "SELECT 1 FROM pg_stat_activity WHERE query LIKE 'INSERT INTO kept%'";
while (!(await cloud.db.query(running)).count);
const written = (await all(cloud.apps.logs("ticker", { lines: 9999 }))).length;

process.kill(Number(PID), "SIGKILL");
assert.ok((await write) instanceof sdk.OutcomeUnknownError, await write);
await assert.rejects(all(rows), { name: "StreamCutError", code: "stream.cut" });
assert.ok(Buffer.concat(await all(download)).equals(content));
await readTicks(written + 40);
assert.deepEqual(ticks, ticks.map((_, index) => index));
while ((await events.next()).value.kind !== "reconnected");
await Promise.all([log.return(), events.return()]);

// A read waits for the new leader. Each new client starts at the dead node, which its token pins.
assert.deepEqual((await early().db.with({ readOnly: true }).query("SELECT * FROM kept")).rows, []);
assert.equal((await early().db.query("INSERT INTO kept VALUES (2)")).count, 1);
assert.equal((await cloud.storage.upload(Buffer.from("after"), { key: "after" })).size_bytes, 5);
assert.equal((await early().apps.deploy(LATER)).outcome, "healthy");
"""


@pytest.mark.nightly
def test_work_continues_while_the_first_node_is_killed(project, tmp_path):
    with tls_mesh() as mesh:
        mesh.nodes[1].client.post("/v1/nodes/n2/labels", {"labels": ["runs=apps"]})
        on_n2 = "constraints: {runs: apps}"
        apps = {"APP": write_app(tmp_path / "ticker", on_n2), "LATER": write_app(tmp_path / "later", on_n2)}
        run(project, KILL_FIRST_NODE, variables_of(mesh) | apps | {"PID": str(mesh.nodes[0].pid)})
        assert mesh.nodes[0].pid is None
