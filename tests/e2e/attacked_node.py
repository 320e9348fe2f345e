"""A node with something to attack behind each door, and the honest caller who goes through the same doors."""

from __future__ import annotations

import http.client
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from pathlib import Path

from tests.e2e.attackers import APP, SUFFIX
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.insider import calling_member
from tests.e2e.pebble import Pebble, wait_for_certificate

OTHER_APP = "page"
HONEST = cycle(f"127.9.{number}.1" for number in range(1, 101))
"""Addresses like any other, for 127.0.0.1 is exempt from limits. One alone would soon have half of its ports in
TIME_WAIT, and the kernel's search for a free one would take longer than the request."""

MEMORY_MIB_MAX = 256
"""Half of what the daemon sheds at."""


@dataclass(frozen=True, slots=True)
class AttackedNode:
    daemon: Daemon
    token: str
    stolen_token: str
    authority: Pebble | None = None  # set if the node serves HTTPS

    def deploy(self, app: str) -> None:
        """Run `attacked_app` under this name."""
        folder = self.daemon.home.parent / app
        (folder / "src").mkdir(parents=True)
        shutil.copy(Path(__file__).with_name("attacked_app.py"), folder / "src" / f"{app}.py")
        settings = "source: ./src\nhealth: {path: /}\nresources: {cpu: 0.4, memory: 256Mi}\n"
        (folder / "app.yaml").write_text(f"name: {app}\ncommand: python3 {app}.py\n{settings}")
        done = self.daemon.run("deploy", "--manifest", str(folder / "app.yaml"))
        assert done.status == 0, done.err
        wait_until("it serves", lambda: self.daemon.get(app)[0] == 200)
        if self.authority is not None:
            wait_for_certificate(self.daemon, f"{app}.{SUFFIX}")

    def counted(self) -> Counter[str]:
        """How often each of its limits was hit or reached so far."""
        status = self.daemon.status()
        return Counter(status["limits_hit"] | status["limits_reached"])

    def ask(self, door: str, app: str = APP) -> None:
        """One honest request on a connection of its own: to the app at the ingress, else to the API with a token."""
        if door in ("ingress", "https"):
            path, headers = "/", {"Host": f"{app}.localhost"}
        else:
            door, path, headers = "http", "/v1/nodes", {"Authorization": f"Bearer {self.token}"}
        address = self.daemon.addresses[door]
        with closing(http.client.HTTPConnection(address, timeout=30, source_address=(next(HONEST), 0))) as connection:
            if door == "https" and self.authority is not None:
                connection.connect()
                context = self.authority.client_context()
                connection.sock = context.wrap_socket(connection.sock, server_hostname=f"{app}.{SUFFIX}")
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            body = response.read()
        assert response.status == 200, f"an honest caller was told {body!r}"

    @contextmanager
    def honest_caller(self, door: str, app: str = APP) -> Iterator[Callable[[], object]]:
        """Gives a way to ask through this very door: as `ask` does, or as a member that has joined for so long."""
        if door != "mesh":
            yield partial(self.ask, door, app)
            return
        with tempfile.TemporaryDirectory() as folder, calling_member(self.daemon, Path(folder)) as call:
            yield call


@contextmanager
def attacked_node(folder: Path, limits: Mapping[str, int], authority: Pebble | None = None) -> Iterator[AttackedNode]:
    """A mesh of one with these `[limits]`, which runs the app that attackers ask for."""
    with cluster(folder) as mesh:
        (folder / "n1").mkdir()
        settings = "".join(f"{name} = {value}\n" for name, value in limits.items())
        (folder / "n1" / "freecloud.toml").write_text(f"[limits]\n{settings}")
        flags = []
        if authority is not None:
            mesh.environment.update(authority.environment)
            flags = [*authority.flags(1), "--domain-suffix", SUFFIX]
        (daemon,) = mesh.start(1, *flags)
        honest, stolen = (
            daemon.client.post(
                "/v1/tokens", {"name": name, "scopes": ["read", "deploy", "admin"], "life_ms": 86_400_000}
            )
            for name in ("honest", "stolen")
        )
        node = AttackedNode(daemon, honest["token"], stolen["token"], authority)
        node.deploy(APP)
        yield node
