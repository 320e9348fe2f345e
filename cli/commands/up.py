"""`freecloud up` and `freecloud join`: run the daemon in the foreground, or detach it and wait until it is ready."""

from __future__ import annotations

import argparse
import json
import os
import shlex
import stat
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from cli import output
from cli.options import add_exposure_flags, home_of, require_linux
from daemon.base.child_env import child_env
from daemon.config.join_secret import read_join_key
from mesh.errors import FailedError, UsageError
from mesh.text_files import decode_lines

if TYPE_CHECKING:
    from daemon.documents.system import Ready

READY_TIMEOUT_S = 60.0
TOKEN_CHARS_MAX = 4096
"""Four times what a token has. It waits in a pipe for a daemon that is not there yet, and a pipe takes 64 KiB."""

FLAGS = (
    *("name", "zone", "provider", "listen", "advertise", "http", "ingress", "sql", "s3", "trusted_proxies"),
    *("expose", "inside", "domain_suffix", "https", "front", "acme_directory", "acme_email", "acme_ca_bundle"),
    *("expose_dns", "ingress_names", "names", "s3_url", "tls_cert", "tls_key"),
    *("public_url", "stun", "webrtc", "discovery", "timing", "peers", "local_ports"),
    *("local_registries", "insecure_registries", "registry_ca", "docker_hub_mirror", "local_git_hosts", "data_dir"),
)

MIRROR_VARIABLE = "FREECLOUD_PACKAGE_MIRROR"
"""Carries `--package-mirror` to the daemon, because the URL may have a password and other users can see arguments."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    if name == "join":
        parser.add_argument("token", metavar="TOKEN", help='token from `freecloud invite`, or "-" for stdin')
        parser.add_argument(
            "--part-time", action="store_true", help="this machine sleeps or is often off, so nothing may wait for it"
        )
    _configure_directories(parser)
    parser.add_argument("--name", help="name of this node (default: the host name)")
    parser.add_argument("--zone", help="failure domain of this node, such as a site or a region")
    parser.add_argument("--provider", help="name of the provider that hosts this machine")
    parser.add_argument(
        "--label",
        action="append",
        metavar="K=V",
        dest="labels",
        help="node label for constraints in app.yaml (repeatable)",
    )
    parser.add_argument(
        "--listen",
        metavar="HOST:PORT",
        help="address for other nodes, TCP and UDP (default: 127.0.0.1:6700, local only)",
    )
    parser.add_argument(
        "--advertise", metavar="HOST:PORT", help="address that other nodes connect to, if it differs from --listen"
    )
    parser.add_argument(
        "--peers",
        metavar="HOST[:PORT][,...]",
        help="join these nodes with the secret in FREECLOUD_JOIN_SECRET_FILE; the first of them creates the mesh",
    )
    parser.add_argument("--http", metavar="HOST:PORT", help="address of the HTTP API (default: 127.0.0.1:6780)")
    parser.add_argument("--ingress", metavar="HOST:PORT", help="address that serves apps (default: 127.0.0.1:6781)")
    parser.add_argument("--sql", metavar="HOST:PORT", help="address for PostgreSQL clients (default: 127.0.0.1:6754)")
    parser.add_argument("--s3", metavar="HOST:PORT", help="address for S3 clients (default: 127.0.0.1:6790)")
    parser.add_argument(
        "--unsandboxed", action="store_true", default=None, help="run apps even if no sandbox is available"
    )
    parser.add_argument("--detach", action="store_true", help="run in the background and return when the node is ready")
    parser.add_argument("--json", action="store_true", help="with --detach, print the addresses as JSON")
    group = parser.add_argument_group(
        "who reaches the apps", "These are remembered for later starts.\nThe value `off` clears one."
    )
    add_exposure_flags(group)
    group.add_argument(
        "--expose-dns",
        metavar="WHICH",
        help="clients that a container's published port 53 answers: inside (default) or all",
    )
    _configure_domains(parser)
    _configure_api(parser)
    _configure_registries(parser)
    example = "freecloud up --listen 192.168.1.10:6700"
    if name == "join":
        example = "freecloud join fc1_… --listen 192.168.1.11:6700"
    parser.epilog = f"example:\n  {example}"
    parser.set_defaults(run=run, command=name)


def _configure_directories(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--home", metavar="DIR", help="state directory (env: FREECLOUD_HOME; default: ~/.local/share/freecloud)"
    )
    parser.add_argument(
        "--data-dir",
        metavar="DIR",
        type=absolute_path,
        help="directory on a second disk for volumes, files and PostgreSQL (default: the state directory)",
    )


def absolute_path(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("the path is empty")
    return os.path.abspath(os.path.expanduser(text))  # noqa: PTH100, PTH111 (links in the owner's path stay)


def _configure_domains(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--trusted-proxies",
        metavar="ADDRESS[,...]",
        help="IP addresses or ranges of reverse proxies that append to X-Forwarded-For, and whose X-Forwarded-* "
        "headers are passed on to apps; never a TCP tunnel",
    )
    group = parser.add_argument_group(
        "domains and HTTPS", "These are remembered for later starts.\nThe value `off` clears one."
    )
    group.add_argument("--domain-suffix", metavar="DOMAIN", help="serve every app as NAME.DOMAIN")
    group.add_argument(
        "--ingress-names", metavar="HOST[,...]", help="further names of this node, for private apps at /apps/NAME/"
    )
    group.add_argument(
        "--https",
        metavar="HOST:PORT",
        help="serve apps over HTTPS with automatic certificates; this accepts the certificate authority's terms",
    )
    group.add_argument("--front", metavar="caddy", help="let Caddy serve --https, for HTTP/2, HTTP/3 and compression")
    group.add_argument(
        "--acme-directory", metavar="URL", help="ACME directory of the authority (default: Let's Encrypt)"
    )
    group.add_argument("--acme-email", metavar="ADDRESS", help="contact address for the certificate authority")
    group.add_argument("--acme-ca-bundle", metavar="FILE", help="PEM certificates that verify the ACME directory")


def _configure_api(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group(
        "API, dashboard and S3 from other machines",
        "These are remembered for later starts.\nThe value `off` clears one.",
    )
    group.add_argument(
        "--names", metavar="HOST[,...]", help="host names of the API, each with an optional :PORT; links use the first"
    )
    group.add_argument(
        "--tls-cert", metavar="FILE", help="PEM certificate chain for the API and S3 ports (default: self-signed)"
    )
    group.add_argument("--tls-key", metavar="FILE", help="PEM private key, unless it is in the --tls-cert file")
    group.add_argument("--s3-url", metavar="URL", help="URL that leads to the S3 port through a proxy or port mapping")
    group = parser.add_argument_group(
        "other networks", "These are remembered for later starts.\nThe value `off` clears one."
    )
    group.add_argument(
        "--public-url", metavar="URL", help="URL that leads to the ingress port; makes this node a gateway"
    )
    group.add_argument("--stun", metavar="HOST[:PORT]", help="STUN server for direct links through NAT (default: none)")
    group.add_argument("--webrtc", metavar="MODE", help="replace relayed links by WebRTC: auto (default) or none")
    group.add_argument("--discovery", metavar="MODE", help="find moved nodes on the LAN: mdns (default) or none")
    group.add_argument(
        "--timing", metavar="PROFILE", help="failure timeouts: default, or patient for slow machines and distant links"
    )
    group.add_argument(
        "--package-mirror", metavar="URL", help="mirror of conda-forge for apps' packages, or none to download nothing"
    )


def _configure_registries(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group(
        "image registries and Git servers", "These are remembered for later starts.\nThe value `off` clears one."
    )
    group.add_argument(
        "--local-registries", metavar="HOST:PORT[,...]", help="registries on this machine that pulls and builds may use"
    )
    group.add_argument(
        "--insecure-registries", metavar="HOST[,...]", help="registries with plain HTTP or an unverified certificate"
    )
    group.add_argument("--registry-ca", metavar="FILE", help="further PEM certificates that verify registries")
    group.add_argument("--docker-hub-mirror", metavar="URL", help="registry to ask instead of Docker Hub")
    group.add_argument(
        "--local-git-hosts", metavar="HOST:PORT[,...]", help="Git servers on this machine that deploys may fetch from"
    )
    group.add_argument("--local-ports", metavar="PORT[,...]", help="ports of this machine that apps may use")


def run(options: argparse.Namespace) -> int:
    require_linux(f"freecloud {options.command}")
    from daemon.config.ownership import check_owner  # needs Linux

    check_owner(home_of(options))
    piped = {"join": _token(options), "key": read_join_key(os.environ).hex()}
    arguments = _daemon_arguments(options)
    if options.package_mirror is not None:
        os.environ[MIRROR_VARIABLE] = options.package_mirror
    _make_private_if_new(home_of(options))
    if options.detach:
        return _detached(options, arguments, piped)
    return _in_the_foreground(arguments, piped)


def _token(options: argparse.Namespace) -> str:
    if options.command == "up":
        return ""
    text = _first_line() if options.token == "-" else options.token
    if not text.strip():
        raise UsageError("no token was given", hint="pass the token that `freecloud invite` printed")
    return str(text.strip())[:TOKEN_CHARS_MAX]


def _first_line() -> str:
    reads = (sys.stdin.buffer.readline(TOKEN_CHARS_MAX) for _ in range(2))  # a line feed has two bytes in UTF-16
    return next(decode_lines(reads, "the token from stdin"), "")


def _make_private_if_new(home: Path) -> None:
    """Give an empty state directory that the user created the mode of one that the daemon creates."""
    with suppress(OSError):  # the daemon creates a missing directory and reports an unusable one
        status = home.stat()
        is_shared = status.st_uid != os.getuid() or status.st_mode & stat.S_ISVTX
        if not is_shared and all(entry.name == "freecloud.toml" for entry in home.iterdir()):
            home.chmod(stat.S_IMODE(status.st_mode) & ~0o066)


def _daemon_arguments(options: argparse.Namespace) -> list[str]:
    given = {"home": str(home_of(options))}
    given |= {flag: value for flag in FLAGS if (value := getattr(options, flag)) is not None}
    if options.labels:
        given["labels"] = ",".join(options.labels)
    if options.unsandboxed:
        given["unsandboxed"] = "true"
    if getattr(options, "part_time", False):
        given["part_time"] = "true"
    return [f"--{name}={value}" for name, value in given.items()]


def _command(arguments: list[str]) -> list[str]:
    return [sys.executable, "-P", "-m", "daemon", *arguments]


def _pipes(piped: dict[str, str]) -> dict[int, str]:
    """Put each secret into a pipe, because other users can see arguments. Return the daemon's flag for each pipe."""
    flags = {}
    for name, text in piped.items():
        if text:
            reader, writer = os.pipe()
            os.write(writer, text.encode() + b"\n")
            os.close(writer)
            os.set_inheritable(reader, True)
            flags[reader] = f"--{name}-descriptor={reader}"
    return flags


def _in_the_foreground(arguments: list[str], piped: dict[str, str]) -> int:
    """Turn into the daemon, so that signals and memory are its own."""
    command = _command([*arguments, *_pipes(piped).values()])
    os.execve(command[0], command, child_env(os.environ))


def _detached(options: argparse.Namespace, arguments: list[str], piped: dict[str, str]) -> int:
    home = Path(home_of(options))
    ready_reader, ready_writer = os.pipe()
    inherited = {ready_writer: f"--ready-descriptor={ready_writer}", **_pipes(piped)}
    arguments = [*arguments, *inherited.values()]
    try:
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
        # The home may have to let an app's own user pass through; what the daemon says is not for it.
        log = open(home / "daemon.log", "ab", opener=lambda path, flags: os.open(path, flags, 0o600))  # noqa: SIM115
    except OSError as error:
        raise UsageError(
            f"cannot use {home} as the state directory", why=os.strerror(error.errno or 0), hint="choose another --home"
        ) from error
    with log:
        process = subprocess.Popen(
            _command(arguments),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=list(inherited),
            start_new_session=True,
            env=child_env(os.environ),
        )
    for descriptor in inherited:
        os.close(descriptor)
    return _wait_until_ready(options, process, ready_reader, home)


def _next_word(process: subprocess.Popen[bytes], reader: IO[bytes], limit: float, home: Path) -> Any:
    """The next line that the daemon writes to its starter; end of file means that it died.

    Raises:
        FailedError: It died, or time is up.
    """
    import select

    # Not buffered: what is left in a buffer no `select` would tell of.
    ready, _, _ = select.select([reader], [], [], max(0.0, limit - time.monotonic()))
    if ready and (line := reader.readline()):
        return json.loads(line)
    is_slow = process.poll() is None and not ready
    process.terminate()
    why = f"it was not ready within {READY_TIMEOUT_S:.0f} s" if is_slow else _last_words(home)
    raise FailedError("the daemon did not start", why=why, hint=f"see {home / 'daemon.log'}")


def _last_words(home: Path) -> str:
    """The last line that a daemon wrote before it died."""
    said = (home / "daemon.log").read_text(errors="replace").split("\n")
    return next((line.strip() for line in reversed(said) if line.strip()), "it exited without a message")


def _wait_until_ready(
    options: argparse.Namespace, process: subprocess.Popen[bytes], ready_reader: int, home: Path
) -> int:
    """Until the daemon says that it serves, or why it gave up; a terminal shows what it waits for meanwhile."""
    progress = output.Progress() if sys.stderr.isatty() else None
    document: Any = {"text": "starting"}
    try:
        with os.fdopen(ready_reader, "rb", buffering=0) as reader:
            while document.keys() == {"text"}:
                if progress is not None:
                    progress.show(document["text"])
                document = _next_word(process, reader, time.monotonic() + READY_TIMEOUT_S, home)
    except KeyboardInterrupt:  # it has no terminal, and did not hear that nobody wants it any more
        process.terminate()
        process.wait()
        if progress is not None:
            progress.end()
        output.note("interrupted: the daemon was stopped")
        raise
    finally:
        if progress is not None:
            progress.end()
    if "problem" in document:
        from daemon.client import problem_to_error

        raise problem_to_error(document["problem"])
    ready: Ready = document
    if options.json:
        output.result(ready)
        return 0
    for notice in ready["notices"]:
        output.note(notice)
    output.fields({name: str(address) for name, address in ready["addresses"].items() if address})
    if ready["addresses"].get("http"):  # an untrusted node has no dashboard
        home_flag = ["--home", str(home)] if options.home else []
        output.note(f"open the dashboard with `{shlex.join(['freecloud', 'dashboard', *home_flag])}`")
    return 0
