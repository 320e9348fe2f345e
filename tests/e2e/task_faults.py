"""Injects an exception into every running background task of a daemon, on SIGUSR1."""

import signal
import sys
from pathlib import Path


class InjectedFault(Exception):
    pass


def environment(folder, source=__file__):
    """Return the variables that make a daemon load this file, or another, as `sitecustomize`."""
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(Path(source).read_text())
    return {"PYTHONPATH": str(folder)}


def install():
    import trio

    from daemon.base.tasks import BackgroundTasks

    start, run, running = BackgroundTasks.start, BackgroundTasks.run, set()

    def start_with_fault(self, name, work, **options):
        async def faulty():
            with trio.CancelScope() as scope:
                running.add(scope)
                return await work()
            raise InjectedFault

        return start(self, name, faulty, **options)

    async def run_with_trigger(self, task_status):
        with trio.open_signal_receiver(signal.SIGUSR1) as signals:
            async with trio.open_nursery() as nursery:
                await nursery.start(run, self)
                task_status.started()
                async for _ in signals:
                    while running:
                        running.pop().cancel()

    BackgroundTasks.start, BackgroundTasks.run = start_with_fault, run_with_trigger


if __name__ == "sitecustomize" and "daemon" in sys.orig_argv:
    install()
