"""How every test runs: coroutine tests under trio with a deadline, and the fixtures that all kinds share."""

from __future__ import annotations

import fcntl
import functools
import gc
import inspect
import os
import signal
import zoneinfo
from collections.abc import Generator, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any, NoReturn

import pytest
import trio
import trio.testing
from hypothesis import HealthCheck, settings
from xdist.remote import Producer

from mesh.loop import clock
from tests import descriptors, schedule, tiers, virtual_clock
from tests.basic_programs import only_basic_programs
from tests.e2e.cluster import TASK_FAILURES, TIMING
from tests.e2e.isolation import can_be_apart, move_apart
from tests.e2e.uplink import uplink as uplink
from tests.postgres import postgres as postgres
from tests.tools import restic

TEST_DEADLINE_S = 300
"""A test that hangs fails here, long before the whole run would: tenfold what nearly all of them take."""

# These profiles give the same result for the same code, however slow the machine is. `make fuzz` uses random examples.
settings.register_profile(
    "suite", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow], max_examples=40
)
settings.register_profile("soak", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=tiers.TIERS, help="run only the tests of this tier")
    parts = range(1, schedule.NIGHTLY_PARTS + 1)
    parser.addoption("--part", type=int, choices=parts, help="run only this part of the nightly tier")
    parser.addoption("--record-durations", action="store_true", help="update tests/durations.tsv for this tier")
    parser.addoption("--full-size", action="store_true", help="use the input sizes and seed counts of `make soak`")


def pytest_configure(config: pytest.Config) -> None:
    zoneinfo.reset_tzpath(["/usr/share/zoneinfo"])  # as PostgreSQL reads; a portable Python's own zones can differ
    if config.getoption("--full-size"):
        os.environ[tiers.FULL_SIZE] = "1"
    tier, is_worker = config.getoption("--tier"), hasattr(config, "workerinput")
    if config.getoption("--part") and tier != "nightly":
        raise pytest.UsageError("--part needs --tier nightly")
    if config.getoption("--record-durations") and not is_worker:
        if not tier:
            raise pytest.UsageError("--record-durations needs --tier")
        config.pluginmanager.register(schedule.DurationRecorder(tier))
    # Debian leaves these off an ordinary user's PATH, and they hold servers such as nginx that need no root.
    folders = [*os.environ["PATH"].split(os.pathsep), "/usr/sbin", "/sbin", str(restic.FOLDER)]
    os.environ["PATH"] = os.pathsep.join(dict.fromkeys(folders))
    os.environ["DBUS_SESSION_BUS_ADDRESS"] = "unix:path=/dev/null"  # no test may write to the developer's keyring
    # A shell has what it runs in the background ignore Ctrl-C, and so would every command that a test starts.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if is_worker and can_be_apart():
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


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Import no test file that `make test` cannot run. Those need outside data, and take long to import."""
    if config.getoption("--tier") != "test" or not collection_path.name.startswith("test_"):
        return None
    file = collection_path.relative_to(config.rootpath).as_posix()
    return file.startswith(tiers.SLOW_FOLDERS) or not file.startswith(tiers.TEST_FOLDERS) or None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let one worker compile a test file, so that the others find it in the bytecode cache."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        report = yield
    tiers.refuse_skip(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Keep the tests of the chosen tier and part, and order them."""
    for item in items:
        tiers.add_implied_marks(item)
    yield
    if tier := config.getoption("--tier"):
        items[:] = [item for item in items if tiers.tier_of(item) == tier]
    seconds = schedule.file_seconds(((tiers.tier_of(item), item.nodeid) for item in items), schedule.read_durations())
    if number := config.getoption("--part"):
        seconds = schedule.split_into_parts(seconds, schedule.NIGHTLY_PARTS)[number - 1]
        items[:] = [item for item in items if schedule.file_of(item.nodeid) in seconds]
    if hasattr(config, "workerinput"):
        items[:] = schedule.longest_first(items, seconds)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    tiers.refuse_skip(report)
    return report


@pytest.fixture(scope="session", autouse=True)
def _programs_of_the_tier(request: pytest.FixtureRequest) -> Iterator[None]:
    """Hide this machine's other programs from `make test`, so that no test comes to depend on one."""
    with only_basic_programs() if request.config.getoption("--tier") == "test" else nullcontext():
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    os.environ[TIMING] = "default" if item.get_closest_marker("default_timing") else "patient"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Generator[None]:
    """Fail a test if one of its nodes had to restart a background task."""
    yield
    failures, TASK_FAILURES[:] = "\n".join(TASK_FAILURES), []
    if failures:
        pytest.fail(failures, pytrace=False)


@pytest.fixture(scope="session", autouse=True)
def _own_state_folder(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keep the tests' transfers out of the developer's record of them."""
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))


@pytest.fixture(scope="module", autouse=True)
def _earlier_objects_set_aside() -> None:
    """To look for garbage among those of all tests stops a process for so long that a leader within it steps down."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="module")
def _leak_check(_earlier_objects_set_aside: None) -> descriptors.LeakCheck:
    return descriptors.LeakCheck()


@pytest.fixture(autouse=True)
def _descriptors_closed(request: pytest.FixtureRequest, _leak_check: descriptors.LeakCheck) -> Iterator[None]:
    """Close the SQL stores that a test created, and fail a test of `make test` if its file leaks descriptors."""
    with descriptors.closing_registered():
        yield
    if tiers.tier_of(request.node) == "test" and (leaked := _leak_check.leaked()):
        pytest.fail(leaked, pytrace=False)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> schedule.GroupScheduling:
    return schedule.GroupScheduling(config, log)


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    return schedule.workers_here(config.getoption("--tier"))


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
