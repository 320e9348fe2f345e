"""Makes a daemon give up after a chosen step of creating or dropping a database on the managed server."""

import sys
from pathlib import Path

COUNTDOWN = "countdown"
MESSAGE = "injected fault"


def environment(folder):
    """Return the variables that make a daemon load this file as `sitecustomize`."""
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(Path(__file__).read_text())
    return {"PYTHONPATH": str(folder)}


def install():
    from daemon.postgres.context import PostgresContext
    from daemon.postgres.sessions import Session
    from daemon.sql import attaching
    from mesh.errors import FailedError

    countdown = Path(__file__).with_name(COUNTDOWN)

    def is_in_database_change():
        frame = sys._getframe()
        while frame is not None and frame.f_code.co_name not in ("create_database", "drop_database"):
            frame = frame.f_back
        return frame is not None

    def counted(step):
        async def run(*arguments):
            result = await step(*arguments)
            if is_in_database_change() and countdown.exists():
                left = int(countdown.read_text()) - 1
                countdown.write_text(str(left))
                if not left:
                    raise FailedError(MESSAGE)
            return result

        return run

    Session.script, PostgresContext.propose = counted(Session.script), counted(PostgresContext.propose)
    for name in ("_change", "_store_url", "_remove_secret"):
        setattr(attaching, name, counted(getattr(attaching, name)))


if __name__ == "sitecustomize" and "daemon" in sys.orig_argv:
    install()
