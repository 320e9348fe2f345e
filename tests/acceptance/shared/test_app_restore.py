"""The main path of checkpoints. tests/acceptance/test_app_history.py has the rest."""

from __future__ import annotations

from tests.e2e.ledger_app import LedgerApp
from tests.tools.restic import require_restic


def test_a_restore_undoes_a_deploy_that_has_wrecked_the_data(node, tmp_path):
    require_restic()
    app = LedgerApp(node, "shop")
    app.deploy(tmp_path / "shop", "1")
    app.add("a")
    app.deploy(tmp_path / "shop", "2")
    app.wreck()
    app.run("apps", "restore", "shop", "--yes")
    assert (app.version(), app.entries()) == ("1", ["a"])
