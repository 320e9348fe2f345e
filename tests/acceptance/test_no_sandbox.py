"""A node without a sandbox gives the same cause in `up`, `status`, `doctor`, its events and its log."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from tests.e2e.cluster import Daemon, cluster, wait_until

CAUSE = "the bubblewrap sandbox is unavailable: the installed bubblewrap is too old"


def test_the_cause_is_shown_everywhere(tmp_path: Path) -> None:
    double = tmp_path / "bwrap"
    double.write_text("#!/bin/sh\necho 'bwrap: Unknown option --unshare-cgroup-try' >&2; exit 1\n")
    double.chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "FREECLOUD_SANDBOX": "bubblewrap"}
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh:
            node = Daemon("n1", folder / "n1", environment=environment)
            mesh.nodes.append(node)
            outputs = [node.up(), *(node.run(command) for command in ("status", "doctor", "events"))]
            assert [done.status for done in outputs] == [0, 0, 1, 0]
            for done in outputs:
                text = " ".join((done.out + done.err).split())
                assert CAUSE in text and "upgrade bubblewrap" in text
                assert "install bubblewrap" not in text
            assert node.status()["node"]["sandbox_problems"][0]["part"] == "bubblewrap"
            wait_until("the cause is logged", lambda: CAUSE in (node.home / "daemon.log").read_text())
    finally:
        shutil.rmtree(folder, ignore_errors=True)
