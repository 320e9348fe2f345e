"""A failed demo shows the cause line by line, and keeps the logs but not the nodes' state."""

import tempfile

import pytest

from cli.demo import demo, failure
from cli.demo.child import freecloud
from cli.main import main
from daemon.config.home import Home
from mesh.errors import FailedError

TRACEBACK = 'Traceback of a replica of web:\n  File "trees.py", line 9, in copy\nAttributeError at trees.py:9\n'


def write_logs(home, text):
    (Home(home).logs / "web").mkdir(parents=True)
    (Home(home).logs / "web/web-1.log").write_text("from the app")
    Home(home).daemon_log.write_text(text)


@pytest.mark.parametrize("has_stopped", [True, False])
def test_the_cause_is_shown_and_the_logs_outlive_the_nodes(tmp_path, monkeypatch, capsys, has_stopped):
    def play(nodes, data):
        nodes[0].was_killed = True
        write_logs(nodes[0].home, "killed on purpose\n")
        write_logs(nodes[1].home, f"started\n{TRACEBACK}later \x1b[2J\n")
        raise FailedError("timed out")

    monkeypatch.setattr(demo, "play", play)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(failure, "daemon_pid", lambda home: None if has_stopped else 1)
    assert main(["demo"]) == 1
    [kept], printed = tmp_path.iterdir(), capsys.readouterr().err
    assert "".join(f"  {line}\n" for line in TRACEBACK.splitlines()) in printed
    assert ("stopped unexpectedly: bravo." in printed) == ("later" in printed) == has_stopped
    assert str(kept) in printed and "\x1b" not in printed and "on purpose" not in printed
    assert TRACEBACK in (kept / "bravo.log").read_text()
    assert (kept / "alpha-apps/web/web-1.log").read_text() == "from the app"


def test_the_output_of_a_failed_command_keeps_its_lines(tmp_path, capsys):
    with pytest.raises(FailedError, match="`freecloud status` failed on node"):
        freecloud(tmp_path, "status", timeout_s=60)
    heading, *lines = capsys.readouterr().err.splitlines()
    assert heading == "`freecloud status` printed:" and lines[0].startswith("  freecloud: no daemon")
