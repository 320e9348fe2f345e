"""Decides which folders of this machine may be shared, and changes the list of shares. It blocks."""

from __future__ import annotations

import errno
import os
import shlex
import stat
import sys
from collections.abc import Sequence
from pathlib import Path

from daemon.config.data_record import read_record
from daemon.config.home import Home, write_atomically
from mesh.errors import DiskError, ExhaustedError, MissingError, RefusedError, UsageError
from scheduler.manifest.folder_spec import SYSTEM_PATH, is_within
from scheduler.runtimes.user_ids import is_host_root
from scheduler.shares.choice import share_of
from scheduler.shares.owners import ROOT_STAND_IN
from scheduler.shares.privileged_files import find_privileged
from scheduler.shares.table import FILE_NAME, Share, disks_of, encode_shares, has_no_owners, read_shares

SHARES_MAX, PATH_BYTES_MAX, PATHS_BYTES_MAX = 32, 255, 1024
"""The paths are in the node's gossip record, which has 4 KiB."""

NEVER_WRITABLE = ("/etc", "/usr", "/var/spool")
"""Root runs what is written there."""

REFUSED = "folder.refused"

SEARCH_S = 10.0


def new_share(home: Path, path: str, *, writable: bool) -> Share:
    """Check a folder or a file, and describe it by its real path.

    Args:
        home: The node's state directory.
    """
    _check_text(path)
    real = os.path.realpath(path)
    _check_text(real)
    what = f"cannot share {real}"
    if share_of(path, [each for each in read_shares(home) if each.writable]) and real != os.path.normpath(path):
        why = f"it leads to {real}, through a symbolic link in a folder that apps can write to"
        raise RefusedError(f"cannot share {path}", why=why, hint="if you made the link, name its target", code=REFUSED)
    if why := _danger(Home(home), real, writable=writable):
        raise RefusedError(what, why=why, hint="share a folder that holds only data", code=REFUSED)
    try:
        mode = Path(real).stat().st_mode
    except OSError as error:
        hint = "create it, or mount its disk" * (error.errno == errno.ENOENT)
        raise UsageError(what, why=str(error.strerror), hint=hint) from error
    if not stat.S_ISDIR(mode) and not stat.S_ISREG(mode):
        raise RefusedError(what, why="it is neither a folder nor a regular file", code=REFUSED)
    return Share(real, writable, disks_of(real))


def check_programs(share: Share) -> list[str]:
    """Refuse a writable share with a setuid program. Return a warning if it is too large to be searched."""
    found = find_privileged(share.path, SEARCH_S) if share.writable else ""
    search = f"`find {shlex.quote(share.path)} -type f -perm /6000`"
    if found:
        why = f"{found!r} runs with more rights than its caller, and an app could put its own code into it"
        hint = f"move such programs out, or mount the disk with nosuid; {search} lists the setuid and setgid ones"
        raise RefusedError(f"cannot share {share.path} writable", why=why, hint=hint, code=REFUSED)
    unsure = f"{share.path} was too large to search for setuid programs, which apps could change; check with {search}"
    return [unsure] if found is None else []


def take_from_root(home: Path, share: Share) -> None:
    """Give a new writable share of root's to the stand-in, because an app acts as the owner of its folder.

    Raises:
        RefusedError: It has files. Only the user knows whether they are the app's or root's own.
    """
    path, status = Path(share.path), Path(share.path).stat()
    if not share.writable or status.st_uid != 0 or not is_host_root() or has_no_owners(status.st_dev):
        return
    if share_of(share.path, [each for each in read_shares(home) if each.writable]):
        return  # its apps have written their files as root
    if not path.is_dir() or any(path.iterdir()):
        owner = f"{ROOT_STAND_IN}:{ROOT_STAND_IN} {shlex.quote(share.path)}"
        why = "it belongs to root, so apps would read and create files as root there"
        hint = f"run `chown -R {owner}` to give its files to apps, or leave out -R to keep root's files from them"
        raise RefusedError(f"cannot share {share.path} writable", why=why, hint=hint, code=REFUSED)
    os.chown(path, ROOT_STAND_IN, status.st_gid or ROOT_STAND_IN, follow_symlinks=False)


def _check_text(path: str) -> None:
    if not path.startswith("/") or not path.isprintable() or len(path.encode()) > PATH_BYTES_MAX:
        why = f"a share has an absolute path of at most {PATH_BYTES_MAX} bytes of UTF-8, without control characters"
        raise UsageError(f"invalid path {path[:80]!r}", why=why)


def _danger(home: Home, path: str, *, writable: bool) -> str:
    if SYSTEM_PATH.fullmatch(path):
        return "it belongs to the system"
    record = read_record(home)
    copies = (home.root / each.path for each in (record.current, record.target, record.old) if each is not None)
    for folder in map(os.path.realpath, (home.root, *copies)):
        if is_within(path, folder) or is_within(folder, path):
            return f"the node's keys and data are in {folder}"
    if writable and any(is_within(path, each) for each in NEVER_WRITABLE):
        return "it belongs to the system, and can only be shared read-only"
    programs = [os.path.realpath(each) for each in (sys.prefix, sys.base_prefix, str(Path(__file__).parents[2]))]
    if writable and (own := next((each for each in programs if is_within(path, each) or is_within(each, path)), "")):
        return f"an app could change the node's own program in {own}"
    return ""


def add_share(home: Path, share: Share) -> None:
    """Add a share to the list, or replace the one with its path."""
    others = [each for each in read_shares(home) if each.path != share.path]
    for outer, inner in (pair for each in others for pair in ((each, share), (share, each))):
        if outer.writable and not inner.writable and is_within(inner.path, outer.path):
            why = f"{inner.path} would be read-only, but apps could write to it through {outer.path}"
            hint = "share the outer folder read-only, and its writable parts one by one"
            raise RefusedError(f"cannot share {share.path}", why=why, hint=hint, code=REFUSED)
    shares = [*others, share]
    if len(shares) > SHARES_MAX or sum(len(each.path.encode()) for each in shares) > PATHS_BYTES_MAX:
        why = f"a node has at most {SHARES_MAX} shares, whose paths take at most {PATHS_BYTES_MAX} bytes together"
        hint = "share a folder that contains several of them"
        raise ExhaustedError(f"cannot share {share.path}", why=why, hint=hint, code=REFUSED)
    write_shares(home, shares)


def named_share(shares: Sequence[Share], path: str) -> Share:
    """Return the share with this path, which need not exist any more."""
    by_path = {each.path: each for each in shares}
    if path.isprintable() and (share := by_path.get(os.path.normpath(path)) or by_path.get(os.path.realpath(path))):
        return share
    raise MissingError(f"this node has no share {path[:PATH_BYTES_MAX]!r}", hint="see `freecloud shares list`")


def write_shares(home: Path, shares: Sequence[Share]) -> None:
    try:
        write_atomically(home / FILE_NAME, encode_shares(shares))
    except OSError as error:
        raise DiskError(f"cannot write {home / FILE_NAME}", why=error.strerror or str(error)) from error
