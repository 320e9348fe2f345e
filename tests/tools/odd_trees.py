"""Makes a tree with every kind of file that a volume can hold, and describes a tree for comparison."""

from __future__ import annotations

import hashlib
import os
import random
import stat
from pathlib import Path

HOLE_BYTES = 64 << 20


def make_odd_tree(root: Path, small_files: int = 20, large_bytes: int = 1 << 20) -> None:
    rng = random.Random(1)
    (root / "closed/inner").mkdir(parents=True)
    for number in range(small_files):
        (folder := root / f"many/{number % 20}").mkdir(parents=True, exist_ok=True)
        (folder / str(number)).write_bytes(rng.randbytes(rng.randrange(3000)))
    (root / "large").write_bytes(rng.randbytes(large_bytes))
    with (root / "sparse").open("wb") as file:
        file.seek(HOLE_BYTES // 2)
        file.write(b"middle")
        file.truncate(HOLE_BYTES)
    (root / os.fsdecode(b"odd \xff\n name")).write_text("odd")
    (root / "closed/inner/secret").write_text("secret")
    (root / "twin").write_text("linked")
    (root / "closed/twin").hardlink_to(root / "twin")
    (root / "outside").symlink_to("/etc/passwd")
    (root / "dangling").symlink_to("nowhere")
    os.mkfifo(root / "queue", 0o620)
    os.mknod(root / "socket", stat.S_IFSOCK | 0o755)
    for name in ("large", "closed"):
        os.setxattr(root / name, "user.colour", b"\0blue")
    if os.geteuid() == 0:
        os.mknod(root / "whiteout", stat.S_IFCHR, 0)
        for name in ("large", "outside", "closed/inner"):
            os.chown(root / name, 3_000_033, 3_000_034, follow_symlinks=False)
        (root / "closed/inner/secret").chmod(0)
    (root / "large").chmod(0o6755)
    (root / "closed").chmod(0o1500)
    for name in ("twin", "dangling", "many"):
        os.utime(root / name, ns=(1, 1_234_567_890_123_456_789), follow_symlinks=False)


def describe(root: Path) -> dict[str, object]:
    """Return all that a faithful copy keeps, by relative path."""
    found: dict[str, object] = {}
    first_names: dict[int, str] = {}
    for path in sorted(root.rglob("*")):
        status, name = path.lstat(), str(path.relative_to(root))
        content: object = status.st_rdev
        if path.is_symlink():
            content = path.readlink()
        elif path.is_file():
            is_sparse = status.st_blocks * 512 < status.st_size // 2
            content = hashlib.sha256(path.read_bytes()).hexdigest(), is_sparse, status.st_nlink
        names = os.listxattr(path, follow_symlinks=False)
        attributes = {each: os.getxattr(path, each, follow_symlinks=False) for each in names}
        first_name = first_names.setdefault(status.st_ino, name)
        found[name] = status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, content, attributes, first_name
    return found
