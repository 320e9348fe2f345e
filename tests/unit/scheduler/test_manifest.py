"""app.yaml: every key with its default, and each mistake with the place where it stands."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from consensus.ledger.ledger_facts import LEDGER_LIMITS
from mesh.errors import ManifestError, ProtocolError
from scheduler.manifest.manifest import (
    Health,
    Manifest,
    Resources,
    Restart,
    Rollout,
    Spread,
    decode_manifest,
    encode_manifest,
)
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.yaml_nodes import NODES_MAX, read_tree

MINIMAL = "name: web\ncommand: python app.py\n"

WHOLE = """\
name: web                      # a comment
source: ./src
command: python app.py
runtime: process
install: requirements.txt
env: {MODE: prod, DEBUG: 1, LATE: yes}
secrets: [API_KEY]
replicas: 3
resources: {cpu: 0.5, memory: 256Mi, disk: 1Gi}
health: {path: /health, interval: 2s, timeout: 500ms, healthy_after: 1, unhealthy_after: 3}
constraints: {disk: ssd}
spread: node
rollout: {max_unavailable: 1, max_surge: 2, deadline: 1m, rollback: false}
restart: {backoff: 500ms..2m, give_up_after: 5}
exclusive: false
untrusted: false
"""


def test_every_key_has_the_default_of_the_contract() -> None:
    manifest = parse(MINIMAL)
    assert manifest == Manifest("web", "python app.py")
    assert manifest.resources == Resources(0.25, 128 * 1024**2, 512 * 1024**2)
    assert manifest.health == Health("", 2.0, 1.0, 1, 3)
    assert manifest.rollout == Rollout(0, 1, 60.0, True)
    assert manifest.restart == Restart(1.0, 60.0, 0)
    assert (manifest.replicas, manifest.runtime, manifest.spread) == (1, "process", Spread.ZONE)


def test_every_key_is_read() -> None:
    assert parse(WHOLE) == Manifest(
        name="web",
        command="python app.py",
        source="./src",
        install="requirements.txt",
        env=(("DEBUG", "1"), ("LATE", "yes"), ("MODE", "prod")),
        secrets=("API_KEY",),
        replicas=3,
        resources=Resources(0.5, 256 * 1024**2, 1024**3),
        health=Health("/health", 2.0, 0.5, 1, 3),
        constraints=(("disk", "ssd"),),
        spread=Spread.NODE,
        rollout=Rollout(1, 2, 60.0, False),
        restart=Restart(0.5, 120.0, 5),
    )


def test_an_apps_database_is_a_secret_that_no_user_can_name() -> None:
    manifest = parse(MINIMAL + "database: true\nsecrets: [KEY]")
    assert manifest.has_database
    assert manifest.secrets == ("KEY", "database:web")
    assert not parse(MINIMAL + "database: false").has_database


def test_an_app_on_an_engine_keeps_its_own_role() -> None:
    manifest = parse(MINIMAL + "database: {engine: my_pg}")
    assert (manifest.has_database, manifest.database_app, manifest.engine) == (True, "web", "my_pg")
    assert parse(MINIMAL + "database: engine").engine == ""


def test_a_command_given_as_a_list_is_quoted_for_the_shell() -> None:
    assert parse("name: a\ncommand: [python, -c, 'print(1, 2)']").command == "python -c 'print(1, 2)'"


def test_an_exclusive_app_stops_the_old_one_before_it_starts_the_new_one() -> None:
    assert parse(MINIMAL + "exclusive: true").rollout == Rollout(max_unavailable=1, max_surge=0)


MISTAKES = [
    ("", 1, 1, "empty"),
    ("just words", 1, 1, "the manifest must be a mapping"),
    ("- a\n- b", 1, 1, "the manifest must be a mapping"),
    ("name: web\ncommand: [a", 2, 10, "invalid YAML"),
    ("name: web\n\tcommand: x", 2, 1, "tab"),
    ("name: web\ncommand: x\n---\nname: b", 3, 1, "second YAML document"),
    ("name: web\ncommand: a\x07b", 2, 11, "control character"),
    ("```yaml\n" + MINIMAL + "```", 1, 1, "remove the Markdown code fence"),
    ("name:\N{NO-BREAK SPACE}web\ncommand: x", 2, 8, "replace the non-breaking space"),
    ("command: x", 1, 1, "name is missing"),
    ("name: web", 1, 1, "command is missing"),
    ("name: Web\ncommand: x", 1, 7, "invalid app name"),
    ("name: -web\ncommand: x", 1, 7, "invalid app name"),
    (f"name: {'a' * 41}\ncommand: x", 1, 7, "invalid app name"),
    ("name:\ncommand: x", 1, 6, "name must be a string: got an empty value"),
    ("name: [a]\ncommand: x", 1, 7, "name must be a string: got a list"),
    ("name: web\ncommand: ''", 2, 10, "command is empty"),
    (MINIMAL + "name: other", 3, 1, "duplicate key 'name': first defined on line 1"),
    (MINIMAL + "replica: 3", 3, 1, "did you mean 'replicas'?"),
    (MINIMAL + "xyzzy: 3", 3, 1, "valid keys: name, source"),
    (MINIMAL + "resources: {cpus: 1}", 3, 13, "unknown key 'resources.cpus' (did you mean 'cpu'?)"),
    (MINIMAL + "health:\n  path: /x\n  intervall: 2s", 5, 3, "did you mean 'interval'?"),
    (MINIMAL + "replicas: three", 3, 11, "replicas must be a whole number"),
    (MINIMAL + "replicas: 1001", 3, 11, "must be between 0 and 1000"),
    (MINIMAL + "replicas: -1", 3, 11, "must be between 0 and 1000"),
    (MINIMAL + "replicas: 010", 3, 11, "replicas must be a whole number"),
    (MINIMAL + "resources: 1Gi", 3, 12, "resources must be a mapping: got '1Gi'"),
    (MINIMAL + "resources: {memory: 256}", 3, 21, "resources.memory needs a unit: got '256' (write 256Mi)"),
    (MINIMAL + "resources: {memory: 5 megs}", 3, 21, "invalid size '5 megs' for resources.memory: unknown unit"),
    (MINIMAL + "resources: {memory: 1Ki}", 3, 21, "between 4Mi and 1Ti: got 1Ki"),
    (MINIMAL + "resources: {cpu: 500m}", 3, 18, "write 0.5"),
    (MINIMAL + "resources: {cpu: 0}", 3, 18, "between 0.01 and 256"),
    (MINIMAL + "health: {interval: 2}", 3, 20, "a duration with a unit: got '2' (write 2s)"),
    (MINIMAL + "health: {interval: 1ms}", 3, 20, "between 100ms and 1h"),
    (MINIMAL + "health: {path: health}", 3, 16, "must start with /"),
    (MINIMAL + "exclusive: maybe", 3, 12, "exclusive must be true or false"),
    (MINIMAL + "spread: rack", 3, 9, "spread must be one of zone, node, none"),
    (MINIMAL + "runtime: docker", 3, 10, "runtime docker needs an image"),
    (MINIMAL + "runtime: java", 3, 10, "runtime must be one of process"),
    (MINIMAL + "install: ../requirements.txt", 3, 10, "a relative path inside the source"),
    (MINIMAL + "install: /etc/passwd", 3, 10, "a relative path inside the source"),
    (MINIMAL + "env: [A=1]", 3, 6, "env must be a mapping"),
    (MINIMAL + "env: {1A: x}", 3, 7, "invalid variable name"),
    (MINIMAL + "env: {PORT: 80}", 3, 7, "reserved by freecloud"),
    (MINIMAL + "env: {A: [1]}", 3, 10, "env.A must be a string"),
    (MINIMAL + "env: {A: x}\nsecrets: [A]", 4, 11, "appears in both env and secrets"),
    (MINIMAL + "secrets: [A, A]", 3, 14, "secret A is listed twice"),
    (MINIMAL + "database: true\nsecrets: [DATABASE_URL]", 3, 11, "`database: true` sets DATABASE_URL"),
    (MINIMAL + "database: true\nenv: {DATABASE_URL: x}", 3, 11, "`database: true` sets DATABASE_URL"),
    (MINIMAL + "database: {engine: 'a\"b'}", 3, 20, "must be the name of an attached database"),
    (MINIMAL + "database: {}", 3, 11, "must be the name of an attached database"),
    (MINIMAL + "database: {engin: pg}", 3, 12, "unknown key 'database.engin'"),
    (MINIMAL + "database: true\nuntrusted: true", 3, 11, "cannot use secrets or a database"),
    (MINIMAL + "secrets: API_KEY", 3, 10, "secrets must be a list"),
    (MINIMAL + "constraints: {'bad label': x}", 3, 15, "invalid label name"),
    (MINIMAL + "rollout: {max_surge: 0}", 3, 10, "could never replace a replica"),
    (MINIMAL + "restart: {backoff: 1s}", 3, 20, "a range of durations"),
    (MINIMAL + "restart: {backoff: 60s..1s}", 3, 20, "the shorter duration first (write 1s..60s)"),
    (MINIMAL + "restart: {give_up_after: never}", 3, 26, "a whole number"),
    (MINIMAL + "exclusive: true\nreplicas: 2", 4, 11, "cannot have more than one replica"),
    (MINIMAL + "exclusive: true\nrollout: {max_surge: 1}", 4, 22, "max_surge must be 0"),
    (MINIMAL + "untrusted: true\nsecrets: [A]", 4, 10, "untrusted nodes cannot use secrets"),
    (MINIMAL + "env: &a {X: y}", 3, 6, "anchors"),
    ("a: &a [x]\nb: [*a, *a]", 1, 4, "anchors"),
    (MINIMAL + "env: *a", 3, 6, "aliases"),
    (MINIMAL + "env: !!python/object:os.system {}", 3, 6, "tags"),
    ("%YAML 1.1\n---\nname: a", 1, 1, "directives"),
    (MINIMAL + "env: " + "[" * 9, 3, 13, "nested deeper than 8"),
    (MINIMAL + "env: " + "[" * 60_000, 3, 13, "nested deeper than 8"),
    (MINIMAL + "env:\n  ? [a]\n  : b", 4, 5, "a key must be a string"),
    ("#" * (64 * 1024 + 1), 1, 1, "the limit is 64 KiB"),
]


@pytest.mark.parametrize(("text", "line", "column", "words"), MISTAKES)
def test_a_mistake_is_told_with_its_place(text: str, line: int, column: int, words: str) -> None:
    with pytest.raises(ManifestError) as caught:
        parse(text)
    assert words in str(caught.value)
    assert (caught.value.line, caught.value.column) == (line, column)


def test_a_release_keeps_its_manifest() -> None:
    manifest = parse(WHOLE)
    assert decode_manifest(encode_manifest(manifest)) == manifest
    with pytest.raises(ProtocolError):
        decode_manifest(encode_manifest(manifest)[:-1])


YAML_LETTERS = "nam:e- \n[]{},&*!|>'\"#%\t?"


def test_the_manifests_of_a_full_ledger_stay_decoded() -> None:
    """Each look at the cluster goes through all of them in turn: with room for fewer, none would be found again."""
    assert (decode_manifest.cache_info().maxsize or 0) >= LEDGER_LIMITS.apps * LEDGER_LIMITS.releases_kept


@given(st.text(st.characters(codec="utf-8"), max_size=200) | st.text(YAML_LETTERS, max_size=80))
@example("? a\n: b")
@example("name: !")
@example("\ufeffname: web")
def test_any_text_is_a_manifest_or_a_mistake_at_a_place(text: str) -> None:
    for candidate in (text, MINIMAL + text):
        try:
            parse(candidate)
        except ManifestError as error:
            assert error.line >= 1
            assert error.column >= 1


def test_a_manifest_of_endless_small_words_is_refused_early() -> None:
    with pytest.raises(ManifestError, match="too complex") as caught:
        read_tree("command: [" + "a," * 30_000 + "]")
    assert caught.value.column < 3 * NODES_MAX


@pytest.mark.parametrize(
    ("written", "size"),
    [("512MB", 512_000_000), ("512 mb", 512_000_000), ("512M", 512_000_000), ("512MiB", 512 << 20), ("2g", 2 * 10**9)],
)
def test_sizes_take_the_common_spellings(written: str, size: int) -> None:
    resources = parse(MINIMAL + f"resources: {{memory: {written}, disk: {written}}}").resources
    assert (resources.memory_bytes, resources.disk_bytes) == (size, size)


@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("newline", ["\r\n", "\r", "\n"])
def test_a_byte_order_mark_and_line_endings_change_no_value_and_no_error(mark: str, newline: str) -> None:
    def outcome(text: str) -> object:
        try:
            return parse(text)
        except ManifestError as error:
            return str(error), error.line, error.column

    block = "name: web\ncommand: |\n  cd app\n  python app.py\n"
    for text in (WHOLE, block, "name: \a", MINIMAL + "env: \a", MINIMAL + "env: [a", MINIMAL + "\tenv: {}"):
        assert outcome(mark + text.replace("\n", newline)) == outcome(text)
