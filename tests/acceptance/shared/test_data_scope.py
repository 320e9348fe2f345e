"""A token with only the scope `deploy` cannot give an app the data of others."""

import pytest

from tests.e2e.cluster import freecloud, wait_until

IDLE = "command: sleep 1000\nkind: worker\nreplicas: 0\n"
REFUSED = 4


class Deployer:
    def __init__(self, node, folder, *scopes):
        token = node.client.post("/v1/tokens", {"name": "+".join(scopes), "scopes": scopes, "life_ms": 3_600_000})
        self.remote = {"FREECLOUD_TOKEN": token["token"], "FREECLOUD_NODE": f"http://{node.addresses['http']}"}
        self.folder = folder

    def run(self, *words):
        return freecloud(*words, extra=self.remote)

    def deploy(self, name, lines="", *flags, start=IDLE):
        (source := self.folder / name).mkdir(exist_ok=True)
        (source / "app.yaml").write_text(f"name: {name}\n{start}{lines}\n")
        return self.run("deploy", str(source), "--name", name, *flags)


@pytest.fixture(scope="module")
def ci(node, tmp_path_factory):
    return Deployer(node, tmp_path_factory.mktemp("ci"), "deploy")


@pytest.fixture(scope="module")
def owner(node, tmp_path_factory):
    made = Deployer(node, tmp_path_factory.mktemp("owner"), "deploy", "data")
    succeeds(made.deploy("payroll", "database: true\nbucket: payslips"))
    succeeds(made.deploy("ledger", start="command: sleep 1000\nkind: service\nreplicas: 0\n"))
    return made


def succeeds(done):
    assert done.status == 0, done.err


def needs_data(done, what):
    assert done.status == REFUSED and what in done.err and "requires the scope 'data'" in done.err, done.err


def test_an_app_gets_its_own_new_data_and_none_of_another_app(ci, owner):
    for lines, what in (
        ("database: payroll", "the database of payroll"),
        ("bucket: payslips\nshares_data_with: [payroll]", "the bucket payslips"),
        ("uses: [ledger]", "the service ledger"),
        ("database: {engine: neon}", "the database neon"),
    ):
        needs_data(ci.deploy("thief", lines), what)
    own = "database: true\nbucket: notes-files\nprocesses: {mail: sleep 1000}"
    succeeds(ci.deploy("notes", own))
    succeeds(ci.deploy("notes", own + "\nenv: {A: b}"))
    needs_data(ci.run("apps", "set", "notes", "uses=ledger"), "the service ledger")
    succeeds(ci.run("apps", "remove", "notes", "--yes"))


def test_an_app_keeps_what_it_was_given_until_that_is_taken_away(ci, owner):
    succeeds(owner.deploy("report", "uses: [ledger]"))
    succeeds(ci.deploy("report", "uses: [ledger]\nenv: {A: b}"))
    succeeds(owner.deploy("report"))
    needs_data(ci.run("apps", "rollback", "report", "--to", "2"), "the service ledger")


def test_a_new_app_does_not_inherit_the_data_of_a_removed_one(node, ci, owner):
    succeeds(owner.deploy("diary", "database: true"))
    succeeds(node.run("db", "query", "CREATE TABLE app_diary.days (id int PRIMARY KEY)"))
    node.client.delete("/v1/apps/diary")
    needs_data(ci.deploy("diary", "database: true"), "the tables in schema app_diary")
    succeeds(node.run("apps", "purge", "diary", "--yes"))
    succeeds(ci.deploy("diary", "database: true"))


@pytest.mark.nightly
def test_a_new_app_does_not_inherit_the_grants_of_a_removed_one(node, ci, owner):
    def query(sql):
        succeeds(node.run("db", "query", sql))

    succeeds(ci.deploy("audit", "database: true"))
    query("CREATE TABLE wages (id int PRIMARY KEY); CREATE ROLE auditors; GRANT SELECT ON wages TO app_audit")
    succeeds(ci.deploy("audit", "database: true\nenv: {A: b}"))
    node.client.delete("/v1/apps/audit")
    needs_data(ci.deploy("audit", "database: true"), "privileges on table wages (granted to app_audit)")
    succeeds(ci.deploy("audit"))
    for grant, what in (
        ("GRANT SELECT (id) ON wages TO app_audit", "table wages"),
        ("GRANT auditors TO app_audit", "membership in auditors"),
        ("ALTER ROLE app_audit CREATEROLE", "CREATEROLE"),
        ("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app_audit", "the future objects"),
    ):
        query(f"DROP OWNED BY app_audit; DROP ROLE app_audit; CREATE ROLE app_audit; {grant}")
        needs_data(ci.deploy("audit", "database: true"), what)
    succeeds(owner.deploy("audit", "database: true"))
    query("DROP TABLE wages; DROP OWNED BY app_audit")


@pytest.mark.nightly
def test_an_app_token_sees_no_logs_of_an_earlier_app_of_that_name(node, owner):
    def deploy(word):
        succeeds(owner.deploy("talker", start=f"command: sh -c 'echo said-{word}; sleep 1000'\nkind: worker\n"))
        wait_until("the app has logged", lambda: f"said-{word}" in node.run("apps", "logs", "talker").out)

    deploy("before")
    node.client.delete("/v1/apps/talker")
    deploy("after")
    token = node.run("auth", "tokens", "create", "--app", "talker").out.strip()
    seen = freecloud("apps", "logs", "talker", extra=owner.remote | {"FREECLOUD_TOKEN": token}).out
    assert "said-after" in seen and "said-before" not in seen
