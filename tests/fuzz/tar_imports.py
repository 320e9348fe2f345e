"""The tar files of `volumes import`, `apps cp` and `docker save`."""

from __future__ import annotations

import bz2
import errno
import gzip
import io
import lzma
import random
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

from cli.project.image_archive import Archive, first_tag
from daemon.apps.images.archives import Unpacker
from mesh import file_copy
from mesh.errors import FreecloudError
from scheduler.images.archive import IMAGES_MAX, list_images
from scheduler.volumes.tools.worker import archives
from scheduler.volumes.tools.worker.protocol import WorkerError

BLOCK = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK)
WORDS = (b" path=", b" size=", b" mtime=", b"ustar", b"\x1f\x8b", b"null", b"[]", b"{}", b'"', bytes(BLOCK))
NUMBERS = ((100, 8), (108, 8), (124, 12), (136, 12), (386, 12), (482, 1), (483, 12))
"""The offset and size of a header's mode, uid, size and time, and of the fields of a sparse file."""


def _entry(name: str, kind: bytes = tarfile.REGTYPE, content: bytes = b"", link: str = "", **pax: str) -> bytes:
    entry = tarfile.TarInfo(name)
    entry.type, entry.size, entry.linkname, entry.pax_headers = kind, len(content), link, pax
    return entry.tobuf(tarfile.PAX_FORMAT) + content + bytes(-len(content) % BLOCK)


def _compressed(tar: bytes) -> tuple[bytes, ...]:
    return gzip.compress(tar, mtime=0), bz2.compress(tar, 1), lzma.compress(tar, preset=0)


def reshape(raw: bytes, rng: random.Random) -> bytes:
    """Change the type or a number of one header, and correct its checksum."""
    starts = [at for at in range(0, len(raw) - BLOCK + 1, BLOCK) if raw[at + 257 : at + 262] == b"ustar"]
    if not starts:
        return raw
    start = rng.choice(starts)
    header = bytearray(raw[start : start + BLOCK])
    if rng.random() < 0.5:
        header[156] = rng.choice(b"0123567DKLSVgx")
    at, size = rng.choice(NUMBERS)
    number = rng.choice((0, 1, -1, -BLOCK, -2 * BLOCK, 2**31, 2**50, 2**80))
    header[at : at + size] = (b"\xff" if number < 0 else b"\x80") + (number % 256 ** (size - 1)).to_bytes(size - 1)
    header[148:156] = b" " * 8
    header[148:155] = b"%06o\0" % sum(header)
    return raw[:start] + header + raw[start + BLOCK :][: rng.choice((0, None, None, None))]


FILE, UP = _entry("d/a", content=b"abc", mtime="1.5"), _entry("up", tarfile.SYMTYPE, link="..")
VOLUMES = (
    _entry(".", tarfile.DIRTYPE) + _entry("d", tarfile.DIRTYPE) + FILE + _entry("b", tarfile.LNKTYPE, link="d/a") + END,
    _entry("label", b"V") + _entry("pipe", tarfile.FIFOTYPE) + UP + _entry("zeros", content=bytes(9)) + END,
    FILE + _entry("d", tarfile.DIRTYPE) + _entry("d/a", tarfile.LNKTYPE, link="d/a") + _entry("d/e/f") + _entry("d"),
    *(UP + _entry("up/a"), _entry("../a"), _entry("a" * 300), _entry("a", tarfile.CHRTYPE), _entry("a", size="99999")),
    *(_entry("a", tarfile.LNKTYPE, link="b"), _entry("a", size="-1"), FILE, FILE[:-BLOCK], FILE + END + b"x", b"PK"),
    *_compressed(FILE + END),
    _entry("label", b"V", size=str(2**60)),
)
VOLUME_PARSERS = {"scheduler/volumes/tools/worker/archives.py": "pack _folder_ownership"}


def volume(raw: bytes) -> None:
    """Check that an archive is unpacked or refused, and that nothing appears beside the volume."""
    with tempfile.TemporaryDirectory() as folder, patch.object(archives, "sync_file_system", lambda folder: None):
        (into := Path(folder, "volume")).mkdir()
        with suppress(WorkerError):
            archives.unpack(io.BytesIO(raw), str(into), 8192)
        assert list(Path(folder).iterdir()) == [into]


FOLDER = _entry("d", tarfile.DIRTYPE)
COPIES = (
    *VOLUMES,
    FOLDER + FOLDER + FILE + FILE + _entry("d/up", tarfile.SYMTYPE, link="../..") + _entry("d/up", tarfile.DIRTYPE),
    *(FOLDER + _entry("d"), _entry("a") + END, _entry("a", mtime="1")[: 2 * BLOCK] * 2),
    *(_entry("a") + _entry("b"), _entry("a/b")),
)
COPY_PARSERS = {"mesh/file_copy.py": "pack serve cause_of _is_in_image _own _replacing"}


def _copy_to_a_small_disk(source, file, piece_bytes: int) -> None:
    """Stand in for a disk that is soon full, because a sparse entry can have any size."""
    file.write(source.read(piece_bytes))
    if source.read(1):
        raise OSError(errno.ENOSPC, "the disk is full")


def copy(raw: bytes) -> None:
    """Unpack into a folder and to a new path, and check that nothing appears beside them."""
    with (
        tempfile.TemporaryDirectory() as folder,
        patch("os.fsync", lambda file: None),
        patch("shutil.copyfileobj", _copy_to_a_small_disk),
    ):
        (into := Path(folder, "a/b/folder")).mkdir(parents=True)
        for destination in (into, new := into.with_name("new")):
            with suppress(*file_copy.FAILURES):
                file_copy.unpack(io.BytesIO(raw), str(destination), adopts_owner=destination == into)
        assert {*into.parent.iterdir()} - {new} == {into}
        assert all([*each.parent.iterdir()] == [each] for each in into.parents[:2])


NAMED = b'{"mediaType":"a.index.v1","annotations":{"org.opencontainers.image.ref.name":"a:1"}}'
DOCKER = _entry("layer", mtime="1.5") + _entry("./manifest.json", content=b'[{"RepoTags":["a:1"]},{}]') + END
IMAGES = (
    DOCKER,
    _entry("a") + _entry("b", size=str(-3 * BLOCK)),
    *_compressed(DOCKER),
    *(_entry("index.json", content=b'{"manifests":[%s]}' % each) for each in (NAMED, NAMED + b",{}", b"")),
    *(_entry("manifest.json", content=b"[%s{}]" % (b"{}," * IMAGES_MAX)), _entry("index.json", size="99999999"), END),
)
IMAGE_PARSERS = {"scheduler/images/archive.py": "", "cli/project/image_archive.py": "open_archive upload_archive"}


def image(raw: bytes) -> None:
    """Read an archive as the command does, and then as the node does."""
    with tempfile.TemporaryFile() as file, suppress(FreecloudError):
        file.write(raw)
        first_tag(Archive("a.tar", file))
    with tempfile.TemporaryFile() as file, suppress(FreecloudError):
        unpacker = Unpacker(file, 1 << 20)
        unpacker.write(raw)
        unpacker.finish()
        file.seek(0)
        assert all("".join((each.selector, *each.tags)).isprintable() for each in list_images(file))
