"""How every test runs: coroutine tests under trio with a deadline, and the fixtures that all kinds share."""

from __future__ import annotations

import fcntl
import functools
import gc
import inspect
import os
import signal
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

import pytest
import trio
import trio.testing
from hypothesis import HealthCheck, settings
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling

from mesh.loop import clock
from tests import virtual_clock
from tests.e2e.apart import can_be_apart, move_apart
from tests.e2e.cluster import TASK_FAILURES, TIMING
from tests.e2e.uplink import uplink as uplink
from tests.postgres import postgres as postgres
from tests.tiers import FULL_SIZE, assign_tier
from tests.tools import restic

TEST_DEADLINE_S = 300
"""A test that hangs fails here, long before the whole run would: tenfold what nearly all of them take."""

MACHINE_WIDE = frozenset({"acceptance", "browser", "e2e", "scheduler_runtime", "test_http_ws.py", "test_programs.py"})

ONE_MESH = (
    "tests/acceptance/shared/",
    "tests/acceptance/postgres/",
    "tests/browser/",
    "tests/acceptance/typescript_sdk/",
)
"""The tests of each of these folders share a mesh, so one worker runs them."""

# `make test` says the same of the same code, on however slow a machine; `make fuzz` explores
settings.register_profile(
    "suite", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow], max_examples=40
)
settings.register_profile("soak", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--full-size", action="store_true", help="use the input sizes and seed counts of `make soak`")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--full-size"):
        os.environ[FULL_SIZE] = "1"
    # Debian leaves these off an ordinary user's PATH, and they hold servers such as nginx that need no root.
    folders = [*os.environ["PATH"].split(os.pathsep), "/usr/sbin", "/sbin", str(restic.FOLDER)]
    os.environ["PATH"] = os.pathsep.join(dict.fromkeys(folders))
    # A shell has what it runs in the background ignore Ctrl-C, and so would every command that a test starts.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if hasattr(config, "workerinput") and can_be_apart():
        move_apart()
    config.addinivalue_line("markers", "autojump: run under a clock that jumps to the next deadline when all wait")
    config.addinivalue_line("markers", "real_time: a unit test that cannot run on the virtual clock")
    config.addinivalue_line("markers", "default_timing: daemons use the default timing profile, not the patient one")
    config.addinivalue_line("markers", "deadline(seconds): another deadline than the default one")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Pause the garbage collector while tests are collected, because nearly all of those objects stay."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # the default of 700 makes simulations and parsers much slower
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let one worker compile a test file, so that the others find it in the bytecode cache."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        assign_tier(item)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    os.environ[TIMING] = "default" if item.get_closest_marker("default_timing") else "patient"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Generator[None, None, None]:
    """Fail a test if one of its nodes had to restart a background task."""
    yield
    failures, TASK_FAILURES[:] = "\n".join(TASK_FAILURES), []
    if failures:
        pytest.fail(failures, pytrace=False)


@pytest.fixture(scope="module", autouse=True)
def _earlier_objects_set_aside() -> None:
    """To look for garbage among those of all tests stops a process for so long that a leader within it steps down."""
    gc.collect()
    gc.freeze()


class Apart(LoadScopeScheduling):
    """File by file, or fixtures of a module would be made twice.

    Where processes cannot be kept apart, daemons of two tests would take each other's ports: then all such files are
    one. A cut mesh has networks of its own.
    """

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        machine_wide = MACHINE_WIDE.intersection(file.split("/")) and not file.endswith("/test_cuts.py")
        if machine_wide and not can_be_apart():
            return "daemons"
        return next((folder for folder in ONE_MESH if file.startswith(folder)), file)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> Apart:
    """Of the runs on two cores (`make test`)."""
    return Apart(config, log)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run `async def` tests with trio, the others under an alarm."""
    arguments: dict[str, Any] = {
        name: pyfuncitem.funcargs[name] for name in inspect.signature(pyfuncitem.obj).parameters
    }
    marker = pyfuncitem.get_closest_marker("deadline")
    seconds = marker.args[0] if marker else TEST_DEADLINE_S
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        with alarm(seconds):
            pyfuncitem.obj(**arguments)
        return True

    async def bounded() -> None:
        with trio.fail_after(seconds):
            await pyfuncitem.obj(**arguments)

    if pyfuncitem.get_closest_marker("autojump"):
        jumping = trio.testing.MockClock(autojump_threshold=0.01)
        trio.run(functools.partial(pyfuncitem.obj, **arguments), clock=jumping)
    elif _has_virtual_time(pyfuncitem):
        virtual_clock.run(bounded)
    else:
        clock.run(bounded)
    return True


def _has_virtual_time(item: pytest.Item) -> bool:
    """Unit tests do, unless they depend on other processes or on the machine's clock."""
    if item.nodeid.startswith("tests/unit/query/") and not item.nodeid.startswith("tests/unit/query/store/"):
        return False  # SQL sessions share their deadlines with threads, by the machine's clock
    return item.nodeid.startswith("tests/unit/") and not any(map(item.get_closest_marker, ("slow", "real_time")))


@contextmanager
def alarm(seconds: float) -> Iterator[None]:
    """Fail where the test stands when the time is over, whatever it waits for."""

    def fail(*_: object) -> NoReturn:
        raise TimeoutError(f"the test hung: {seconds} s are over")

    before = signal.signal(signal.SIGALRM, fail)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
