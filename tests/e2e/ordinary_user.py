"""Runs a node as a user who is not root, on a machine that is set up like a usual distribution."""

from __future__ import annotations

from pathlib import Path

OWNER = 23461


def as_ordinary_user(folder: Path, *, has_fuse: bool = False) -> tuple[str, ...]:
    """Return a prefix that runs a command as OWNER, who has what containers need in a mount namespace of its own.

    Args:
        has_fuse: That namespace also gets a /dev/fuse which the user may open. The machine's stays as it is.
    """
    folder.mkdir()
    (folder / "passwd").write_text(Path("/etc/passwd").read_text() + f"sharer:x:{OWNER}:{OWNER}::/:/bin/sh\n")
    for name in ("subuid", "subgid"):
        (folder / name).write_text("sharer:3000000:65536\n")
    script = "".join(f"mount --bind {folder}/{name} /etc/{name}; " for name in ("passwd", "subuid", "subgid"))
    script += "mount -t tmpfs -o mode=755 none /dev/net; mknod -m 666 /dev/net/tun c 10 200; "
    if has_fuse:
        script += "mknod -m 666 /dev/net/fuse c 10 229; mount --bind /dev/net/fuse /dev/fuse; "
    script += f'exec setpriv --reuid={OWNER} --regid={OWNER} --clear-groups "$@"'
    return "unshare", "--mount", "sh", "-ec", script, "sh"
