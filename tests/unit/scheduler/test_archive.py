"""Archives that lie: nothing leaves the folder, nothing is left behind, nothing is unbounded (attack 36)."""

from __future__ import annotations

import gzip
import io
import random
import stat
import struct
import subprocess
import tarfile
import tempfile
import tracemalloc
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mesh.errors import FailedError, FreecloudError
from scheduler.bundles.archive import Limits, extract
from scheduler.bundles.archive_entries import PIECE_BYTES
from tests.tiers import sized


def tar(*members: tuple[tarfile.TarInfo, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", format=tarfile.PAX_FORMAT) as archive:
        for info, content in members:
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return packed.getvalue()


def entry(name: str, kind: bytes = tarfile.REGTYPE, link: str = "", mode: int = 0o644) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.linkname, info.mode = kind, link, mode
    return info


def zipped(*members: tuple[str, bytes, int], method: int = zipfile.ZIP_DEFLATED) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", method) as archive:
        for name, content, mode in members:
            info = zipfile.ZipInfo(name)
            info.external_attr = mode << 16
            info.compress_type = method
            archive.writestr(info, content)
    return packed.getvalue()


def unpack(content: bytes, folder: Path, limits: Limits | None = None) -> int:
    packed = folder.with_suffix(".packed")
    packed.write_bytes(content)
    with packed.open("rb") as archive:
        return extract(archive, folder, limits or Limits())


def tree(folder: Path) -> dict[str, bytes]:
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


LONG = "a/" * 3 + "b" * 120 + "/" + "c" * 120


@pytest.mark.parametrize("form", ["tar", "zip"])
def test_files_and_folders_are_unpacked_with_their_execute_bit_alone(form: str, tmp_path: Path) -> None:
    if form == "tar":
        content = tar(
            (entry("d", tarfile.DIRTYPE, mode=0o777), b""),
            (entry("d/run.sh", mode=0o4777), b"#!"),
            (entry("./app.py", mode=0o600), b"x"),
            (entry(LONG), b"long"),
        )
    else:
        content = zipped(("d/", b"", 0o40777), ("d/run.sh", b"#!", 0o104777), ("app.py", b"x", 0), (LONG, b"long", 0))
    assert unpack(content, tmp_path / "app") == 3
    assert tree(tmp_path / "app") == {"d/run.sh": b"#!", "app.py": b"x", LONG: b"long"}
    assert stat.S_IMODE((tmp_path / "app/d/run.sh").stat().st_mode) == 0o755
    assert stat.S_IMODE((tmp_path / "app/app.py").stat().st_mode) == 0o644


def header_bomb() -> bytes:
    """A long name of 64 MiB: tarfile would read it whole."""
    info = entry("././@LongLink", tarfile.GNUTYPE_LONGNAME)
    info.size = 64 * 1024 * 1024
    return gzip.compress(info.tobuf(tarfile.GNU_FORMAT) + bytes(info.size) + bytes(1024))


def zip_with_large_directory() -> bytes:
    content = bytearray(zipped(("a", b"", 0)))
    end = content.rfind(b"PK\x05\x06")
    content[end + 12 : end + 16] = (200 * 1024 * 1024).to_bytes(4, "little")
    return bytes(content)


def header(name: str, kind: bytes = tarfile.REGTYPE, content: bytes = b"") -> bytes:
    """With what follows it; `tar` would not write all of these."""
    info = entry(name, kind)
    info.size = len(content)
    return info.tobuf(tarfile.GNU_FORMAT) + content + bytes(-len(content) % 512)


def with_records(**records: str) -> bytes:
    info = entry("a")
    info.pax_headers = records
    return tar((info, b"x"))


def endless_sparse_map() -> bytes:
    first = bytearray(header("s", tarfile.GNUTYPE_SPARSE))
    first[482], first[148:156] = 1, b" " * 8  # more of the map follows; the checksum counts itself as spaces
    first[148:155] = b"%06o\0" % sum(first)
    return gzip.compress(first + (b"00000007777\0" * 42 + b"\1" + bytes(7)) * 10_000 + bytes(2048))


def zip_of_folders(count: int, *, is_hidden: bool = False) -> bytes:
    """Its directory alone; hidden, it is zip64's, whose locator stands before the longest comment."""
    folders = (struct.pack("<4s4B4HL2L5H2L", b"PK\1\2", 20, 3, 20, *[0] * 8, 2, *[0] * 6) + b"d/") * count
    if not is_hidden:
        return folders + struct.pack("<4s4H2LH", b"PK\5\6", 0, 0, 1, 1, len(folders), 0, 0)
    end = struct.pack("<4sQ2H2L4Q", b"PK\6\6", 44, 45, 45, 0, 0, count, count, len(folders), 0)
    end += struct.pack("<4sLQL", b"PK\6\7", 0, len(folders), 1)
    return folders + end + struct.pack("<4s4H2LH", b"PK\5\6", 0, 0, 1, 1, 48, 0, 0xFFFF) + b" " * 0xFFFF


GLOBAL = tarfile.TarInfo.create_pax_global_header({f"{key:x}": "1" for key in range(6000)})
BOMBS: dict[str, Callable[[], bytes]] = {
    "zeros": lambda: tar((entry("zeros"), bytes(32 << 20))),
    "global headers for each": lambda: gzip.compress(GLOBAL + header("d", tarfile.DIRTYPE) * 300 + header("../x")),
    "long paths": lambda: gzip.compress(header("./" * 30_000 + "d", tarfile.DIRTYPE) * 500),
    "headers without an entry": lambda: gzip.compress(GLOBAL * 700),
    "sparse map": endless_sparse_map,
    "zip: zeros": lambda: zipped(("zeros", bytes(32 << 20), 0o644)),
    "zip: folders": lambda: zip_of_folders(30_000),
    "zip: folders behind a comment": lambda: zip_of_folders(30_000, is_hidden=True),
}

HOSTILE: dict[str, Callable[[], bytes]] = {
    "absolute": lambda: tar((entry("/etc/x"), b"x")),
    "parent": lambda: tar((entry("../x"), b"x")),
    "parent within": lambda: tar((entry("a/../../x"), b"x")),
    "symlink": lambda: tar((entry("a", tarfile.SYMTYPE, "/etc"), b"")),
    "through a symlink": lambda: tar((entry("a", tarfile.SYMTYPE, ".."), b""), (entry("a/x"), b"x")),
    "hard link": lambda: tar((entry("a", tarfile.LNKTYPE, "/etc/passwd"), b"")),
    "fifo": lambda: tar((entry("a", tarfile.FIFOTYPE), b"")),
    "character device": lambda: tar((entry("a", tarfile.CHRTYPE), b"")),
    "block device": lambda: tar((entry("a", tarfile.BLKTYPE), b"")),
    "unknown type": lambda: tar((entry("a", b"Q"), b"")),
    "sparse": lambda: gzip.compress(entry("a", tarfile.GNUTYPE_SPARSE).tobuf(tarfile.GNU_FORMAT) + bytes(1024)),
    "sparse by a record": lambda: with_records(**{"GNU.sparse.major": "1"}),
    "negative size": lambda: with_records(size="-512"),
    "size that is none": lambda: with_records(size="many"),
    "parent by a record": lambda: with_records(path="../x"),
    "too many records": lambda: with_records(**{f"k{key}": "" for key in range(101)}),
    "digits for records": lambda: gzip.compress(header("x", tarfile.XHDTYPE, b"1" * 60_000) + header("a")),
    "damaged second header": lambda: gzip.compress(header("a") + b"x" * 512 + header("b")),
    "two gzips": lambda: gzip.compress(header("a")) + gzip.compress(header("b") + bytes(1024)),
    "a gzip of nothing": lambda: gzip.compress(b""),
    "records without an end": lambda: gzip.compress(header("x", tarfile.XHDTYPE, b"5 a=\n" * 100) * 3002 + bytes(1024)),
    "wrong checksum": lambda: tar((entry("a"), b"x"))[:-8] + bytes(8),
    "twice": lambda: tar((entry("a"), b"1"), (entry("a"), b"2")),
    "twice by another spelling": lambda: tar((entry("a/b"), b"1"), (entry("a/./b"), b"2")),
    "file, then folder": lambda: tar((entry("a"), b"1"), (entry("a/b"), b"2")),
    "folder, then file": lambda: tar((entry("a", tarfile.DIRTYPE), b""), (entry("a"), b"2")),
    "backslashes": lambda: tar((entry("a\\..\\b"), b"x")),
    "no name": lambda: tar((entry("."), b"x")),
    "too deep": lambda: tar((entry("a/" * 40 + "b"), b"x")),
    "name too long": lambda: tar((entry("a" * 256), b"x")),
    "header bomb": header_bomb,
    "ratio bomb": lambda: tar((entry("zeros"), bytes(64 * 1024 * 1024))),
    "cut off": lambda: tar((entry("a"), bytes(range(256)) * 4096))[:-200],
    "damaged": lambda: tar((entry("a"), b"x"))[:20] + b"\xff" * 20,
    "plain tar": lambda: gzip.decompress(tar((entry("a"), b"x"))),
    "empty": lambda: b"",
    "zip: parent": lambda: zipped(("../x", b"x", 0)),
    "gzip: a field that is not there": lambda: _with_byte(tar((entry("a"), b"x")), 3, 4),
    "zip: absolute": lambda: zipped(("/x", b"x", 0)),
    "zip: symlink": lambda: zipped(("a", b"/etc", stat.S_IFLNK | 0o777)),
    "zip: device": lambda: zipped(("a", b"", stat.S_IFCHR | 0o777)),
    "zip: bomb": lambda: zipped(("zeros", bytes(64 * 1024 * 1024), 0)),
    "zip: lzma": lambda: zipped(("a", b"x", 0), method=zipfile.ZIP_LZMA),
    "zip: directory bomb": zip_with_large_directory,
    "zip: file, then folder": lambda: zipped(("a", b"1", 0), ("a/b", b"2", 0)),
    "zip: cut off": lambda: zipped(("a", b"x" * 1000, 0))[:-30],
}


def _with_byte(content: bytes, place: int, value: int) -> bytes:
    return content[:place] + bytes([value]) + content[place + 1 :]


@pytest.mark.parametrize("case", HOSTILE)
def test_a_hostile_archive_is_refused_and_leaves_nothing(case: str, tmp_path: Path) -> None:
    inside = tmp_path / "inside"
    inside.mkdir()
    with pytest.raises(FreecloudError):
        unpack(HOSTILE[case](), inside / "app")
    assert [path.name for path in inside.iterdir()] == ["app.packed"]
    assert [path.name for path in tmp_path.iterdir()] == ["inside"]


def test_the_number_of_entries_and_bytes_is_bounded(tmp_path: Path) -> None:
    content = tar(*((entry(str(number)), b"x" * 100) for number in range(5)))
    assert unpack(content, tmp_path / "a", Limits(entries_max=5, bytes_max=500)) == 5
    for limits in (Limits(entries_max=4), Limits(bytes_max=499)):
        with pytest.raises(FreecloudError, match=r"more than|unpacks to"):
            unpack(content, tmp_path / "b", limits)


@pytest.mark.parametrize("form", ["gnu", "oldgnu", "ustar", "pax"])
def test_what_the_real_tar_packs_is_unpacked(form: str, tmp_path: Path) -> None:
    files = {"b" * 90 + "/" + "c" * 90: b"long", "grüße": b"", "large": random.Random(1).randbytes(3 * PIECE_BYTES + 1)}
    for name, content in files.items():
        (tmp_path / "in" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "in" / name).write_bytes(content)
    packed = subprocess.check_output(["tar", "-cz", f"--format={form}", "-C", tmp_path / "in", "."])
    assert unpack(packed, tmp_path / "out") == len(files) and tree(tmp_path / "out") == files


@pytest.mark.nightly_except("^(?!headers without)")
@pytest.mark.parametrize("case", BOMBS)
def test_a_bomb_is_never_in_memory_but_for_a_few_pieces(case: str, tmp_path: Path) -> None:
    bomb = BOMBS[case]()
    tracemalloc.start()
    try:
        with pytest.raises(FreecloudError):
            unpack(bomb, tmp_path / "out")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 8 * PIECE_BYTES


def test_a_folder_that_was_there_is_neither_used_nor_removed(tmp_path: Path) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app/mine").write_text("x")
    with pytest.raises(FailedError):
        unpack(tar((entry("a"), b"x")), tmp_path / "app")
    assert (tmp_path / "app/mine").read_text() == "x"


GOOD = (tar((entry("d/a"), b"hello"), (entry("b"), b"x" * 300)), zipped(("d/a", b"hello", 0), ("b", b"x" * 300, 0)))


@given(st.sampled_from(GOOD), st.data())
@settings(max_examples=sized(50, full=150), deadline=None)
def test_any_damage_ends_in_an_error_of_ours_or_in_files_within_the_folder(good: bytes, data: st.DataObject) -> None:
    content = bytearray(good if data.draw(st.booleans()) or good[:2] == b"PK" else gzip.decompress(good))
    for _ in range(data.draw(st.integers(1, 4))):
        content[data.draw(st.integers(0, len(content) - 1))] = data.draw(st.integers(0, 255))
    start = bytes(content[:2])
    wrapped = bytes(content) if start in (b"PK", b"\x1f\x8b") else gzip.compress(bytes(content))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        try:
            unpack(wrapped, folder / "app")
        except FreecloudError:
            assert not (folder / "app").exists()
        assert {path.name for path in folder.iterdir()} <= {"app", "app.packed"}
