"""Dockerfiles are built on a node, with Docker's features, a layer cache, and the confinement of a container."""

from __future__ import annotations

import functools
import http.server
import json
import os
import re
import shutil
import signal
import socket
import threading
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.e2e import images
from tests.e2e import registry as registries
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.containers import CACHE
from tests.e2e.isolation import is_apart
from tests.e2e.leftovers import mounts_of, processes_of
from tests.e2e.offline_packages import conda_mirror
from tests.e2e.removed_apps import purge_removed
from tests.e2e.secret_search import files_in, found_in
from tests.e2e.uplink import in_the_machines_network
from tests.unit.scheduler_runtime.targets import FAR, remote_machine

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

INDEX_PASSWORD = "index-canary-5d1e"
SLEEPING = "FROM busybox\nRUN echo waiting now && sleep 86399\n"


@dataclass
class Site:
    node: Daemon
    registry: registries.Registry
    index_port: int  # of a server on the node's machine, which the node's owner has made its package index
    folder: Path

    def write(self, app, dockerfile, files=(), build=True):
        source = self.folder / app
        manifest = json.dumps({"name": app, "dockerfile": build, "port": images.PORT})
        for name, text in {"Dockerfile": dockerfile, "app.yaml": manifest, **dict(files)}.items():
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            (source / name).write_bytes(text.encode())
        return source / "app.yaml"

    def deploy(self, app, dockerfile, files=(), *, fails=False, build=True):
        """Return the command's output, in one line."""
        command = self.node.begin("deploy", "--manifest", str(self.write(app, dockerfile, files, build)))
        said = "".join(command.communicate())
        print(said)
        assert bool(command.returncode) == fails, said
        return " ".join(said.split())

    def page(self, app, path="/"):
        status, _, body = self.node.get(app, path)
        assert status == 200, body
        return body.decode()

    def digest(self, app):
        return self.node.client.get(f"/v1/apps/{app}")["container"]["images"][0]["digest"]

    @property
    def containers(self):
        return Home(self.node.home).containers

    def cached_images(self, app):
        return json.loads((self.containers / "builds" / app / "data/storage/overlay-images/images.json").read_text())


def buildah_mirror():
    folder = CACHE / "buildah-mirror"
    if not (folder / "noarch/repodata.json").exists():
        with scratch() as fresh, in_the_machines_network():
            conda_mirror(fresh / "mirror", "buildah")
            shutil.move(fresh / "mirror", folder)
    return {"FREECLOUD_PACKAGE_MIRROR": folder.as_uri()}


@pytest.fixture(scope="module")
def site():
    if lack := images.missing() or registries.missing() or (not is_apart() and "needs its own network: run with -n"):
        pytest.skip(lack)
    with scratch() as folder, cluster(folder) as mesh, registries.registry(folder / "registry") as registry:
        images.make_image(folder / "busybox")
        registry.push(folder / "busybox", "library/busybox")
        images.make_image(folder / "tools", files={"opt/tool": "from another image\n"})
        registry.push(folder / "tools", "team/tools:2")
        (folder / "index").mkdir()
        (folder / "index/package").write_text("from the index\n")
        (folder / "ca.pem").write_text("the owner's authority\n")
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder / "index")
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as index:
            threading.Thread(target=index.serve_forever, daemon=True).start()
            mesh.environment |= registry.environment | buildah_mirror()
            mesh.environment |= {name: "" for name in os.environ if name.upper().endswith("_PROXY")}
            mesh.environment["PIP_INDEX_URL"] = f"http://owner:{INDEX_PASSWORD}@127.0.0.1:{index.server_port}/"
            mesh.environment["NODE_EXTRA_CA_CERTS"] = str(folder / "ca.pem")
            registry.login(node := mesh.start(1)[0])
            yield Site(node, registry, index.server_port, folder / "sources")
            index.shutdown()


@pytest.fixture(autouse=True)
def _room_for_the_next_test(site):
    yield
    for app in site.node.client.get("/v1/apps")["apps"]:
        assert site.node.run("apps", "remove", app["name"], "--yes").status == 0
    purge_removed(site.node)


STAGES = """\
# syntax=docker/dockerfile:1
ARG BASE=missing
FROM --platform=$BUILDPLATFORM $BASE AS Build
ARG TARGETARCH
ARG GREETING=unset
RUN echo "$GREETING $TARGETARCH" > /greeting && head -c 16 /dev/urandom | md5sum > /random
FROM busybox AS site
COPY --from=build /greeting /random /www/
COPY --from=team/tools:2 /opt/tool /www/
COPY --chmod=750 --chown=app run.sh /www/
COPY . /context
RUN cd /context && stat -c '%a %N' /www/run.sh $(find . -mindepth 1 | sort) > /www/listing
FROM not/there AS development
RUN <<EOF
false
EOF
""".replace("\n", "\r\n")


@pytest.mark.integration
def test_stages_arguments_and_the_context_are_dockers_and_an_unchanged_build_is_cached(site):
    files = {"web/run.sh": "1", "web/key": "", "web/a.log": "", "web/.dockerignore": "*.log\n.*", ".gitignore": "key"}
    build = {"path": "Dockerfile", "context": "web", "target": "site", "args": {"BASE": "busybox", "GREETING": "a b"}}
    context = site.write("stages", STAGES, files).with_name("web")
    (context / "key").chmod(0o600)
    (context / "run.sh").chmod(0o755)
    (context / "link").symlink_to("/etc/passwd")
    said = site.deploy("stages", STAGES, build=build)
    assert "FROM busybox AS site" in said and "conda-forge" not in said
    assert site.page("stages", "/greeting") == f"a b {images.ARCHITECTURE}\n"
    assert site.page("stages", "/tool") == "from another image\n"
    listing = ["750 /www/run.sh", "600 ./key", "777 './link' -> '/etc/passwd'", "755 ./run.sh"]
    assert site.page("stages", "/listing").splitlines() == listing

    digest, random = site.digest("stages"), site.page("stages", "/random")
    said = site.deploy("stages", STAGES, build=build)
    assert "the image is unchanged" in said and "pulling" not in said
    assert site.digest("stages") == digest

    counts = []
    for number in range(2, 6):
        site.deploy("stages", STAGES, {"web/run.sh": str(number)}, build=build)
        counts.append(len(site.cached_images("stages")))
    assert (site.page("stages", "/run.sh"), site.page("stages", "/random")) == ("5", random)
    assert counts[0] < counts[1] == counts[2] == counts[3], "only the layers of three builds are kept"


NEWER = """\
FROM busybox
VOLUME /data
RUN <<EOF
echo {word} > /www/heredoc
echo kept > /data/file
EOF
COPY <<-"EOT" /www/inline
\t$literal {word}
\tEOT
COPY --link page /www/linked
RUN --mount=type=bind,source=mounted,target=/mounted cp /mounted /data/file /www/
RUN --mount=type=cache,id=shared,target=/cache echo {word} >> /cache/words && cp /cache/words /www/
"""


def test_newer_features_use_buildah_from_conda_forge_and_each_app_has_its_own_cache(site):
    said = site.deploy("newer", NEWER.format(word="one"), {"page": "linked", "mounted": "1"})
    assert "needs a recent buildah" in said
    pages = [site.page("newer", f"/{name}") for name in ("heredoc", "inline", "linked", "file")]
    assert pages == ["one\n", "$literal one\n", "linked", "kept\n"]
    assert "the image is unchanged" in site.deploy("newer", NEWER.format(word="one"))
    site.deploy("newer", NEWER.format(word="one"), {"mounted": "2"})
    assert site.page("newer", "/mounted") == "2"
    site.deploy("newer", NEWER.format(word="two"))
    pages = [site.page("newer", f"/{name}") for name in ("heredoc", "inline", "words")]
    assert pages == ["two\n", "$literal two\n", "one\none\ntwo\n"]
    site.deploy("other", NEWER.format(word="two"), {"page": "linked", "mounted": "2"})
    assert site.page("other", "/words") == "two\n"


def test_a_failed_build_names_its_step_and_the_old_release_keeps_serving(site):
    site.deploy("failing", "FROM busybox\n")
    for dockerfile, message in {
        "FROM busybox\n\nRUN echo 'error: no luck' >&2; exit 3": r"Dockerfile:3 \(RUN echo.*status 3: error: no luck",
        "FROM busybox\nCOPY absent /": r"at Dockerfile:2 \(COPY absent /\).*context has no absent",
        "FROM busybox\nRUN <<EOF\nexit 4\nEOF": r"at Dockerfile:2 \(RUN <<EOF\).*status 4",
        "FROM busybox\nCOPY gone /": r"at Dockerfile:2 \(COPY gone /\).*context has no gone",  # the recent buildah
        "FROM busybox\nRUN tail /dev/zero": r"at Dockerfile:2 \(RUN tail.*memory",
        "FROM busybox:9": r"cannot pull busybox:9",
        "FROM --platform=linux/s390x busybox": r"Dockerfile:1: FROM asks for the platform",
        "FROM dir:/usr": r"invalid image reference",
    }.items():
        assert re.search(message, site.deploy("failing", dockerfile, fails=True))
        assert site.page("failing") == images.PAGE


def test_steps_get_the_owners_settings_but_the_image_and_the_disk_do_not(site):
    dockerfile = """FROM busybox
ENV PIP_DEFAULT_TIMEOUT=own
RUN chown app /www
USER app
RUN echo "$PIP_INDEX_URL" && wget -qO /www/package "${PIP_INDEX_URL}package" && cp "$NODE_EXTRA_CA_CERTS" /www/ca
RUN echo "$PIP_DEFAULT_TIMEOUT" > /www/own && echo pausing && sleep 3
"""
    command = site.node.begin("deploy", "--manifest", str(site.write("settings", dockerfile)))
    said = read_until(command, "pausing")
    canaries = {"index": INDEX_PASSWORD.encode(), "registry": registries.PASSWORD.encode()}
    assert not found_in(files_in(site.containers / "builds/settings/data/tmp"), canaries)
    said += "".join(command.communicate())
    assert command.returncode == 0, said
    assert f"http://****@10.0.2.2:{site.index_port}/" in said and INDEX_PASSWORD not in said
    pages = [site.page("settings", f"/{name}") for name in ("package", "ca", "own")]
    assert pages == ["from the index\n", "the owner's authority\n", "own\n"]
    assert "PIP_INDEX_URL" not in site.node.run("apps", "exec", "settings", "--", "env").out
    assert not found_in(files_in(site.containers), canaries)


PROBE = """\
try() {{ name=$1; shift; if "$@" >/dev/null 2>&1; then echo "$name"; fi; }}
try allowed-port nc -w 5 10.0.2.2 {index} -e true
for port in {ports}; do
    try "node-port-$port" nc -w 5 10.0.2.2 "$port" -e true
    try "loopback-$port" nc -w 5 127.0.0.1 "$port" -e true
done
try node-home ls {home}/containers
try other-processes grep -l 'buil[d]ah\\|slirp4netn[s]' /proc/[0-9]*/cmdline
try login-file sh -c 'find / -xdev -name auth.json | grep .'
try login-variable sh -c 'env | grep "^FREECLOUD\\|REGISTRY_AUTH\\|registry-canary"'
try few-descriptors test "$(ulimit -n)" -le 1024
try mount mount -t tmpfs none /tmp
try user-namespace unshare -U true
try device mknod /tmp/disk b 8 0
try sysctl sh -c 'echo step > /proc/sys/kernel/hostname'
try cgroups sh -c 'for folder in /sys/fs/cgroup /sys/fs/cgroup/*; do mkdir "$folder/x" && exit; done'
try change-network ip link set tap0 mtu 1400
try owners-files sh -c 'echo x >> "$NODE_EXTRA_CA_CERTS"'
try machines-root grep -q '^ *0 *0 ' /proc/self/uid_map
try unfiltered grep -q '^Seccomp:.0' /proc/self/status
(sleep 86399 &) >/dev/null 2>&1
"""


@pytest.mark.parametrize("flag", ["", "--mount=type=tmpfs,target=/newer "], ids=["machines", "recent"])
def test_a_step_is_confined(site, flag):
    app = f"confined{len(flag)}"
    with socket.create_server(("127.0.0.1", 0)) as private:
        addresses = (site.registry.host, site.node.addresses["ingress"], f":{private.getsockname()[1]}")
        ports = [address.rpartition(":")[2] for address in addresses]
        probe = PROBE.format(index=site.index_port, ports=" ".join(ports), home=site.node.home)
        add = f"ADD --chmod=644 http://10.0.2.2:{site.index_port}/package /www/\n"
        dockerfile = f"FROM busybox\nCOPY probe /\nRUN {flag}sh /probe > /www/succeeded\n{add}"
        site.deploy(app, dockerfile, {"probe": probe})
        assert site.page(app, "/succeeded").split() == ["allowed-port"]
        assert site.page(app, "/package") == "from the index\n"
        assert not sleepers()
        for host in ("10.0.2.2", "127.0.0.1"):
            said = site.deploy(app, f"FROM busybox\nADD http://{host}:{ports[-1]}/ /x\n", fails=True)
            assert "Dockerfile:2 (ADD" in said
        private.setblocking(False)
        with pytest.raises(BlockingIOError):
            private.accept()


def test_a_step_reaches_a_remote_host_from_a_node_without_a_local_index(tmp_path):
    if why := images.missing():
        pytest.skip(why)
    (tmp_path / "busybox").write_bytes(Path(shutil.which("busybox")).read_bytes())
    (tmp_path / "busybox").chmod(0o755)
    steps = f"COPY busybox /bin/\nRUN {json.dumps(['/bin/busybox', 'wget', '-S', '-O-', f'http://{FAR}/'])}\n"
    (tmp_path / "Dockerfile").write_text(f'FROM scratch\n{steps}CMD ["/bin/busybox"]\n')
    (tmp_path / "app.yaml").write_text("name: online\ndockerfile: true\nreplicas: 0\n")
    with remote_machine(), scratch() as folder, cluster(folder) as mesh:
        done = mesh.start(1)[0].run("deploy", str(tmp_path))
    assert (done.status, "HTTP/1.1 200 OK" in done.err) == (0, True), done.err


def test_links_and_mounts_do_not_lead_out_of_the_context(site):
    source = site.write("escape", "").parent
    (source / "up").symlink_to("../" * 12 + "etc")
    (source / "root").symlink_to("/")
    for step in (
        "COPY up/containers/policy.json /",
        "COPY root/usr/bin/runc /",
        "COPY ../../policy.json /",
        "RUN --mount=type=bind,source=root,target=/m test -e /m/usr/bin/runc",
        "RUN --mount=type=bind,source=../..,target=/m test -e /m/work -o -e /m/policy.json",
        "RUN --mount=type=cache,id=../../../storage,target=/m test -e /m/overlay",
        "RUN --mount=type=secret,id=/etc/containers/policy.json,target=/m test -s /m",
        "RUN --security=insecure mount -t tmpfs none /tmp",
    ):
        assert "the build" in site.deploy("escape", f"FROM busybox\n{step}\n", fails=True)


def read_until(command, text):
    said = ""
    while not re.search(rf"(?m)^\W*{text}", said):
        line = command.stderr.readline()
        assert line, said
        said += line
    return said


def sleepers():
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            found += [path] if path.read_bytes() == b"sleep\x0086399\x00" else []
        except FileNotFoundError, ProcessLookupError:
            continue
    return found


def assert_nothing_is_left(site, app):
    cache = site.containers / "builds" / app
    wait_until("the step has ended", lambda: not sleepers())
    wait_until("the build is cleaned up", lambda: not (cache / "running").exists())
    wait_until("the context is deleted", lambda: not list((site.containers / "scratch").glob("*/work/source")))
    wait_until("the process that deletes the cache has ended", lambda: not processes_of(cache))
    assert mounts_of(cache) == []
    assert not [*cache.glob("data/storage/overlay-containers/*/userdata"), *cache.glob("data/tmp/buildah[0-9]*")]


def test_a_cancelled_build_leaves_nothing_and_the_next_one_gets_its_turn(site):
    with site.node.begin("deploy", "--manifest", str(site.write("cancelled", SLEEPING))) as first:
        read_until(first, "waiting now")
        with site.node.begin("deploy", "--manifest", str(site.write("queued", "FROM busybox\n"))) as second:
            read_until(second, "waiting for another build")
            first.send_signal(signal.SIGINT)
            assert second.wait() == 0
    assert_nothing_is_left(site, "cancelled")


def test_a_killed_daemon_leaves_nothing_of_a_build(site):
    with site.node.begin("deploy", "--manifest", str(site.write("killed", SLEEPING))) as command:
        read_until(command, "waiting now")
        memory = (site.containers / "builds/killed/memory").readlink()
        site.node.kill_daemon()
        assert command.wait() != 0
    assert site.node.up().status == 0
    assert_nothing_is_left(site, "killed")
    assert not memory.exists()
    site.deploy("killed", "FROM busybox\nRUN true\n")


def test_a_cached_base_image_is_used_while_its_registry_is_down(site):
    site.deploy("offline", "FROM busybox\n")
    site.registry.stop()
    assert "using the copy of busybox" in site.deploy("offline", "FROM busybox\nRUN echo again > /www/index.html")
    assert site.page("offline") == "again\n"
    assert "cannot pull team/tools:2" in site.deploy("offline", "FROM team/tools:2", fails=True)
