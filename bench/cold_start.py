"""Claim: a wiped standalone node serves the first page of Django within 60 s, at 0.1 CPU and 512 MB, without a link.

A laptop deploys the Django example to the Render double, with a real PostgreSQL and Garage on other machines of the
test internet, and is then stopped. Each sample wipes the container and wakes it with a request. The time runs until a
page from the database arrives; a visitor who gets an error reloads after a second. The container is a cgroup with
Docker's default capabilities. The provider's own time to start a container is not included.

The comparison starts in another state directory, so that the saved build does not fit and the node builds from the
saved source. It installs from local wheels, and so spends no time on downloads. `--count` is the number of samples with
the saved build; the comparison takes minutes, and runs once. The part `deploy` applies the CPU limit to the deploy too.
"""

from __future__ import annotations

import sys
import time

from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import scratch, unmeasured
from bench.samples import NotMeasuredError
from tests.e2e.free_hosting import FREE_CPUS, FirstPage, FreeHosting, free_hosting, missing

TARGET_S = 60.0
WITHOUT = "without the saved build"


def measure(run: Run) -> None:
    if why := missing():
        raise NotMeasuredError(why)
    with scratch() as folder, unmeasured(), free_hosting(folder) as world:
        _deploy(run, world)
        world.laptop.destroy()
        world.limits.set_cpus(FREE_CPUS)
        saved = [_wake(run, world, is_saved=True) for _ in range(run.count)]
        memory_mb = world.limits.memory_mb()
        built = _wake(run, world, is_saved=False) if "rebuild" in run.parts else None
    for name, field, target in (("first page", "elapsed_s", TARGET_S), ("container's CPU time", "cpu_s", None)):
        worst = max(getattr(each, field) for each in saved)
        peer = Peer(WITHOUT, getattr(built, field)) if built else None
        run.figure(Figure(f"{name} after a wipe", worst, "s", f"worst of {len(saved)}", target, peer))
    failures = sum(len(each.failures) for each in saved)
    peer = Peer(WITHOUT, len(built.failures)) if built else None
    run.figure(Figure("error pages before the first page", failures, "", f"in {len(saved)} starts", None, peer))
    run.figure(Figure("container's memory", memory_mb, "MB", "after the first page, without the page cache", None))


def _deploy(run: Run, world: FreeHosting) -> None:
    run.note("deploying")
    world.limits.set_cpus(FREE_CPUS if "deploy" in run.parts else None)
    began = time.monotonic()
    world.deploy("first")
    if "deploy" in run.parts:
        run.figure(Figure("first deploy, until the build is saved", time.monotonic() - began, "s", "one run", None))


def _wake(run: Run, world: FreeHosting, *, is_saved: bool) -> FirstPage:
    world.container.sleep(keeps_path=is_saved)
    first = world.first_page()
    if ("build restored" in world.app_log()) != is_saved:
        raise NotMeasuredError(f"the node {'did not use' if is_saved else 'used'} the saved build: {world.app_log()}")
    run.note(f"{'saved' if is_saved else 'new'} build: {first.elapsed_s:.1f} s, {first.cpu_s:.2f} s of CPU")
    return first


CLAIM = Claim("cold_start", __doc__ or "", measure, smoke=1, full=5, parts=("wake", "rebuild", "deploy"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
