"""Plants a bug in a daemon: its primaries commit without waiting for a standby."""

import sys
from pathlib import Path


def environment(folder):
    """Return the variables that make a daemon load this file as `sitecustomize`."""
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(Path(__file__).read_text())
    return {"PYTHONPATH": str(folder)}


def install():
    from daemon.apps.volumes.replication import duties

    correct = duties.duty_of

    def without_standbys(replication, member_id):
        duty = correct(replication, member_id)
        return duty._replace(is_alone=True, standbys=(), joiners=(*duty.standbys, *duty.joiners))

    duties.duty_of = without_standbys


if __name__ == "sitecustomize" and "daemon" in sys.orig_argv:
    install()
