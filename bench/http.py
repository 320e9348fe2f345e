"""Requests per second on the paths that visitors take through a node's ingress, beside nginx and Caddy.

The proxy under load has one core. wrk, the app and the other node share the rest. The app is an nginx that responds
from memory. Each row also gives the proxy's CPU time for a request, which depends less on the machine's load than the
rate does. The part `front` compares `--front caddy` with Caddy alone, over HTTP/1.1 because wrk speaks nothing newer.
`--count` is the number of samples.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.etcd import free_port
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.http_load import ANSWERS, BODY, CONNECTIONS, LOAD_S, nginx, nginx_app, nginx_archive, serving, wrk
from bench.installed import missing_program
from bench.meshes import deploy, moment, pid_of, scratch, unmeasured
from bench.processes import cpu_s, peak_mib, processes, resident_mb
from bench.samples import NotMeasuredError
from daemon.edge.front.caddy_config import compression_route
from mesh.errors import FreecloudError
from tests.e2e import images, isolation
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.front import FRONT, wait_for_front
from tests.e2e.pebble import pebble, wait_for_certificate, write_certificate
from tests.tools.caddy import install_caddy

DOMAIN = "web.example.com"

PROXIES = """
  upstream web {{ server 127.0.0.1:{to}; keepalive 64; keepalive_requests 1000000000; }}
  server {{
    listen 127.0.0.1:{http}; listen 127.0.0.1:{https} ssl; ssl_protocols TLSv1.3;
    ssl_certificate {folder}/cert; ssl_certificate_key {folder}/key;
    location / {{
      proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
    }}
  }}
"""

IN_CONTAINER = f"""daemon off; master_process off; user app app; pid /tmp/nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
  access_log off; keepalive_requests 1000000000;
  server {{ listen {images.PORT}; location / {{ return 200 "{BODY.decode()}"; }} }}
}}
"""

TO_LOOPBACK = 'function wrk.resolve(host, service) wrk.addrs = wrk.lookup("127.0.0.1", service) end\n'
"""A script for wrk, which sends the URL's host as the TLS server name but must not resolve it."""

POSTS = f'wrk.method = "POST"\nwrk.body = "{"x" * 200}"\n'


class Sample(NamedTuple):
    rate: float
    cpu_us: float  # of the proxies, for one request


@dataclass(frozen=True, slots=True)
class Stage:
    """A mesh whose first node runs the app `web`, and an nginx that proxies to the same kind of app."""

    run: Run
    folder: Path
    core: int
    mesh: Cluster
    nginx_pids: Sequence[int]
    nginx_ports: dict[str, int]  # "http" and "https" of the proxy, and its "upstream"

    def through(self, node: Daemon, *arguments: str, front: Sequence[int] = ()) -> Sample:
        """Load a node's ingress. The CPU time is that of all daemons, and of the processes in `front`."""
        pids, others = [pid_of(each) for each in self.mesh.nodes], os.sched_getaffinity(0)
        for each, pid in zip(self.mesh.nodes, pids, strict=True):
            _pin(pid, {self.core} if each is node else others)
        try:
            return _sample([*pids, *front], arguments)
        finally:
            for pid in pids:  # or the replicas that a daemon starts would share its core
                _pin(pid, others)

    def script(self, text: str) -> str:
        """Write a script for wrk, and return the option that names it."""
        (self.folder / "script.lua").write_text(text)
        return f"-s{self.folder / 'script.lua'}"

    def compare(self, name: str, ours: Callable[[], Sample], peer: str, theirs: Callable[[], Sample]) -> None:
        self.run.note(name)
        own, others = alternate(self.run.count, [ours, theirs])
        rates = (peer, [each.rate for each in others])
        self.run.medians(name, [each.rate for each in own], unit="a second", peer=rates)
        costs = (peer, [each.cpu_us for each in others])
        self.run.medians(f"{name}: CPU time of one", [each.cpu_us for each in own], unit="µs", peer=costs)


def measure(run: Run) -> None:
    core, *others = sorted(os.sched_getaffinity(0))
    if not others:
        raise NotMeasuredError("it needs two cores: one for the proxy, and one for the load")
    for program, package in (("wrk", "wrk"), ("nginx", "nginx-light"), ("pebble", "pebble")):
        if missing := missing_program(program, package):
            raise NotMeasuredError(missing)
    os.sched_setaffinity(0, others)
    if isolation.can_be_apart():
        isolation.move_apart()
    with scratch() as folder, unmeasured(), ExitStack() as stack:
        authority = stack.enter_context(pebble(folder / "authority"))
        mesh = stack.enter_context(cluster(folder / "mesh"))
        mesh.environment |= authority.environment
        node = mesh.add(*authority.flags(1))
        deploy(node, nginx_app(folder, domains=[DOMAIN]))
        wait_for_certificate(node, DOMAIN)
        stage = Stage(run, folder, core, mesh, *_start_nginx(stack, folder, core))
        for part, take in PARTS.items():
            if part in run.parts:
                take(stage, node)


def _start_nginx(stack: ExitStack, folder: Path, core: int) -> tuple[list[int], dict[str, int]]:
    """Start an upstream and a proxy for it. Return the pids and the ports of the proxy."""
    upstream = free_port()
    answers = ANSWERS.format(port=upstream, body=BODY.decode())
    stack.enter_context(serving(nginx(folder / "upstream", answers), None, upstream))
    ports = {"http": free_port(), "https": free_port()}
    write_certificate(folder / "cert", folder / "key")
    proxy = nginx(folder / "proxy", PROXIES.format(to=upstream, folder=folder, **ports))
    master = stack.enter_context(serving(proxy, core, ports["http"]))
    return [each.pid for each in processes().values() if master in (each.pid, each.parent)], ports | {
        "upstream": upstream
    }


def _http(stage: Stage, node: Daemon) -> None:
    theirs = partial(_sample, stage.nginx_pids, (f"http://127.0.0.1:{stage.nginx_ports['http']}/",))
    stage.compare("HTTP requests", _plain(stage, node, "web"), "nginx", theirs)


def _https(stage: Stage, node: Daemon) -> None:
    script, port = stage.script(TO_LOOPBACK), node.addresses["https"].rpartition(":")[2]
    ours = partial(stage.through, node, script, f"https://{DOMAIN}:{port}/")
    theirs = partial(_sample, stage.nginx_pids, (script, f"https://{DOMAIN}:{stage.nginx_ports['https']}/"))
    stage.compare("HTTPS requests", ours, "nginx with TLS", theirs)


def _post(stage: Stage, node: Daemon) -> None:
    script = stage.script(POSTS)
    theirs = partial(_sample, stage.nginx_pids, (script, f"http://127.0.0.1:{stage.nginx_ports['http']}/"))
    stage.compare("small POST requests", _plain(stage, node, "web", script), "nginx", theirs)


def _container(stage: Stage, node: Daemon) -> None:
    if why := images.missing():
        stage.run.skip(f"requests to a container: {why}")
        return
    done = node.run("deploy", "--image-archive", str(nginx_archive(stage.folder, IN_CONTAINER)), "--name", "boxed")
    assert done.status == 0, done.err
    for name, options in (("requests", ()), ("small POST requests", (stage.script(POSTS),))):
        boxed, plain = (_plain(stage, node, app, *options) for app in ("boxed", "web"))
        stage.compare(f"{name} to a container", boxed, "a process", plain)


def _remote(stage: Stage, node: Daemon) -> None:
    other = stage.mesh.add()  # the only replica stays on the first node
    stage.mesh.settle()
    moment("the other node's route", lambda: other.get("web")[0] == 200)
    remote, local = _plain(stage, other, "web"), _plain(stage, node, "web")
    stage.compare("requests to a replica on another node", remote, "a local replica", local)


def _front(stage: Stage, node: Daemon) -> None:
    """Restart the node with Caddy in front. Its Caddy and its daemon share the core that Caddy alone has for itself."""
    try:
        program = install_caddy()
    except FreecloudError as error:
        stage.run.skip(f"requests through the front: {error}")
        return
    node.environment["PATH"] = f"{program.parent}:{os.environ['PATH']}"
    node.signal_daemon(signal.SIGTERM)
    wait_until("the daemon has stopped", lambda: node.pid is None)
    if (done := node.up(*FRONT)).status:
        stage.run.skip(f"requests through the front: {done.err}")
        return
    caddy = wait_for_front(node)["pid"]
    moment("the app's route", lambda: node.get("web")[0] == 200)
    _pin(caddy, {stage.core})
    script, port = stage.script(TO_LOOPBACK), node.addresses["https"].rpartition(":")[2]
    with _caddy_alone(stage, program) as (alone, its_port):
        idle = resident_mb(caddy), ("Caddy alone", resident_mb(alone))
        ours = partial(stage.through, node, script, f"https://{DOMAIN}:{port}/", front=(caddy,))
        theirs = partial(_sample, (alone,), (script, f"https://{DOMAIN}:{its_port}/"))
        stage.compare("HTTPS requests through the front", ours, "Caddy alone", theirs)
        figure, peak = stage.run.figure, Peer("Caddy alone", peak_mib(alone))
        figure(Figure("the front's Caddy before the load", idle[0], "MB", "resident", peer=Peer(*idle[1])))
        figure(Figure("the front's Caddy under load", peak_mib(caddy), "MiB", "peak resident", peer=peak))
        figure(Figure("the front's shim", resident_mb(processes()[caddy].parent), "MB", "resident"))


@contextmanager
def _caddy_alone(stage: Stage, program: Path) -> Iterator[tuple[int, int]]:
    """Run a Caddy that compresses as the front does, and proxies straight to nginx. Yield its pid and HTTPS port."""
    plain, https = free_port(), free_port()
    proxy = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": f"127.0.0.1:{stage.nginx_ports['upstream']}"}],
        "transport": {"protocol": "http", "keep_alive": {"max_idle_conns_per_host": CONNECTIONS}},
    }
    server = {"automatic_https": {"disable": True}, "routes": [compression_route(), {"handle": [proxy]}]}
    secure = {"listen": [f"127.0.0.1:{https}"], "tls_connection_policies": [{"fallback_sni": "127.0.0.1"}]}
    pair = {"certificate": str(stage.folder / "cert"), "key": str(stage.folder / "key")}
    config = {
        "admin": {"disabled": True, "config": {"persist": False}},
        "apps": {
            "http": {"servers": {"https": server | secure, "plain": server | {"listen": [f"127.0.0.1:{plain}"]}}},
            "tls": {"certificates": {"load_files": [pair]}, "disable_ocsp_stapling": True},
        },
    }
    (path := stage.folder / "caddy.json").write_text(json.dumps(config))
    folders = dict.fromkeys(("XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(stage.folder))
    with serving([str(program), "run", "--config", str(path)], stage.core, plain, folders) as pid:
        yield pid, https


def _plain(stage: Stage, node: Daemon, app: str, *options: str) -> Callable[[], Sample]:
    return partial(stage.through, node, *options, f"-HHost: {app}.localhost", f"http://{node.addresses['ingress']}/")


def _sample(pids: Sequence[int], arguments: Sequence[str]) -> Sample:
    before_s = sum(map(cpu_s, pids))
    rate = wrk(*arguments)
    if not rate:
        raise NotMeasuredError(f"no request to {arguments[-1]} was answered")
    return Sample(rate, 1e6 * (sum(map(cpu_s, pids)) - before_s) / (rate * LOAD_S))


def _pin(pid: int, cores: Collection[int]) -> None:
    subprocess.run(["taskset", "-apc", ",".join(map(str, cores)), str(pid)], check=True, capture_output=True)


PARTS = {"http": _http, "https": _https, "post": _post, "container": _container, "remote": _remote, "front": _front}
CLAIM = Claim("http", __doc__ or "", measure, smoke=3, full=7, parts=tuple(PARTS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
