"""`nodes remove` says what ends with a node before it acts."""

from __future__ import annotations

from argparse import Namespace

import pytest

from cli import confirmation
from cli.commands import hosted
from cli.providers import prompts
from mesh.errors import MissingError, RefusedError

NOTICE = "all share links end"


class Node:
    """Answers for a mesh without services, and keeps what the command had printed when it asked for the removal."""

    def __init__(self, capsys, preview):
        self._capsys, self._preview = capsys, preview
        self.printed_before = None

    def get(self, path, **query):
        if not path.endswith("/removal"):
            return {"services": []}
        if self._preview is None:
            raise MissingError("no such route")
        return {"notices": self._preview}

    def delete(self, path, **query):
        self.printed_before = self._capsys.readouterr().err
        return {"name": "n2", "id": "id", "notices": [NOTICE]}


@pytest.fixture
def remove(monkeypatch):
    def run(node, *, answer=None, yes=False):
        monkeypatch.delenv(confirmation.VARIABLE, raising=False)
        monkeypatch.setattr(hosted, "client_of", lambda options: node)
        monkeypatch.setattr(prompts, "can_ask", lambda: answer is not None)
        monkeypatch.setattr(prompts, "confirm", lambda question, default: answer)
        hosted.remove_node(Namespace(name="n2", force=None, keep_service=False, json=False, yes=yes, confirm=False))

    return run


@pytest.mark.parametrize("how", [{}, {"answer": True}, {"answer": False, "yes": True}])
def test_a_notice_is_printed_once_and_before_the_removal(remove, capsys, how):
    remove(node := Node(capsys, [NOTICE]), **how)
    assert NOTICE in node.printed_before and NOTICE not in capsys.readouterr().err


def test_the_answer_no_keeps_the_node(remove, capsys):
    with pytest.raises(RefusedError, match="nothing was changed"):
        remove(node := Node(capsys, [NOTICE]), answer=False)
    assert node.printed_before is None and NOTICE in capsys.readouterr().err


@pytest.mark.parametrize("preview", [[], None])
def test_a_notice_that_the_preview_lacked_follows_the_removal(remove, capsys, preview):
    remove(Node(capsys, preview), answer=False)
    assert NOTICE in capsys.readouterr().err
