"""The command as a user types it: one line that says what to do, the right exit status, never a traceback."""

from __future__ import annotations

import io
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from cli import output
from cli.commands.nodes import _readable
from cli.completion import candidates
from cli.main import COMMANDS, main
from cli.options import duration_ms
from daemon.apps.source.pack import pack
from daemon.base.escaping import clean
from mesh.errors import EXIT_STATUS, Kind, UsageError, error_classes


@pytest.mark.parametrize(
    ("words", "status", "says"),
    [
        (["frob"], 2, "unknown command"),
        (["stauts"], 2, "did you mean `freecloud status`"),
        (["db", "query"], 2, "SQL"),
        (["db", "query", "SELECT 1", "--csv", "--json"], 2, "cannot be used with"),
        (["db", "shell", "--node", "https://a:1"], 2, "db url --tcp"),
        (["deploy", "/proc"], 2, "found no app to deploy"),
        (["deploy", "--manifest", "/nowhere.yaml"], 2, "cannot read"),
        (["nodes", "lst"], 2, "did you mean `freecloud nodes list`"),
        (["status", "--frob"], 2, "--frob"),
        (["status", "--home", "~no-such-user/x"], 2, "cannot expand"),
        (["status"], 5, "freecloud up"),
        (["invite", "--uses", "two"], 2, "invalid value 'two' for --uses: expected a whole number"),
        (["invite", "--expires", "soon"], 2, "invalid duration"),
        (["nodes", "add", "--provider", "heroku"], 2, "--provider manual"),
        (["nodes", "add", "--provider", "netlify"], 2, "cannot run a node"),
        (["nodes", "add", "--provider", "render", "--url", "https://a.example"], 2, "only for --provider manual"),
        (["nodes", "add", "--provider", "manual", "--image", "a"], 2, "takes no --image"),
    ],
)
def test_a_mistake_is_one_line_with_the_right_exit_status(
    words: list[str],
    status: int,
    says: str,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FREECLOUD_HOME", str(tmp_path))
    monkeypatch.delenv("FREECLOUD_NODE", raising=False)
    assert main(words) == status
    captured = capsys.readouterr()
    assert captured.out == ""
    assert says in captured.err
    assert captured.err.count("\n") == 1


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help_with_an_example(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([name, "--help"])
    assert ended.value.code == 0
    assert "example:" in capsys.readouterr().out


@pytest.mark.parametrize("noun", ["nodes", "apps", "storage", "db", "secrets", "auth", "auth tokens"])
def test_a_noun_without_a_verb_lists_its_verbs(noun: str, capsys: pytest.CaptureFixture[str]) -> None:
    from cli.main import all_parsers
    from cli.parsing import verbs_of

    assert main(noun.split()) == 2
    out, err = capsys.readouterr()
    verbs = verbs_of(dict(all_parsers())[tuple(noun.split())])
    assert (out, bool(verbs)) == ("", True)
    for verb, parser in verbs.items():
        first_word = (parser.description or "").split()[0]
        assert re.search(rf"^ +{verb}\b.*?\s+{re.escape(first_word)}", err, re.MULTILINE), verb


def test_every_kind_of_error_has_its_exit_status() -> None:
    assert set(EXIT_STATUS) == set(Kind)
    assert len({cls.code for cls in error_classes()}) == len(error_classes())


def test_completion_offers_commands_verbs_and_flags() -> None:
    assert "deploy" in candidates([])
    assert "why" in candidates(["nodes"])
    assert "--replicas" in candidates(["apps", "scale"])
    assert candidates(["frob"]) == []


def test_a_reader_that_went_away_makes_no_traceback() -> None:
    done = subprocess.run(
        f"{sys.executable} -m cli.main --help | head -n 1", shell=True, capture_output=True, text=True, check=False
    )
    assert done.stderr == ""


@pytest.mark.parametrize(
    ("text", "expected"), [("90s", 90_000), ("10m", 600_000), ("1h", 3_600_000), ("7d", 604_800_000)]
)
def test_durations(text: str, expected: int) -> None:
    assert duration_ms(text) == expected


@pytest.mark.parametrize("text", ["", "h", "1", "1y", "-1h", "0s", "1.5h"])
def test_what_is_no_duration(text: str) -> None:
    with pytest.raises(UsageError):
        duration_ms(text)


def test_control_characters_never_reach_the_terminal() -> None:
    assert clean("a\x1b[31mb\rc\u202ed") == "a\\x1b[31mb\\x0dc\\u202ed"


def test_lines_of_a_gitignore_that_mean_nothing_are_passed_over(tmp_path: Path) -> None:
    (tmp_path / ".gitignore").write_text("!\nleft-out\nends\\\n")
    for name in ("app.py", "left-out"):
        (tmp_path / name).touch()
    assert pack(tmp_path, io.BytesIO(), warn=output.warn) == 2


def test_a_packed_folder_respects_gitignore_and_is_the_same_bytes_again(tmp_path: Path) -> None:
    for name, content in {
        "app.py": "x",
        ".gitignore": "*.log\n!keep.log\nbuild/\n",
        "a.log": "x",
        "keep.log": "x",
        "build/out": "x",
        "sub/.gitignore": "secret\n",
        "sub/secret": "x",
        "sub/open": "x",
        "__pycache__/a.pyc": "x",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(content)
    first, second = io.BytesIO(), io.BytesIO()
    assert pack(tmp_path, first, warn=output.warn) == pack(tmp_path, second, warn=output.warn)
    assert first.getvalue() == second.getvalue()
    first.seek(0)
    with tarfile.open(fileobj=first) as archive:
        assert sorted(archive.getnames()) == [".gitignore", "app.py", "keep.log", "sub/.gitignore", "sub/open"]


def test_a_link_in_the_source_is_refused_by_name(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("/etc/passwd")
    with pytest.raises(UsageError, match="link"):
        pack(tmp_path, io.BytesIO(), warn=output.warn)


@pytest.mark.parametrize(
    ("key", "value", "shown"),
    [
        ("memory_bytes", 3 << 30, ("memory", "3.0 GiB")),
        ("memory_bytes", None, ("memory", "-")),
        ("load_percent", 0, ("load", "0%")),
        ("heard_s", None, ("last seen", "-")),
        ("takes_apps", None, ("runs apps", "-")),
        ("takes_apps", False, ("runs apps", "no")),
        ("addresses", {"mesh": "a:1", "http": None}, ("addresses", "mesh=a:1, http=-")),
    ],
)
def test_a_field_of_a_node_is_shown_with_its_unit_and_what_is_not_known_as_such(
    key: str, value: object, shown: tuple[str, str]
) -> None:
    assert _readable(key, value) == shown


def test_every_command_has_json_for_programs() -> None:
    from cli.main import all_parsers
    from cli.parsing import flags_of, verbs_of

    without = [words for words, parser in all_parsers() if not verbs_of(parser) and "--json" not in flags_of(parser)]
    assert not without


def test_what_every_command_prints_is_described() -> None:
    from cli.documents import PRINTED
    from cli.main import all_parsers
    from cli.parsing import flags_of

    every = {" ".join(words) for words, parser in all_parsers() if "--json" in flags_of(parser)}
    described = {command.partition(" --")[0].removesuffix(" SITE").removesuffix(" BUCKET") for command in PRINTED}
    assert described == every, "list each command with the type of its --json output in PRINTED in cli/documents.py"
