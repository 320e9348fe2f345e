"""Control characters never reach a terminal, however a command writes them; a pipe gets data unchanged."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from cli import output
from cli.db.result_table import ResultTable
from daemon.base.escaping import clean, one_line
from mesh.errors import FailedError
from tests.e2e.terminal import in_terminal

TEXT = "a\x1b[31mb\x07c\rd\x7fe\x9bf\u202eg\u2066h é字"
ESCAPED = r"a\x1b[31mb\x07c\x0dd\x7fe\x9bf\u202eg\u2066h é字"

COMMAND = """
import sys
from cli import main, output
TEXT = {text!a}
def run(arguments):
    {body}
    return 0
main.run = run
sys.exit(main.main([]))
"""


def command(*statements: str) -> tuple[str, str]:
    """Build interpreter arguments for a command that runs these statements."""
    return "-c", COMMAND.format(text=TEXT, body="; ".join(statements))


def test_every_way_to_write_to_a_terminal_is_escaped() -> None:
    ways = (
        "print(TEXT)",
        "print(TEXT, file=sys.stderr)",
        "sys.stdout.buffer.write(TEXT.encode())",
        "sys.stderr.buffer.writelines(bytes([byte]) for byte in TEXT.encode())",
        "output.write(TEXT, 'red')",
        "output.note(TEXT)",
        "output.table(['name'], [[TEXT]])",
        "output.Progress().show(TEXT)",
        "raise RuntimeError(TEXT)",
    )
    shown = in_terminal(program=command(*ways), columns=200, environment={"NO_COLOR": "1", "PYTHONUTF8": "1"})
    assert shown.raw.count(ESCAPED) == len(ways), shown.raw
    assert shown.raw.replace("\r\x1b[K", "", 1).replace("\r\n", "").isprintable()


def test_our_own_colours_pass_the_guard() -> None:
    assert in_terminal(program=command("output.write('\\x1b[0m', 'red')")).raw == "\x1b[31m\\x1b[0m\x1b[0m"


def test_a_terminal_gets_line_ends_and_invalid_bytes_as_text() -> None:
    program = command(r"sys.stdout.buffer.writelines([b'a\r', b'\nb\x9b\tc\r', b'\xe5'])")
    assert in_terminal(program=program, environment={"PYTHONUTF8": "1"}).raw == "a\r\nb\\x9b\tc\\x0d\\xe5"


def test_a_pipe_gets_data_unchanged() -> None:
    program = command("output.write(TEXT, 'red')", "sys.stdout.flush()", r"sys.stdout.buffer.write(b'\xff\r\n')")
    done = subprocess.run([sys.executable, "-X", "utf8", *program], capture_output=True, timeout=60, check=True)
    assert done.stdout == TEXT.encode() + b"\xff\r\n"


@pytest.mark.parametrize("words", [["status", "--x\x1b[2J"], ["deploy", "--manifest", "\x1b[2J"]], ids=["flag", "file"])
def test_a_usage_error_shows_an_argument_as_text(words: list[str]) -> None:
    shown = in_terminal(*words)
    assert (shown.status, "\x1b" in shown.raw, r"\x1b[2J" in shown.raw) == (2, False, True)


def test_a_name_with_a_line_break_cannot_add_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    output.fields({"a\nb": "c\nd"})
    output.sentence("e\nf", mark="g\nh")
    output.Progress().show("i\nj")
    assert capsys.readouterr() == ("a\\nb  c\\nd\ng\\nh e\\nf\n", "i\\nj\n")


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\v", "\f", "\x1e", "\x85", "\u2028"], ids=ascii)
def test_no_message_or_listing_prints_the_line_breaks_of_a_name(end: str, capsys: pytest.CaptureFixture[str]) -> None:
    name = f"a{end}b"
    output.line(name, mark=name)
    output.table(["name"], [[name]])
    output.note(name)
    output.note(name, as_is=True)
    output.warn(name)
    output.fail(FailedError(name, why=name, hint=name))
    ResultTable().take({"columns": [{"name": name, "type": "text"}], "rows": [[name]], "tag": "", "notices": [name]})
    out, err = capsys.readouterr()
    assert (len(out.splitlines()), len(err.splitlines())) == (5, 5)
    assert (out + err).count(one_line(name)) == 12


def test_no_command_passes_its_own_line_break_to_a_function_that_escapes_it() -> None:
    found = [
        f"{path}:{call.lineno}"
        for path in Path(output.__file__).parent.rglob("*.py")
        for call in ast.walk(ast.parse(path.read_text()))
        if isinstance(call, ast.Call) and getattr(call.func, "attr", "") in ("line", "note", "warn", "sentence")
        if any(isinstance(part, ast.Constant) and "\n" in str(part.value) for part in ast.walk(call))
    ]
    assert not found, "print each line by itself, or use output.block"


def test_joiners_and_new_emoji_are_shown_as_they_are() -> None:
    text = "\u0645\u06cc\u200c\u062e \U0001f468\u200d\U0001f467 \U0001fa77"
    assert clean(text + "\u202e") == text + "\\u202e"
