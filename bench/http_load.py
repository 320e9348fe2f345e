"""The load generator and the nginx servers of `bench.http`."""

from __future__ import annotations

import http.client
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.machine import ROOT
from bench.meshes import manifest_with
from bench.samples import NotMeasuredError
from tests.e2e import images

BODY = b"Hello, world!"
CONNECTIONS = 64
LOAD_S = 3
READY_S = 20.0
POLL_S = 0.02
REQUESTS = re.compile(r"Requests/sec:\s+([\d.]+)")
FAILURES = re.compile(r"Non-2xx or 3xx responses: (\d+)|Socket errors: (.*)")

NGINX = """\
daemon off; worker_processes 1; pid {folder}/pid; error_log {folder}/error.log crit;
events {{ worker_connections 1024; }}
http {{
  access_log off; keepalive_requests 1000000000;
  client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy; fastcgi_temp_path {folder}/fastcgi;
  uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;
  {sites}
}}
"""
ANSWERS = 'server {{ listen 127.0.0.1:{port}; location / {{ return 200 "{body}"; }} }}'


def nginx_app(folder: Path, **settings: object) -> Path:
    """Write the manifest of the app `web`, a process of nginx that responds from memory."""
    config = NGINX.format(folder="$TMPDIR", sites=ANSWERS.format(port="$PORT", body=BODY.decode()))
    script = f"cat > $TMPDIR/conf <<END\nmaster_process off; {config}END\n"
    script += f"exec {shutil.which('nginx')} -e stderr -c $TMPDIR/conf"
    changes = {"command": "sh start.sh", "replicas": 1, **settings}
    return manifest_with(folder, "web", changes, {"start.sh": script})


def nginx_archive(folder: Path, config_text: str) -> Path:
    """Write the archive of the image `web`, which holds this machine's nginx with this configuration."""
    program = Path(shutil.which("nginx") or "")
    linked = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    files = {path: images.Entry(Path(path), 0o755) for path in (str(program), *re.findall(r"(/\S+) \(0x", linked))}
    files |= {"etc/nginx.conf": images.Entry(config_text), "var/lib/nginx": images.Entry(folder=True, mode=0o755)}
    config = {"Cmd": [str(program), "-c", "/etc/nginx.conf"]}
    images.make_image(folder / "image", files=files, config=config)
    return images.save_archive(folder / "image", folder / "image.tar", "localhost/web:latest")


def nginx(folder: Path, sites: str) -> list[str]:
    """The command of an nginx with this configuration."""
    folder.mkdir()
    (folder / "nginx.conf").write_text(NGINX.format(folder=folder, sites=sites))
    program = shutil.which("nginx") or "nginx"
    return [program, "-p", str(folder), "-e", str(folder / "error.log"), "-c", str(folder / "nginx.conf")]


@contextmanager
def serving(
    command: list[str], core: int | None, port: int, environment: dict[str, str] | None = None
) -> Iterator[int]:
    """Run a server on one core, and yield its pid once it answers with what is expected."""
    pinned = command if core is None else ["taskset", "-c", str(core), *command]
    quiet = subprocess.DEVNULL
    process = subprocess.Popen(pinned, cwd=ROOT, env=os.environ | (environment or {}), stdout=quiet, stderr=quiet)
    try:
        wait_ready(process, port)
        yield process.pid
    finally:
        process.terminate()
        process.wait()


def wait_ready(process: subprocess.Popen[bytes], port: int) -> None:
    limit = time.monotonic() + READY_S
    while time.monotonic() < limit and process.poll() is None:
        asked = http.client.HTTPConnection("127.0.0.1", port, timeout=1)
        try:
            asked.request("GET", "/", headers={"Host": "web.localhost"})
            if asked.getresponse().read() == BODY:
                return
        except OSError:
            time.sleep(POLL_S)
        finally:
            asked.close()
    raise NotMeasuredError(f"{process.args!r} does not answer")


def wrk(*arguments: str) -> float:
    """Run wrk for `LOAD_S`, and return the requests per second that were answered.

    Raises:
        NotMeasuredError: Some were not.
    """
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{LOAD_S}s", *arguments]
    said = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    rate = REQUESTS.search(said)
    if rate is None or (failed := FAILURES.search(said)):
        raise NotMeasuredError(f"the load was not served: {failed[0] if rate else said}")
    return float(rate[1])
