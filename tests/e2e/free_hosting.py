"""Django on the Render double's free plan, deployed from a laptop, with a real PostgreSQL and Garage on other machines.

The nodes install from a local directory of wheels, so a build spends no time on downloads.
"""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.e2e import container_limits, garage, internet, standalone
from tests.e2e.cluster import wait_until
from tests.e2e.container_limits import Limits
from tests.e2e.internet import Internet, Machine, Node
from tests.e2e.offline_packages import wheelhouse
from tests.e2e.outside_database import OutsideDatabase, outside_database
from tests.e2e.uplink import in_the_machines_network
from tests.postgres import programs
from tests.providers.containers import Container
from tests.providers.double import cloud
from tests.providers.render import RenderDouble

EXAMPLE = Path(__file__).parents[2] / "examples" / "django"
FREE_CPUS, FREE_MEMORY_BYTES = 0.1, 512 << 20
SLOW_S = 1200.0
"""The limit for a step that builds on a tenth of a CPU."""

MANIFEST = """\
name: tasks
install: requirements.txt
build: python manage.py collectstatic --noinput
release_command: python manage.py migrate
command: gunicorn project.wsgi
database: {engine: outside, direct: true}
secrets: [DJANGO_SECRET_KEY]
env: {ALLOWED_HOSTS: "*"}
resources: {memory: 256Mi}
health: {path: /}
public: true
untrusted: hosted
constraints: {hosted: "true"}
"""

VIEWS = """
from django.http import JsonResponse
from django.views.decorators.csrf import csrf_exempt

from tasks.models import Task


@csrf_exempt
def summary(request):
    if request.method == "POST":
        Task.objects.create(title=request.body.decode())
    return JsonResponse({{"version": {version!r}, "tasks": [task.title for task in Task.objects.order_by("id")]}})
"""


def missing() -> str:
    """Return what this machine lacks, or an empty string."""
    absent = [name for name, found in (("Garage", garage.BINARY.exists()), ("PostgreSQL", programs())) if not found]
    return f"not installed: {', '.join(absent)}" if absent else internet.missing() or container_limits.missing()


@dataclass
class FirstPage:
    """A visit to a container that was not running."""

    page: dict[str, Any]
    elapsed_s: float
    cpu_s: float  # of the container
    failures: list[int]  # the status of each earlier response


@dataclass
class FreeHosting:
    folder: Path
    laptop: Node
    visitor: Machine
    container: Container
    limits: Limits
    database: OutsideDatabase

    def deploy(self, version: str) -> str:
        """Deploy the Django example with a view that also writes, and wait until the bucket has its build."""
        source = self.folder / "source"
        shutil.copytree(EXAMPLE, source, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
        (source / "app.yaml").write_text(MANIFEST)
        (source / "tasks" / "views.py").write_text(VIEWS.format(version=version))
        with self.laptop.begin("deploy", "--manifest", str(source / "app.yaml")) as command:
            try:
                output = "".join(command.communicate(timeout=SLOW_S))
            finally:
                command.kill()
        assert command.returncode == 0, output
        standalone.wait_for_bucket(self.laptop, "render", SLOW_S)
        return output

    def visit(self, new_task: str = "") -> tuple[int, bytes]:
        method, body = ("POST", new_task.encode()) if new_task else ("GET", None)
        status, _, page = self.visitor.fetch(f"{self.container.url}/apps/tasks/", method=method, body=body, timeout=120)
        return status, page

    def first_page(self) -> FirstPage:
        """Wake the container with a request, and reload after each error until the page arrives."""
        began, cpu_s, failures = time.monotonic(), self.limits.cpu_s(), []
        while (answer := self.visit())[0] != 200:
            failures.append(answer[0])
            assert time.monotonic() - began < SLOW_S, (failures, answer, self.app_log())
            time.sleep(1)
        return FirstPage(json.loads(answer[1]), time.monotonic() - began, self.limits.cpu_s() - cpu_s, failures)

    def app_log(self) -> str:
        """Return the replicas' output since the container started."""
        assert self.container.running is not None
        return "".join(path.read_text() for path in sorted(self.container.running.node.home.glob("logs/tasks/*.log")))


@contextmanager
def _outside_bucket(net: Internet) -> Iterator[garage.Garage]:
    machine = net.machine("open")
    with ExitStack() as stack:
        server = machine.namespace.call(lambda: stack.enter_context(garage.garage()))
        server.settings["endpoint"] = net.edge(machine, int(server.url.rpartition(":")[2])).url
        yield server


@contextmanager
def free_hosting(folder: Path) -> Iterator[FreeHosting]:
    """Set up everything but the app. The container has the free plan's memory, and no CPU limit yet.

    Args:
        folder: Empty, and open for other users to pass through.
    """
    with in_the_machines_network():
        wheels = wheelhouse(folder / "wheels", EXAMPLE / "requirements.txt")
    with (
        container_limits.container_limits(FREE_MEMORY_BYTES) as limits,
        internet.internet(folder) as net,
        outside_database(net) as database,
        _outside_bucket(net) as bucket,
        cloud(folder, net) as made,
    ):
        made.containers.environment |= wheels
        made.containers.prefix = (*net.authority.as_system_ca, *limits.prefix)
        render, laptop = made.add(RenderDouble), net.node(net.machine("cone"), "laptop")
        laptop.environment |= made.environment(laptop.machine) | standalone.PASSPHRASE | wheels
        assert (done := laptop.up()).status == 0, done.err
        standalone.run(laptop, "auth", "login", "--provider", "render", "--token", "-", stdin=render.token)
        standalone.run(laptop, "nodes", "add", "--provider", "render", "--image", "registry.example.com/freecloud:1")
        standalone.run(laptop, "db", "attach", "outside", "--database", "--allow-direct", stdin=database.url())
        standalone.run(laptop, "secrets", "set", "DJANGO_SECRET_KEY", stdin="a secret key for the test")
        standalone.add_remote(laptop, bucket)
        standalone.make_standalone(laptop, "render", bucket)
        container = render.container
        wait_until("the container has restarted", lambda: (container.starts, container.state) == (2, "live"))
        standalone.wait_for_bucket(laptop, "render")
        yield FreeHosting(folder, laptop, net.machine("open"), container, limits, database)
