"""A hosted node on the test internet, started as a provider starts it: `freecloud up` with the printed variables."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass, field

from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.internet import Internet, Machine, Node

PORT = 10000


def variables_in(printed: str) -> dict[str, str]:
    """Read what `nodes add` and `nodes refresh` print."""
    return dict(line.split("=", 1) for line in printed.splitlines())


@dataclass
class Service:
    """A provider's service: a machine behind an edge. Each start gets an empty state directory."""

    net: Internet
    name: str
    machine: Machine
    url: str
    variables: dict[str, str]
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)
    prefix: tuple[str, ...] = ()  # runs each daemon

    @classmethod
    def add(cls, net: Internet, through: Daemon, name: str, *flags: str) -> Service:
        machine = net.machine("hosted")
        url = net.edge(machine, PORT).url
        done = through.run("nodes", "add", "--provider", "manual", "--url", url, "--name", name, *flags)
        assert done.status == 0, done.err
        return cls(net, name, machine, url, variables_in(done.out))

    def start(self, port: int = PORT) -> Node:
        """Start a daemon in the foreground, and wait until it is ready. The edge leads only to the default port."""
        node = self.net.node(self.machine, f"{self.name}.{len(self.processes)}")
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("FREECLOUD_")}
        given = {**node.environment, **self.variables, "PORT": str(port), "FREECLOUD_HOME": str(node.home)}
        with (self.net.folder / f"{node.name}.log").open("wb") as log:
            command = [*node.prefix, *self.prefix, *node.command, "up"]
            process = subprocess.Popen(command, env=inherited | given, stdout=log, stderr=log, start_new_session=True)
        self.processes.append(process)
        wait_until(f"{node.name} is ready", lambda: "\nready\n" in self.log(node) or process.poll() is not None)
        assert process.poll() is None, self.log(node)
        return node

    def log(self, node: Node) -> str:
        return (self.net.folder / f"{node.name}.log").read_text()

    def close(self) -> None:
        for node in self.net.cluster.nodes:
            if node.machine is self.machine:  # type: ignore[attr-defined]
                node.destroy()
        for process in self.processes:
            process.kill()
            process.wait()
