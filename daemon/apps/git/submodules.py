"""Chooses the submodules that a deploy from Git fetches: those that anybody can read on the repository's own host.

Whoever writes a commit chooses their URLs. So they get no credential, which could open other private repositories, and
no other host is contacted, because the user has named only one.
"""

from __future__ import annotations

import posixpath
import stat
from pathlib import Path

from daemon.apps.git.source import PORTS, Remote, parse_remote
from daemon.apps.source.checkout_paths import stays_inside
from daemon.apps.source.git.repository import submodules
from mesh.errors import RefusedError

GITMODULES_BYTES_MAX = 64 * 1024


def empty_submodules(work: Path, folder: str) -> dict[str, str]:
    """Return the URL of each submodule of the repository in this folder of a checkout, by its path there. Blocks."""
    top = (work / folder).resolve()
    try:
        status = (top / ".gitmodules").lstat()
    except FileNotFoundError:
        return {}
    if not stat.S_ISREG(status.st_mode) or status.st_size > GITMODULES_BYTES_MAX:
        return {}
    found = {}
    for path, url in submodules(top).items():
        place = top / path
        is_plain = path.isprintable() and stays_inside(top, path) and place.resolve() == place
        if is_plain and place.is_dir() and not any(place.iterdir()):
            found[path] = url
    return found


def submodule_remote(url: str, parent: Remote) -> Remote:
    """Resolve a submodule's URL.

    Raises:
        FreecloudError: It is invalid, or may not be fetched.
    """
    if url.startswith(("./", "../")) and parent.scheme != "ssh":
        url = parent.server + posixpath.normpath(f"/{parent.path}/{url}")
    elif url.startswith(("./", "../")):
        raise RefusedError("it needs a deploy key of its own")
    remote = parse_remote(url)
    if remote.scheme == "ssh":
        raise RefusedError("it needs a deploy key of its own")
    is_beside_ssh = parent.scheme == "ssh" and (remote.host, remote.port) == (parent.host, PORTS["https"])
    if remote.server != parent.server and not is_beside_ssh:
        raise RefusedError(f"it is on another server, {remote.server}")
    return remote
