"""Every usage error or obstacle is reported in one line that says what to do.

Commands and flags are taken from the argument parsers, so a new one is covered automatically.
"""

from __future__ import annotations

import os
import shutil
import socket
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.main import COMMANDS, all_parsers
from cli.parsing import Parser, flags_of, verbs_of
from mesh.names import MeshId
from mesh.security.invite import InvitePin, InviteToken, encode_token
from tests.e2e.cluster import Cluster, Daemon, Done, freecloud
from tests.e2e.forked import run_forked
from tests.e2e.terminal import in_terminal
from tests.providers.double import NO_PROVIDERS

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "whereami" / "app.yaml"
NARROW = 60
PARSERS = list(all_parsers())
LEAVES = [
    (words, parser)
    for words, parser in PARSERS
    if not verbs_of(parser) or words in (("db", "shards"), ("db", "postgres"))
]

NEEDS_NO_DAEMON = {"init", "up", "join", "service", "doctor", "demo", "version", "completion", "upgrade"}
"""The only commands that do something without a daemon; each of them is tried by itself below or in another file."""

READS_ARCHIVES = {("backup", "verify"), ("backup", "list"), ("backup", "extract"), ("backup", "remove")}
"""These need no daemon either."""

ALSO_NEEDED = {
    "freecloud nodes set": ["--always-on"],
    "freecloud storage expire": ["nothing"],
    "freecloud git set": ["--new-secret"],
    "freecloud apps set": ["env.A=1"],
    "freecloud domains add": ["--app", "nothing"],
    "freecloud catalog install": ["gitea"],
    "freecloud auth tokens create": ["nothing", "--scope", "read"],
    "freecloud users add": ["--scope", "read"],
    "freecloud registry login": ["--username", "ada"],
    "freecloud nodes add": ["--provider", "render"],
    "freecloud db attach": ["--database"],
    "freecloud db shards forget": ["--lost", "--yes"],
    "freecloud db move": ["--to", "postgres"],
    "freecloud backup extract": ["--table", "orders"],
    "freecloud backup schedule change": ["--keep", "3"],
    "freecloud backup schedule set": ["--every", "24h"],
}
"""Flags that a command needs although its parser does not mark them as required."""


def spelt(words: tuple[str, ...]) -> str:
    return " ".join(words)


def one_line(done: Done, status: int, *says: str) -> None:
    """The whole contract of a failure: nothing on stdout, one line on stderr, the exit status, what to do."""
    assert done.status == status, done
    assert done.out == "", done
    assert done.err.count("\n") == 1, done.err
    assert done.err.startswith("freecloud: "), done.err
    assert "Traceback" not in done.err
    for text in says:
        assert text in done.err, done.err


def arguments_of(parser: Parser, folder: Path) -> list[str]:
    """What the parser asks for at least, as somebody would type it."""
    manifest = folder / "app.yaml"
    manifest.write_text("name: web\nsource: .\ncommand: x\n")
    (folder / "001_nothing.sql").write_text("SELECT 1;\n")
    words, last = [], []
    for action in parser._actions:
        if not action.required and action.dest != "manifest":  # without it, deploy would look in the current folder
            continue
        value = str(manifest) if action.metavar in ("FILE", "PATH") else "2" if action.type is int else "nothing"
        value = str(folder) if action.metavar == "DIR" else value
        value = "render" if action.dest in ("provider", "entry") else value
        value = "sticky=true" if action.metavar == "KEY=VALUE" and action.dest == "settings" else value
        value = "work_mem=8MB" if action.metavar == "NAME=VALUE" and action.dest == "values" else value
        value = "-" if parser.prog == "freecloud backup extract" and action.option_strings else value
        value = "10Gi" if action.metavar == "SIZE" else value
        value = "nothing:/a" if (parser.prog, action.dest) == ("freecloud apps cp", "source") else value
        value = "now" if action.metavar == "TIME" and action.dest == "at" else value
        value = str(next(iter(action.choices))) if action.choices else value
        if action.option_strings:
            words += [action.option_strings[-1], value]
        else:
            last.append(value)
    return words + last + ALSO_NEEDED.get(parser.prog, [])


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    """A node with an app on it."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    made.environment |= NO_PROVIDERS
    try:
        (first,) = made.start(1, "--zone", "the-flat-upstairs")
        done = first.run("deploy", "--manifest", str(EXAMPLE))
        assert done.status == 0, done.err
        yield first
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


# --- homes and ports ----------------------------------------------------------------------------------------------


def test_up_twice_in_one_home_says_who_runs_there_and_what_to_do(node: Daemon) -> None:
    pid = node.pid
    one_line(node.run("up", "--detach"), 4, str(pid), "freecloud down")
    one_line(node.run("up"), 4, str(pid), "freecloud down")
    one_line(node.run("join", "-", "--detach", stdin=node.run("invite").out), 4, str(pid), "freecloud down")
    assert node.pid == pid
    assert node.status()["quorum"]["has_quorum"]


@pytest.mark.nightly
def test_a_node_that_has_a_mesh_of_its_own_is_told_so_by_a_join_whether_it_runs_or_not(tmp_path: Path) -> None:
    pin = InvitePin(bytes(32), bytes(32), ("127.0.0.1:1",))
    token = encode_token(InviteToken(MeshId("m" * 26), "0123456789abcdef", bytes(16), (pin,)))
    home = tmp_path / "home"
    assert freecloud("up", "--detach", home=home).status == 0
    try:
        one_line(freecloud("join", "-", home=home, stdin=token), 4, "another mesh", f"delete {home}")
    finally:
        assert freecloud("down", home=home).status == 0
    one_line(freecloud("join", "-", home=home, stdin=token), 4, "another mesh", f"delete {home}")


@pytest.mark.nightly
@pytest.mark.parametrize("flag", ["--listen", "--http", "--ingress", "--s3"])
def test_a_port_that_was_named_and_is_taken_is_told_with_its_flag(flag: str, tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        for detached in (["--detach"], []):
            done = freecloud("up", flag, address, *detached, home=tmp_path / "home")
            one_line(done, 1, address.partition(":")[2], flag)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("address", "says"),
    [
        ("nowhere", "HOST:PORT"),
        ("127.0.0.1:99999", "port"),
        ("127.0.0.1:http", "port"),
        (":6700", "HOST:PORT"),
        ("0.0.0.0:0", "--advertise"),
        ("[::]:6700", "--advertise"),
        ("192.0.2.1:6700", "192.0.2.1"),
        ("no-such-host.invalid:6700", "no-such-host.invalid"),
    ],
)
def test_an_address_that_cannot_be_listened_at(address: str, says: str, tmp_path: Path) -> None:
    done = freecloud("up", "--detach", "--listen", address, home=tmp_path / "home")
    one_line(done, 2, says, "--listen")


@pytest.mark.nightly
@pytest.mark.parametrize(("words", "parser"), LEAVES, ids=[spelt(words) for words, _ in LEAVES])
def test_a_daemon_that_is_not_running(words: tuple[str, ...], parser: Parser, tmp_path: Path) -> None:
    if words[0] in NEEDS_NO_DAEMON or words == ("auth", "meshes"):
        return
    home = tmp_path / "nowhere"
    moves_data = words == ("disk", "move")  # it also works while the node is stopped
    arguments = [str(tmp_path / "data")] if moves_data else arguments_of(parser, tmp_path)
    done = run_forked(*words, *arguments, home=home, stdin="value\n", extra=NO_PROVIDERS)
    if words in READS_ARCHIVES or words == ("volumes", "extract"):
        one_line(done, 3, "nothing does not exist")
    elif moves_data:
        one_line(done, 3, f"no node in {home}", "freecloud up")
    else:
        one_line(done, 5, str(home), "freecloud up")
    assert not home.exists(), "who only asks makes no home"


def test_doctor_without_a_home_says_what_is_missing(tmp_path: Path) -> None:
    done = freecloud("doctor", home=tmp_path / "nowhere")
    assert (done.status, done.err) == (1, "")
    assert "freecloud up" in done.out
    assert "Traceback" not in done.out


@pytest.mark.nightly
def test_a_home_that_is_a_file_or_cannot_be_made_or_is_too_long(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("x")
    for home in (file, file / "below", Path("/proc/nowhere")):
        one_line(freecloud("up", "--detach", home=home), 2, str(home), "--home")
        one_line(freecloud("up", home=home), 2, str(home), "--home")
    one_line(freecloud("up", "--detach", home=tmp_path / ("x" * 120)), 2, "too long", "--home")
    assert file.read_text() == "x"


def as_another(*words: str, home: Path) -> Done:
    """Run the command in a child that has become the user `nobody`; the interpreter is already loaded."""
    from cli.main import main

    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        child = os.fork()
        if child == 0:
            status = 99
            try:
                os.dup2(out.fileno(), 1)
                os.dup2(err.fileno(), 2)
                os.setgid(65534)
                os.setuid(65534)
                os.environ["FREECLOUD_HOME"] = str(home)
                sys.stdout, sys.stderr = out, err
                status = main(words)
                out.flush()
                err.flush()
            finally:
                os._exit(status)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        texts = [file.seek(0) or file.read() for file in (out, err)]
    return Done(status, *texts)


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: another user's home can be tried by root only")
def test_a_home_of_another_user_is_told_and_left_alone(node: Daemon) -> None:
    closed = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        one_line(as_another("up", "--detach", home=closed), 2, str(closed), "--home")
        one_line(as_another("up", "--detach", home=closed / "below"), 2, str(closed / "below"), "--home")
        one_line(as_another("status", home=node.home), 5, "another user")
        one_line(as_another("down", home=node.home), 5, "another user")
        assert list(closed.iterdir()) == []
        assert node.status()["quorum"]["has_quorum"]
    finally:
        closed.rmdir()


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("name = [", "TOML"),
        ("colour = 'red'", "colour"),
        ("name = 'Kitchen!'", "Kitchen!"),
        ("listen = 'x'", "listen"),
        ("labels = ['x']", "label"),
        ("unsandboxed = 'perhaps'", "perhaps"),
        ('zone = "\\u001b[31m"', "zone"),
        ("\xff", "freecloud.toml"),
    ],
)
def test_a_wrong_setting_is_told_with_its_name(text: str, says: str, tmp_path: Path) -> None:
    (tmp_path / "freecloud.toml").write_bytes(text.encode("latin-1"))
    one_line(freecloud("up", "--detach", home=tmp_path), 2, says)


# --- words --------------------------------------------------------------------------------------------------------


def misspelt(word: str) -> str:
    """The word with two letters of its middle swapped, or one doubled."""
    for at in range(len(word) - 2, 0, -1):
        if word[at] != word[at + 1 :][:1] and word[at + 1 :]:
            return word[:at] + word[at + 1] + word[at] + word[at + 2 :]
    return word + word[-1]


@pytest.mark.nightly
def test_every_misspelt_command_is_told_what_was_meant(capsys: pytest.CaptureFixture[str]) -> None:
    from cli.main import main

    for words, parser in [((), None), *PARSERS]:
        known = list(verbs_of(parser)) if parser is not None else list(COMMANDS)
        for verb in known:
            wrong = misspelt(verb)
            if wrong in known:
                continue
            status = main([*words, wrong, "--flag-of-the-command"])
            told = capsys.readouterr()
            one_line(Done(status, told.out, told.err), 2, f"did you mean `{spelt(('freecloud', *words, verb))}`?")


@pytest.mark.nightly
def test_every_misspelt_flag_is_told_what_was_meant(capsys: pytest.CaptureFixture[str]) -> None:
    from cli.main import main

    for words, parser in PARSERS:
        known = flags_of(parser)
        for flag in known:
            wrong = "--" + misspelt(flag[2:])
            if wrong in known:
                continue
            status = main([*words, wrong])
            told = capsys.readouterr()
            one_line(Done(status, told.out, told.err), 2, wrong, f"did you mean `{flag}`?")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("words", "says"),
    [
        ([""], "freecloud --help"),
        (["frobnicate"], "freecloud --help"),
        (["--home", "/x", "status"], "must come after the command"),
        (["status", "now"], "freecloud status --help"),
        (["start"], "did you mean `freecloud up`"),
        (["stop"], "did you mean `freecloud down`"),
        (["env"], "did you mean `freecloud secrets`"),
        (["db", "dump"], "did you mean `freecloud db backup`"),
        (["apps", "ls"], "did you mean `freecloud apps list`"),
        (["secrets", "delete", "KEY"], "did you mean `freecloud secrets rm`"),
        (["down", "--home", ""], "--home is empty"),
        (["up", "--home="], "--home is empty"),
        (["down", "--node", ""], "--node is empty"),
        (["logs", "web"], "did you mean `freecloud apps logs`"),
        (["apps", "exec", "web", "ls", "-l"], "for example `freecloud apps exec web -- env`"),
        (["status", "--home"], "--home"),
        (["health", "--wait"], "--can-stop"),
        (["health", "--can-stop", "--timeout", "1m"], "--wait"),
        (["health", "--can-stop", "--wait", "--timeout", "soon"], "90s"),
        (["nodes", "show"], "name"),
        (["apps", "scale", "web"], "--replicas"),
        (["apps", "scale", "web", "--replicas", "-1x"], "--replicas"),
        (["apps", "scale", "web", "--replicas", "9" * 5000], "--replicas"),
        (["apps", "exec", "web"], "COMMAND"),
        (["proxy", "web", "80:http"], "LOCAL:PORT"),
        (["apps", "rollback", "web", "--to", "first"], "--to"),
        (["auth", "tokens", "create", "x", "--scope", "raed"], "did you mean `read`"),
        (["auth", "tokens", "create", "x", "--scope", "read", "--expires", "never"], "90s, 10m"),
        (["invite", "--uses", "two"], "--uses"),
        (["invite", "--expires", "1y"], "90s, 10m"),
        (["deploy", "/proc"], "found no app to deploy"),
        (["deploy", "/nowhere"], "does not exist"),
        (["deploy", "/nowhere/app.yaml"], "cannot read /nowhere/app.yaml"),
        (["deploy", ".", "--manifest", "app.yaml"], "not both"),
        (["deploy", "--name", "My App"], "invalid app name"),
        (["deploy", "--manifest", "/nowhere/app.yaml"], "/nowhere/app.yaml"),
        (["deploy", "--manifest", "/"], "cannot read /"),
        (["nodes", "add", "--provider", "heroku"], "render, railway, fly"),
        (["nodes", "add", "--provider", "render", "--sleeps"], "only for --provider manual"),
        (["nodes", "add", "--provider", "render", "--no-wait", "--timeout", "1m"], "cannot be used together"),
        (["nodes", "remove", "box", "--keep-service", "--token", "x"], "takes no --token"),
        (["apps", "remove", "web", "--forget"], "needs --provider"),
        (["auth", "login", "--provider", "heroku"], "render"),
        (["vault", "rotate", "heroku"], "render"),
        (["vault", "allow"], "entry"),
        (["db", "attach", "neon"], "--database"),
        (["db", "attach", "neon", "--database", "--size", "1GB"], "--size"),
        (["db", "attach", "neon", "postgres://127.0.0.1:9/db", "--database"], "stdin"),
        (["db", "shards", "pin", "eu"], "--on"),
        (["db", "shards", "pin", "eu", "--on", ","], "unpin"),
        (["db", "shards", "forget"], "--lost"),
        (["db", "shards", "forget", "17"], "--yes"),
        (["storage", "keys", "create", "--bucket", "photos", "--all-buckets"], "--all-buckets"),
        (["storage", "keys", "ls"], "did you mean `freecloud storage keys list`"),
        (["storage", "keys", "rm", " "], "freecloud storage keys list"),
        (["storage", "mv", "a"], "TARGET"),
        (["storage", "uploads", "--abort", "1", "--abort-all"], "--abort"),
        (["storage", "public", "--website"], "name of a bucket"),
        (["storage", "public", "site", "--off", "--website"], "--off"),
        (["storage", "public", "site", "--cache", "long"], "90s, 10m"),
        (["storage", "cdn", "site", "--address", "127.0.0.2"], "--url"),
        (["storage", "cdn", "site", "--url", "http://127.0.0.1:9", "--off"], "--off"),
        (["storage", "remote", "add", "supabsae"], "did you mean `supabase`"),
        (["storage", "remote", "rm", "far"], "did you mean `freecloud storage remote remove`"),
        (["storage", "remote", "cap", "far", "lots"], "invalid size"),
        (["storage", "remote", "remove", "far", "--delete-data", "--keep-data"], "--keep-data"),
        (["backup", "create", "-", "--json"], "--json needs a file"),
        (["backup", "schedule", "set", "/nowhere"], "--every"),
        (["backup", "schedule", "set", "/nowhere", "--every", "daily"], "90s, 10m"),
        (["backup", "schedule", "set", "-", "--every", "24h"], "stdout"),
        (["telemetry", "add"], "requires KIND —"),
        (["telemetry", "add", "influxdb"], "did you mean `influx`"),
        (["telemetry", "add", "otlp", "http://127.0.0.1:9"], "--url"),
        (["telemetry", "add", "otlp", "--sample", "10"], "10%"),
        (["telemetry", "add", "influx", "--interval", "often"], "90s, 10m"),
        (["telemetry", "remove", "otlp"], "did you mean `freecloud telemetry rm`"),
        (["telemetry", "ls"], "did you mean `freecloud telemetry list`"),
        (["alerts", "list"], "freecloud alerts --help"),
        (["completion", "fish"], "bash"),
        (["join"], "TOKEN"),
        (["join", ""], "no token"),
        (["up", "--s3", "somewhere"], "--s3 must be HOST:PORT"),
        (["up", "--name", "Küche"], "--name"),
        (["up", "--label", "disk"], "KEY=VALUE"),
        (["demo", "--folder", "/proc"], "--folder"),
        (["status", "--node", "somewhere"], "FREECLOUD_TOKEN"),
    ],
    ids=lambda value: " ".join(value)[:40] if isinstance(value, list) else "",
)
def test_what_cannot_be_meant_is_exit_2_and_says_what_can(words: list[str], says: str, tmp_path: Path) -> None:
    one_line(run_forked(*words, home=tmp_path / "home", extra=NO_PROVIDERS), 2, says)


def test_a_token_that_is_none_is_exit_4_or_2_and_is_not_shown(tmp_path: Path) -> None:
    for token in ("nonsense", "fc1_nonsense", "fc1_" + "a" * 5000, "a" * 100_000, "\x1b[31mred"):
        done = freecloud("join", "-", "--detach", home=tmp_path / "home", stdin=token + "\n")
        one_line(done, 4)
        assert token not in done.err
    one_line(freecloud("join", "-", "--detach", home=tmp_path / "home", stdin=""), 2, "freecloud invite")


def test_nothing_at_all_is_the_overview_and_exit_2() -> None:
    done = freecloud()
    assert (done.status, done.err) == (2, "")
    assert all(command in done.out for command in COMMANDS)


@pytest.mark.parametrize(
    ("words", "status"),
    [
        (["apps", "show", "nothing"], 3),
        (["apps", "why", "nothing"], 3),
        (["apps", "logs", "nothing"], 3),
        (["apps", "remove", "nothing"], 3),
        (["apps", "rollback", "nothing"], 3),
        (["apps", "exec", "nothing", "--", "env"], 3),
        (["proxy", "nothing"], 3),
        *((["volumes", verb, "nothing"], 3) for verb in ("list", "snapshots", "snapshot", "export", "move", "rm")),
        *((["volumes", verb, "whereami"], 3) for verb in ("snapshot", "cancel", "recover")),
        (["volumes", "restore", "whereami", "1"], 3),
        *((["projects", verb, "whereami"], 3) for verb in ("show", "logs", "rm")),
        (["volumes", "import", "nothing/data", str(EXAMPLE)], 3),
        (["volumes", "rm", "whereami", "--set-aside"], 3),
        (["volumes", "move", "whereami/data"], 2),
        (["apps", "scale", "nothing", "--replicas", "2"], 3),
        (["apps", "scale", "whereami", "--replicas", "-1"], 2),
        (["apps", "scale", "whereami", "--replicas", "1000000"], 2),
        (["apps", "rollback", "whereami", "--to", "99"], 3),
        (["apps", "logs", "whereami", "--replica", "nothing"], 3),
        (["apps", "exec", "whereami", "--replica", "nothing", "--", "env"], 3),
        (["apps", "show", "../../v1/status"], 3),
        (["apps", "show", "\x1b[31m"], 3),
        (["apps", "show", ""], 3),
        (["nodes", "show", "nobody"], 3),
        (["nodes", "why", "nobody"], 3),
        (["nodes", "drain", "nobody"], 3),
        (["nodes", "remove", "nobody"], 3),
        (["nodes", "label", "nobody", "a=b"], 3),
        (["nodes", "label", "n1", "a"], 2),
        (["nodes", "remove", "n1"], 4),
        (["nodes", "wake", "nobody"], 3),
        (["nodes", "wake", "n1"], 2),
        (["apps", "remove", "nothing", "--provider", "vercel"], 3),
        (["auth", "logout", "--provider", "render"], 3),
        (["vault", "init"], 2),
        (["vault", "allow", "render"], 3),
        (["vault", "disallow", "render"], 3),
        (["vault", "rotate", "render"], 3),
        (["vault", "passphrase"], 3),
        (["db", "attach", "neon", "--database"], 2),
        (["db", "detach", "nothing"], 3),
        (["db", "shards", "--table", "nothing"], 3),
        (["db", "shards", "pin", "nothing", "--on", "n1"], 3),
        (["db", "shards", "unpin", "\x1b[31m"], 3),
        (["db", "shards", "forget", "17", "--yes"], 3),
        (["storage", "keys", "create", "--bucket", "My Photos"], 2),
        (["storage", "keys", "create", "--name", "\x1b[31m"], 2),
        (["storage", "keys", "rm", "nothing"], 3),
        (["storage", "keys", "certificate"], 3),
        (["storage", "uploads", "--bucket", "nothing"], 3),
        (["storage", "mv", "a", "b", "--bucket", "nothing"], 3),
        (["storage", "mv", "a", "b", "c"], 2),
        (["storage", "public", "nothing"], 3),
        (["storage", "public", "\x1b[31m", "--off"], 3),
        (["storage", "cdn", "nothing"], 3),
        (["storage", "cdn", "nothing", "--url", "127.0.0.1:9"], 2),
        (["storage", "purge", "nothing"], 3),
        (["storage", "remote", "add", "s3", "--endpoint", "http://127.0.0.1:9"], 2),
        (["storage", "remote", "cap", "nothing", "1GB"], 3),
        (["storage", "remote", "rotate", "nothing"], 3),
        (["storage", "remote", "remove", "\x1b[31m"], 3),
        (["telemetry", "add", "slack"], 2),
        (["telemetry", "add", "otlp", "--url", "127.0.0.1:9"], 2),
        (["telemetry", "add", "influx", "--url", "http://127.0.0.1:9"], 2),
        (["telemetry", "add", "webhook", "--url", "http://127.0.0.1:9", "--sample", "1%"], 2),
        (["telemetry", "add", "webhook", "--url", "http://127.0.0.1:9"], 1),
        (["telemetry", "test"], 3),
        (["telemetry", "test", "nothing"], 3),
        (["telemetry", "rm", "\x1b[31m"], 3),
        (["backup", "restore", "/nowhere/mesh.fcbackup"], 3),
        (["backup", "schedule", "set", "/nowhere", "--every", "1s"], 2),
        (["backup", "schedule", "set", "/nowhere", "--cron", "at night"], 2),
        (["backup", "schedule", "set", "/nowhere", "--every", "24h", "--on", "nobody"], 3),
        (["backup", "schedule", "remove"], 3),
        (["registry", "logout", "registry.test"], 3),
        (["registry", "login", "not a host"], 2),
        (["registry", "login", "registry.test"], 2),
        (["secrets", "rm", "NOTHING"], 3),
        (["secrets", "set", "not-a-name!"], 2),
        (["auth", "tokens", "revoke", "nothing"], 3),
        (["invite", "--uses", "0"], 2),
        (["invite", "--uses", "101"], 2),
        (["invite", "--expires", "99d"], 2),
        (["invite", "--label", "x"], 2),
        (["recover"], 4),
    ],
    ids=lambda value: " ".join(value)[:40] if isinstance(value, list) else "",
)
def test_what_the_mesh_does_not_have_or_allow(words: list[str], status: int, node: Daemon) -> None:
    done = run_forked(*words, stdin="value\n", home=node.home, extra=node.environment)
    if words == ["recover"]:
        done = Done(done.status, "", done.err)  # it shows the survivors before it says that nothing is to be done
        done = Done(done.status, "", done.err.splitlines()[-1] + "\n")
    one_line(done, status)
    assert "\x1b" not in done.err


WRONG_MANIFESTS: dict[str, tuple[int, int, str]] = {
    "name: [": (1, 8, "YAML"),
    "command: x": (1, 1, "name"),
    "name: Web\nsource: .\ncommand: x": (1, 7, "Web"),
    "name: web\nsource: .\ncommand: x\nreplicas: many": (4, 11, "replicas"),
    "name: web\nsource: .\ncommand: x\nreplicas: 100000": (4, 11, "replicas"),
    "name: web\nsource: .\ncommand: x\ncolour: red": (4, 1, "colour"),
    "name: web\nname: web\nsource: .\ncommand: x": (2, 1, "duplicate key"),
    "name: web\nsource: .\ncommand: x\nresources: {memory: lots}": (4, 21, "memory"),
    "name: web\nsource: .\ncommand: x\nhealth: {interval: soon}": (4, 20, "interval"),
    "name: web\nsource: .\ncommand: x\nruntime: cobol": (4, 10, "cobol"),
    "name: web\nsource: .\ncommand: x\nenv: [a]": (4, 6, "env"),
    "name: web\nsource: .\ncommand: x\nautoscale: true": (4, 12, "max: 5"),
    "name: web\nsource: .\ncommand: x\nautoscale: {max: 5, cpu: 70}": (4, 26, "70%"),
    "- web": (1, 1, "app.yaml"),
    "name: web\nsource: .\ncommand: x\nreplica: 2": (4, 1, "replicas"),
    "name: web\nsource: .\ncommand: x\nenv: {A: *x}": (4, 10, "alias"),
    "name: web\nsource: .\ncommand: x\n\tenv: {}": (4, 1, "YAML"),
}


@pytest.mark.parametrize("text", WRONG_MANIFESTS, ids=lambda text: text.replace("\n", "|")[-30:])
def test_a_wrong_manifest_is_told_with_line_and_column(text: str, tmp_path: Path, node: Daemon) -> None:
    line, column, says = WRONG_MANIFESTS[text]
    path = tmp_path / "app.yaml"
    path.write_text(text)
    done = node.run("deploy", "--manifest", str(path))
    one_line(done, 2, f"{path}:{line}:{column}: ", says)
    shown = in_terminal("deploy", "--manifest", str(path), home=node.home)
    assert shown.status == 2
    at = next(number for number, part in enumerate(shown.lines) if part.strip() == "^")
    under = shown.lines[at - 1][shown.lines[at].index("^") :][:1]
    assert under == text.split("\n")[line - 1][column - 1 :][:1].expandtabs(1)
