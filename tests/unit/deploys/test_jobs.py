"""The jobs of deploys and their records. The work and the cluster state are doubles."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from daemon.base.changes import ChangeSignal
from daemon.base.tasks import BackgroundTasks
from daemon.deploys import job_records, jobs
from daemon.deploys.caller import Caller
from daemon.deploys.job_records import JobRecords
from daemon.deploys.jobs import DeployJobs, Work
from daemon.deploys.steps.rollouts import deploy_line
from daemon.web.auth import OWNER, Principal, granted
from mesh.errors import (
    ConflictError,
    ExhaustedError,
    FailedError,
    MissingError,
    NoQuorumError,
    OutcomeUnknown,
    RefusedError,
)
from mesh.job import Jobs

pytestmark = pytest.mark.autojump

JOB_ID = "ab" * 6
WEB, SHOP = (Principal(f"token {app!r}", granted(("deploy",)), f"id-{app}", (app,)) for app in ("web", "shop"))


class Mesh:
    """The cluster state and gossip that all nodes share."""

    def __init__(self):
        self.members = {name: SimpleNamespace(name=name) for name in ("n1", "n2")}
        self.active, self.down, self.secrets, self.has_quorum = dict(self.members), set(), {}, True
        self.state, self.leader = self, "n1"

    def active_members(self):
        return self.active

    async def read_barrier(self, *, deadline):
        await trio.lowlevel.checkpoint()
        if not self.has_quorum:
            raise NoQuorumError("no quorum")

    async def propose(self, entry, *, deadline):
        await self.read_barrier(deadline=deadline)
        del self.secrets[entry.name]


@pytest.fixture
def mesh(monkeypatch):
    made = Mesh()

    async def change_secret(ledger, keys, name, change, *, deadline):
        await made.read_barrier(deadline=deadline)
        made.secrets[name] = change(None)

    monkeypatch.setattr(job_records, "change_secret", change_secret)
    monkeypatch.setattr(job_records, "read_secret", lambda ledger, keys, name: made.secrets.get(name))
    monkeypatch.setattr(
        job_records, "observed", lambda core, node: SimpleNamespace(state="down" if node in made.down else "alive")
    )
    return made


@asynccontextmanager
async def running_node(mesh, name="n1"):
    events, listed = [], Jobs()
    core = SimpleNamespace(
        identity=SimpleNamespace(node_id=name),
        config=SimpleNamespace(limits=SimpleNamespace(streams_per_token=2)),
        events=SimpleNamespace(add=lambda kind, text: events.append((kind, text))),
        ledger=mesh,
        keys=None,
        change_signal=ChangeSignal(),
    )
    core.tasks, records = BackgroundTasks(core.events.add), JobRecords(core)
    async with trio.open_nursery() as nursery:
        await nursery.start(core.tasks.run)
        yield SimpleNamespace(jobs=DeployJobs(core, listed, records), listed=listed, events=events, records=records)
        nursery.cancel_scope.cancel()


def work(*steps, **options):
    """Return work that emits the lines, raises the errors and sleeps for the numbers among its steps."""

    async def run(emit):
        for step in steps:
            if isinstance(step, Exception):
                raise step
            if isinstance(step, dict):
                await emit(step)
            else:
                await trio.sleep(step)

    return Work("deploy.app", "the deploy of web", run, **options)


BUILDING = deploy_line("web", None, "building")
CREATED = deploy_line("web", 1, "created release 1")
HEALTHY = deploy_line("web", 1, "release 1 is running", "healthy")


async def lines_of(job):
    lines = []

    async def keep(line):
        lines.append(line)

    await job.follow(keep)
    return lines


async def test_a_late_reader_gets_every_line_and_the_job_leaves_nothing(mesh):
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(BUILDING, CREATED, 5, HEALTHY))
        await wait_all_tasks_blocked()
        (row,) = node.listed.list()
        assert (row.id, row.text, row.progress) == (job.id, "web: created release 1", "1 of 2")
        assert list(mesh.secrets.values()) == [b"the deploy of web"]
        assert await lines_of(job) == [BUILDING, CREATED, HEALTHY]
        assert (node.listed.list(), node.events, mesh.secrets) == ((), [], {})


async def test_a_job_continues_after_its_reader_has_left(mesh):
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(BUILDING, 60, CREATED, HEALTHY))
        with trio.move_on_after(1):
            await lines_of(job)
        assert await job.result() == HEALTHY


async def test_a_reader_that_lags_misses_only_the_oldest_lines(mesh, monkeypatch):
    monkeypatch.setattr(jobs, "UNREAD_CHARACTERS_MAX", len(str(CREATED) + str(HEALTHY)))
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(*[BUILDING] * 50, CREATED, HEALTHY))
        await job.result()
        assert await lines_of(job) == [CREATED, HEALTHY]


async def test_an_error_reaches_the_reader_and_the_events(mesh):
    async with running_node(mesh) as node:
        with pytest.raises(MissingError, match="no such branch"):
            await lines_of(node.jobs.start(Caller(OWNER), work(BUILDING, MissingError("no such branch"))))
        await node.jobs.start(Caller(OWNER), work(deploy_line("web", 1, "it exited", "rolled-back"))).result()
        causes = ("no such branch", "it exited")
        assert node.events == [("deploy.failed", f"the deploy of web failed: {cause}") for cause in causes]


async def test_a_bug_fails_only_its_job_and_leaves_no_record(mesh):
    async with running_node(mesh) as node:
        with pytest.raises(FailedError, match="this is a bug"):
            await node.jobs.start(Caller(OWNER), work(KeyError("x"))).result()
        await node.records.check()
        assert ([kind for kind, _ in node.events], node.listed.list(), mesh.secrets) == (["task.failed"], (), {})


@pytest.mark.parametrize(("line", "rest"), [(BUILDING, ""), (CREATED, "; a release that it had created continues")])
async def test_a_cancelled_job_says_whether_it_has_a_release(mesh, line, rest):
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(line, 60, HEALTHY))
        await wait_all_tasks_blocked()
        node.jobs.cancel(OWNER, job.id)
        with pytest.raises(ConflictError):
            await job.result()
        ((kind, text),) = node.events
        assert kind == "deploy.cancelled"
        assert text.removesuffix(" to roll out") == f"the deploy of web was cancelled by the local owner{rest}"
        assert not mesh.secrets


async def test_a_cancellation_that_overtakes_its_deploy_counts_only_for_the_same_caller(mesh):
    async with running_node(mesh) as node:
        with pytest.raises(MissingError):
            node.jobs.cancel(WEB, JOB_ID)
        assert await node.jobs.start(Caller(SHOP, job_id=JOB_ID), work(HEALTHY)).result() == HEALTHY
        with pytest.raises(ConflictError, match="cancelled by token 'web'"):
            await node.jobs.start(Caller(WEB, job_id=JOB_ID), work(AssertionError("it ran"))).result()


async def test_a_token_for_one_app_cancels_only_its_own_jobs_and_nobody_cancels_a_rollback(mesh):
    async with running_node(mesh) as node:
        others = [node.jobs.start(Caller(each), work(60, HEALTHY)) for each in (OWNER, SHOP)]
        rollback = node.jobs.start(Caller(OWNER), work(60, HEALTHY, can_cancel=False))
        for principal, job in [(WEB, others[0]), (WEB, others[1]), (OWNER, rollback)]:
            with pytest.raises(MissingError):
                node.jobs.cancel(principal, job.id)
        rollback.cancel("because its client disconnected")
        assert [await job.result() for job in (*others, rollback)] == [HEALTHY] * 3


async def test_a_revoked_token_ends_its_deploy_at_the_next_line(mesh):
    async def refuse():
        raise RefusedError("a valid API token is required")

    async with running_node(mesh) as node:
        with pytest.raises(RefusedError):
            await node.jobs.start(Caller(WEB, check_allowed=refuse), work(BUILDING, AssertionError("it ran"))).result()


async def test_each_caller_has_its_own_limit_and_other_jobs_stay_listed(mesh):
    async with running_node(mesh) as node:
        with node.listed.running("files.repair", "looking for missing copies", 1):
            for _ in range(2):
                node.jobs.start(Caller(WEB), work(3600, HEALTHY))
            with pytest.raises(ExhaustedError) as refused:
                node.jobs.start(Caller(WEB), work(HEALTHY))
            assert refused.value.stable_code == "limit.deploys"
            assert await node.jobs.start(Caller(SHOP), work(HEALTHY)).result() == HEALTHY
            assert [job.name for job in node.listed.list()] == ["files.repair", "deploy.app", "deploy.app"]


async def test_an_id_that_is_in_use_is_refused(mesh):
    async with running_node(mesh) as node:
        first = node.jobs.start(Caller(WEB, job_id=JOB_ID), work(1, HEALTHY))
        with pytest.raises(ConflictError):
            node.jobs.start(Caller(SHOP, job_id=JOB_ID), work(HEALTHY))
        assert await first.result() == HEALTHY


async def stop_during_a_deploy(mesh):
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(BUILDING, 60, HEALTHY))
        await wait_all_tasks_blocked()
        await node.records.check()
        assert not node.events
    with pytest.raises(OutcomeUnknown):
        await job.result()


async def test_a_node_reports_the_deploys_of_its_last_boot(mesh):
    await stop_during_a_deploy(mesh)
    async with running_node(mesh) as node:
        await node.records.check()
        ((kind, text),) = node.events
        assert (kind, *text.split("; ")) == (
            "deploy.interrupted",
            "the deploy of web was interrupted, because n1 stopped",
            "if it had created its release, that still rolls out",
        )
        assert not mesh.secrets


async def test_another_node_reports_once_and_deletes_the_record_of_a_removed_node(mesh):
    await stop_during_a_deploy(mesh)
    async with running_node(mesh, "n2") as node:
        await node.records.check()
        assert not node.events
        mesh.down.add("n1")
        await node.records.check()
        assert len(node.events) == len(mesh.secrets) == 1
        del mesh.active["n1"]
        await node.records.check()
        assert [text.split(";")[0] for _, text in node.events] == [
            "the deploy of web was interrupted, because n1 is down"
        ]
        assert not mesh.secrets


async def test_a_record_that_outlasts_its_job_is_deleted_without_an_event(mesh):
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(1, HEALTHY))
        await wait_all_tasks_blocked()
        mesh.has_quorum = False
        assert await job.result() == HEALTHY
        assert mesh.secrets
        mesh.has_quorum = True
        await node.records.check()
        assert (mesh.secrets, node.events) == ({}, [])


async def test_a_deploy_runs_without_its_record(mesh):
    mesh.has_quorum = False
    async with running_node(mesh) as node:
        job = node.jobs.start(Caller(OWNER), work(1, HEALTHY))
        await wait_all_tasks_blocked()
        assert not mesh.secrets
        assert await job.result() == HEALTHY
