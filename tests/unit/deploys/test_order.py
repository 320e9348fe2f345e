"""The order of overlapping deploys. The cluster state is a double."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.records import Release
from daemon.base.changes import ChangeSignal
from daemon.base.tasks import BackgroundTasks
from daemon.deploys.order import DeployOrder
from mesh.errors import ConflictError, MissingError
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import Manifest, Origin, encode_manifest

pytestmark = pytest.mark.autojump


class Core:
    def __init__(self):
        self.ledger = self.state = self
        self.applied, self.apps, self.releases = 10, {}, {}
        self.change_signal, self.tasks = ChangeSignal(), BackgroundTasks(lambda kind, text: pytest.fail(text))

    def accept(self):
        order = DeployOrder(self)
        self.applied += 1  # the job's record
        return order

    def release(self, app, accepted_at=0, project=""):
        manifest = Manifest(app, "serve", origin=Origin(accepted_at=accepted_at))
        if project:
            manifest = replace(manifest, container=Container(image="nginx", project=project))
        number = 1 + sum(name == app for name, _ in self.releases)
        self.releases[app, number] = Release(app, number, "", 0, encode_manifest(manifest), "", self.applied, ())
        self.apps[app] = SimpleNamespace(name=app, current=number)
        self.applied += 1
        self.change_signal.notify()

    def remove(self, app):
        del self.apps[app]
        self.releases = {key: each for key, each in self.releases.items() if key[0] != app}
        self.change_signal.notify()


@pytest.fixture
def core():
    return Core()


def test_only_the_release_of_a_later_deploy_of_the_same_app_replaces_a_deploy(core):
    core.release("web", accepted_at=10**6)  # restored from the backup of another mesh
    first, second, third = core.accept(), core.accept(), core.accept()
    core.release("web", second.index)
    core.release("web")  # a change of settings
    third.check("web")
    first.check("shop")
    with pytest.raises(ConflictError, match="started later, and has created release 2"):
        first.check("web")


def test_a_removal_ends_only_the_deploys_that_were_accepted_before_it(core):
    core.release("web")
    before = core.accept()
    core.remove("web")
    core.accept().check("web")
    with pytest.raises(MissingError, match="app web was removed"):
        before.check("web")


async def test_an_app_that_came_and_went_between_two_checks_stays_removed(core):
    async with trio.open_nursery() as nursery:
        await nursery.start(core.tasks.run)
        order = core.accept()
        with order.watching():
            core.release("web")
            await trio.sleep(1)
            core.remove("web")
            with pytest.raises(MissingError):
                order.check("web")
        nursery.cancel_scope.cancel()


def test_a_waiting_project_gives_up_after_a_later_deploy_or_its_removal_but_not_after_a_prune(core):
    for app in ("shop-web", "shop-old"):
        core.release(app, project="shop")
    first, second, third = core.accept(), core.accept(), core.accept()
    core.release("shop-web", second.index, project="shop")
    core.remove("shop-old")
    third.check_project("shop")
    with pytest.raises(ConflictError, match="another deploy of shop-web"):
        first.check_project("shop")
    core.remove("shop-web")
    third.check_project("blog")
    with pytest.raises(MissingError, match="project shop was removed"):
        third.check_project("shop")
