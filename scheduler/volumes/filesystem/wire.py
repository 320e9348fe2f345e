"""The messages of Linux's FUSE protocol that the server uses.

Source: include/uapi/linux/fuse.h, version 7.38.
"""

from __future__ import annotations

from struct import Struct

MAJOR, MINOR = 7, 38
MINOR_MIN = 33  # Linux 5.11

LOOKUP, FORGET, GETATTR, SETATTR, READLINK, SYMLINK = 1, 2, 3, 4, 5, 6
MKNOD, MKDIR, UNLINK, RMDIR, RENAME, LINK = 8, 9, 10, 11, 12, 13
READ, WRITE, STATFS, RELEASE, FSYNC = 15, 16, 17, 18, 20
SETXATTR, GETXATTR, LISTXATTR, REMOVEXATTR = 21, 22, 23, 24
INIT, READDIR, FSYNCDIR = 26, 28, 30
BATCH_FORGET, FALLOCATE, READDIRPLUS, RENAME2, TMPFILE = 42, 43, 44, 45, 51

# Flags of INIT
BIG_WRITES, DO_READDIRPLUS, READDIRPLUS_AUTO = 1 << 5, 1 << 13, 1 << 14
PARALLEL_DIROPS, MAX_PAGES, CACHE_SYMLINKS, EXPLICIT_INVAL_DATA = 1 << 18, 1 << 22, 1 << 23, 1 << 25
HANDLE_KILLPRIV_V2 = 1 << 28

# The fields of a SETATTR that are valid
FATTR_MODE, FATTR_UID, FATTR_GID, FATTR_SIZE = 1 << 0, 1 << 1, 1 << 2, 1 << 3
FATTR_ATIME, FATTR_MTIME, FATTR_ATIME_NOW, FATTR_MTIME_NOW = 1 << 4, 1 << 5, 1 << 7, 1 << 8
FATTR_KILL_SUIDGID = 1 << 11
FATTR_FIELDS = FATTR_MODE | FATTR_UID | FATTR_GID | FATTR_SIZE | FATTR_ATIME | FATTR_MTIME

WRITE_CACHE, WRITE_KILL_SUIDGID = 1 << 0, 1 << 2
FOPEN_KEEP_CACHE = 1 << 1
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2
FALLOC_FL_KEEP_SIZE = 1
NOTIFY_INVAL_INODE = 2

IN_HEADER = Struct("=4xIQQII8x")  # opcode, unique, node, uid, gid
OUT_HEADER = Struct("=IiQ")  # length, negative errno, unique

INIT_IN = Struct("=IIII")  # major, minor, readahead, flags
INIT_OUT = Struct("=IIIIHHIIH34x")  # those, background, congestion, write size, time granularity, pages

ATTRIBUTES = Struct("=QQQqqqIIIIIIIII4x")
"""Inode, size, blocks; atime, mtime and ctime in seconds, then their nanoseconds; mode, links, uid, gid, device, and
block size."""

ENTRY_OUT = Struct("=Q8xQQ8x")  # node, seconds to cache the name, and the attributes, which follow
ATTR_OUT = Struct("=Q8x")  # seconds to cache the attributes, which follow
OPEN_OUT = Struct("=8xI4x")  # flags
COUNT = Struct("=I4x")  # of bytes written, of bytes in an xattr, or of entries in BATCH_FORGET
NUMBER = Struct("=Q")  # lookups in FORGET, the inode in LINK, the new parent in RENAME
FORGET_ONE = Struct("=QQ")  # node, lookups
SETATTR_IN = Struct("=I12xQ8xqq8xII4xI4xII4x")  # valid, size, atime, mtime, their nanoseconds, mode, uid, gid
MKNOD_IN = Struct("=II8x")  # mode, device
MKDIR_IN = Struct("=I4x")  # mode
CREATE_IN = Struct("=4xI8x")  # mode
RENAME2_IN = Struct("=QI4x")  # new parent, flags
READ_IN = Struct("=8xQI20x")  # offset, size
WRITE_IN = Struct("=8xQII16x")  # offset, size, flags
SETXATTR_IN = Struct("=II")  # size, flags
FALLOCATE_IN = Struct("=8xQQI4x")  # offset, length, mode
STATFS_OUT = Struct("=QQQQQIII28x")  # blocks, free, available, inodes, free inodes, block, name and fragment size
DIRENT = Struct("=QQII")  # inode, cookie, length of the name, type; the name follows, padded to 8 bytes
INVAL_INODE_OUT = Struct("=Qqq")  # inode, offset (negative for attributes only), length
