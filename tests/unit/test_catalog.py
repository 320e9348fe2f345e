"""The catalog's entries, questions and drafts."""

import re
import subprocess
from dataclasses import replace
from importlib.util import find_spec

import pytest

from consensus.ledger.ledger_entries import PutRelease
from consensus.ledger.records import Release, ReleaseState
from daemon.apps.catalog.entry import is_older, manifests_for, read_entry
from daemon.apps.catalog.questions import Question, complete_answers
from daemon.apps.catalog.shipped import FOLDER, files_of, shipped_entries
from daemon.deploys.catalog.releases import new_password
from daemon.deploys.catalog.remains import refuse_remains
from daemon.deploys.catalog.urls import free_port, url_note, working_urls
from mesh.added_fields import level_of
from mesh.errors import ConflictError, UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy, draft_installed
from scheduler.manifest.manifest import AppKind, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.apps.domains.test_ownership import Mesh

LOCAL, PREFIXED = "http://shop.localhost:6781/", "http://10.0.0.1:6781/apps/shop/"
HEAD = "title: Shop\ndescription: Sells things.\nversion: 1.10\n"
APP = "name: shop\ncommand: run\nenv: {MODE: a}\ngenerated_secrets: [PASSWORD]\n"


def entry_of(description=HEAD, app=APP, **others):
    files = {"entry.yaml": description, "app.yaml": app} | {f"{name}.yaml": text for name, text in others.items()}
    contents = {name: text if isinstance(text, bytes) else text.encode() for name, text in files.items()}
    return read_entry(contents.get, "digest", is_own=True)


def release_of(draft):
    return Release("shop", 1, "bundle", 1, encode_manifest(draft.manifest), draft.written.text, 0, ())


@pytest.mark.parametrize("name", [each.name for each in sorted(FOLDER.glob("*"))])
def test_a_shipped_entry_is_pinned_and_installs_with_one_command(name):
    entry, files = shipped_entries()[name], files_of(name)
    main = entry.apps[-1].manifest
    pins = "".join(files.get(each, "") for each in ("app.yaml", "requirements.txt", "package.json"))
    assert entry.name == name
    assert re.search(rf'(=|": ?"){re.escape(entry.record.version)}(?![\w.])', pins)
    assert complete_answers(entry.questions, {}).items() <= dict(main.env).items()
    assert entry.record.password_variable
    assert main.volumes or main.wants_postgres
    assert not any(each.manifest.public or each.manifest.network.publish for each in entry.apps)
    assert all(each.manifest.kind is not AppKind.WEB for each in entry.apps[:-1])
    assert find_spec(f"tests.e2e.catalog.{name.replace('-', '_')}")


def test_an_entry_is_read_as_editors_save_it():
    entry = entry_of(HEAD.replace("\n", "\r\n").encode("utf-16"), APP.replace("\n", "\r\n").encode("utf-16"))
    assert (entry.name, entry.record.version, entry.description) == ("shop", "1.10", "Sells things.")


@pytest.mark.parametrize(
    ("more", "error"),
    [
        ("titel: x", "entry.yaml:4:1: unknown key 'titel'"),
        ("homepage: javascript:alert(1)", "homepage must be an http"),
        ("services: [absent.yaml]", "has no file absent.yaml"),
        ("services: [app.yaml]", "begins with shop-"),
        ("questions: [{name: a b}]", "a question needs a `name`"),
        ("questions: [{name: A}, {name: A}]", "two questions"),
        ("questions: [{name: A, type: user, default: X}]", "invalid default for A"),
        ("questions: [{name: A, type: choice}]", "`choices`"),
        ("questions: [{name: A, type: secret, default: x}]", "cannot have a default"),
        ("questions: [{name: PASSWORD}]", "both a question and a secret"),
        ("sign_in: {password: MODE}", "generated_secrets"),
        ("sign_in: {user: PASSWORD}", "sign_in.user"),
        ("url_kind: prefix", "url_kind must be one of any, root, https"),
        ("sign_in: {path: '@example.com'}", "sign_in.path"),
    ],
)
def test_a_mistake_in_an_entry_is_named(more, error):
    with pytest.raises(UsageError, match=re.escape(error)):
        entry_of(HEAD + more)


def test_an_empty_description_names_its_own_keys():
    with pytest.raises(UsageError, match=r"entry\.yaml is empty") as caught:
        entry_of("# to do\n")
    assert "`title`" in caught.value.hint


@pytest.mark.parametrize(
    ("kind", "configured", "kept"), [("any", "", "abcd"), ("root", "", "bc"), ("root", "a", "abc"), ("https", "", "c")]
)
def test_an_installation_lists_only_the_urls_at_which_it_works(kind, configured, kept):
    urls = {"a": "https://gw.example.com/apps/shop/", "b": "http://10.0.0.1:18000/", "c": LOCAL, "d": PREFIXED}
    assert working_urls([*urls.values()], kind, urls.get(configured, "")) == [urls[each] for each in kept]


@pytest.mark.parametrize(
    ("kind", "urls", "host", "closed_port", "end"),
    [
        (
            "root",
            [LOCAL],
            "",
            "81",
            "0.0.0.0:81`, and run `freecloud apps set shop publish=7`",
        ),
        ("any", [LOCAL], "", "81", ":81`, and run `freecloud catalog show shop`"),
        ("root", [LOCAL], "10.0.0.1", "", "publish=7` and open http://10.0.0.1:7/, or give it a domain"),
        ("any", [LOCAL, PREFIXED], "10.0.0.1", "", f"other devices reach it at {PREFIXED}"),
        ("https", [LOCAL], "10.0.0.1", "", "`--https`, and run `freecloud domains add DOMAIN --app shop`"),
        ("root", [], "", "", "only at a domain; for your other devices, run `freecloud domains add DOMAIN --app shop`"),
    ],
)
def test_the_owner_learns_how_other_devices_reach_a_program(kind, urls, host, closed_port, end):
    assert url_note("shop", kind, urls, host=host, closed_port=closed_port, port=7).endswith(end)
    assert not url_note("shop", kind, ["https://shop.example.com/", *urls], host=host, closed_port="", port=7)


def test_a_suggested_port_is_free():
    first = free_port("shop", ())
    assert free_port("shop", {first, first + 1}) == first + 2


def test_the_remains_of_an_installation_name_the_way_out():
    mesh, record = Mesh(), entry_of().record

    def release(app):
        draft = draft_installed(AppYaml(f"name: {app}\ncommand: run"), None, record, {})
        mesh.say(PutRelease(replace(release_of(draft), app=app), 1))

    refuse_remains(mesh.state, "shop")
    release("shop-cache")
    with pytest.raises(ConflictError, match="it has shop-cache, but not the app shop") as caught:
        refuse_remains(mesh.state, "shop")
    assert caught.value.hint.startswith("run `freecloud projects rm shop`")
    release("shop")
    refuse_remains(mesh.state, "shop")
    mesh.end_rollout("shop", ReleaseState.FAILED)
    with pytest.raises(ConflictError, match="has never started"):
        refuse_remains(mesh.state, "shop")


def test_a_second_installation_uses_its_own_services():
    entry = entry_of(
        HEAD + "services: [cache.yaml, jobs.yaml]",
        APP + "uses: [shop-cache, mail]\ndatabase: true",
        cache="name: shop-cache\nkind: service\ncommand: run",
        jobs="name: shop-jobs\nkind: worker\ncommand: run\ndatabase: shop",
    )
    apps = {name: parse(text) for name, text in manifests_for(entry, "store").items()}
    assert list(apps) == ["store-cache", "store-jobs", "store"]
    assert dict(apps["store"].network.uses) == {"shop-cache": "store-cache", "mail": "mail"}
    assert apps["store-jobs"].database_app == "store"
    for name in ("Store", "a: b", "-a", "x" * 35):
        with pytest.raises(UsageError, match="at most 34 lowercase"):
            manifests_for(entry, name)


@pytest.mark.parametrize(
    ("question", "good", "bad"),
    [
        (Question("A", "a"), "any $text, 'ü'", ["", "two\nlines", "\0", "\ud800", "x" * 1001]),
        (Question("A", "a", "user"), "ada_1", ["Ada", "a", "-a", "ada\n"]),
        (Question("A", "a", "email"), "a.b@example.com", ["a", "a@b c", "a@b\n"]),
        (Question("A", "a", "integer", low=1, high=9), "9", ["0", "10", "1.5", "٣"]),
        (Question("A", "a", "choice", choices=("on", "off")), "on", ["On"]),
    ],
)
def test_answers_are_checked(question, good, bad):
    assert complete_answers([question], {"A": good}) == {"A": good}
    for answers in [{}, *({"A": each} for each in bad)]:
        with pytest.raises(UsageError, match="invalid answer for A"):
            complete_answers([question], answers)


def test_an_error_does_not_quote_a_secret_answer():
    with pytest.raises(UsageError) as caught:
        complete_answers([Question("KEY", "Key", "secret")], {"KEY": "hunter\n"})
    assert "hunter" not in str(caught.value)


@pytest.mark.parametrize("text", ["x\npublic: true", '"}\ncommand: other', "[a, b]", "{a: b}", "null", "*a", " a "])
def test_an_answer_stays_the_value_of_its_variable(text):
    manifest = draft_installed(AppYaml(APP), None, entry_of().record, {"env.MODE": text}).manifest
    assert manifest == replace(parse(APP), env=(("MODE", text),))


def test_the_owners_settings_outlast_an_update_until_a_deploy_takes_the_app_over():
    record = entry_of().record
    first = draft_installed(AppYaml(APP), None, record, {})
    changed = draft_change(release_of(first), {"env.MODE": "mine"}, ())
    assert (changed.manifest.installation, changed.notices, level_of(changed.manifest)) == (record, (), 30)
    updated = draft_installed(AppYaml(APP.replace("MODE: a", "MODE: b, NEW: c")), release_of(changed), record, {})
    assert dict(updated.manifest.env) == {"MODE": "mine", "NEW": "c"}
    plain = draft_deploy(AppYaml(APP), release_of(updated))
    assert plain.manifest.installation is None
    assert "no longer manages shop" in plain.notices[-1]


def test_only_the_owners_deadline_makes_a_crashing_program_wait_for_it():
    draft = draft_installed(AppYaml(APP + "rollout: {deadline: 5m}"), None, entry_of().record, {})
    assert draft.manifest.fails_fast
    assert not draft_change(release_of(draft), {"rollout.deadline": "9m"}, ()).manifest.fails_fast


def test_versions_compare_by_their_numbers():
    assert is_older("1.9.2", "1.10")
    assert not is_older("2.0", "2.0")


def test_passwords_differ_and_have_every_kind_of_character():
    passwords = {new_password() for _ in range(200)}
    assert len(passwords) == 200
    assert all(re.fullmatch(r"(?=.*[A-Z])(?=.*[a-z])(?=.*\d)\w{4}(-\w{4}){4}", each) for each in passwords)


def test_valkey_names_the_cure_for_a_kernel_with_large_pages(tmp_path):
    server = tmp_path / "valkey-server"
    server.write_text("#!/bin/sh\necho '<jemalloc>: Unsupported system page size' >&2\nexit 134\n")
    server.chmod(0o755)
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin", "VALKEY_PASSWORD": "x"}
    done = subprocess.run(["sh", FOLDER / "valkey/start.sh"], env=variables, capture_output=True, text=True)
    assert (done.returncode, "kernel=kernel8.img" in done.stderr) == (1, True)
