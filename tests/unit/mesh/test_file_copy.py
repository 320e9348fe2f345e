"""The rules by which `apps cp` places files, and its handling of archives that are broken or lead elsewhere."""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path

import pytest

from mesh.file_copy import CopyError, pack, top_name, unpack


def archive_of(path: str) -> io.BytesIO:
    pack(path, packed := io.BytesIO())
    return io.BytesIO(packed.getvalue())


def files_in(folder: Path) -> list[str]:
    return sorted(each.relative_to(folder).as_posix() for each in folder.rglob("*") if not each.is_dir())


@pytest.mark.parametrize(
    ("source", "destination", "expected"),
    [
        ("in/a", "", ["a"]),
        ("in/a", "b", ["b"]),
        ("in", "", ["in/a", "in/sub/link", "in/sub/same"]),
        ("in/", "new", ["new/a", "new/sub/link", "new/sub/same"]),
        ("in/.", "", ["a", "sub/link", "sub/same"]),
        ("in/.", "new/", ["new/a", "new/sub/link", "new/sub/same"]),
        ("in/sub/link", "", ["link"]),
    ],
)
def test_paths_mean_what_they_do_in_docker(source: str, destination: str, expected: list[str], tmp_path: Path) -> None:
    (tmp_path / "in/sub").mkdir(parents=True)
    (out := tmp_path / "out").mkdir()
    (tmp_path / "in/a").write_bytes(b"\0\xff")
    (tmp_path / "in/a").chmod(0o4755)
    (tmp_path / "in/sub/link").symlink_to("../a")
    os.link(tmp_path / "in/a", tmp_path / "in/sub/same")
    os.mkfifo(tmp_path / "in/pipe")
    unpack(archive_of(f"{tmp_path}/{source}"), f"{out}/{destination}", only=top_name(source))
    assert files_in(out) == expected
    assert {((out / name).read_bytes(), (out / name).stat().st_mode & 0o7777) for name in expected} == {
        (b"\0\xff", 0o755)
    }


@pytest.mark.parametrize("names", [["../x"], ["d/", "d/../../x"], ["d/", "d/l@", "d/l/x"], ["d@", "d/"], ["other"]])
def test_nothing_is_written_outside_the_requested_entry(names: list[str], tmp_path: Path) -> None:
    (out := tmp_path / "out").mkdir()
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as archive:
        for name in names:
            member = tarfile.TarInfo(name.rstrip("/@"))
            member.type = {"/": tarfile.DIRTYPE, "@": tarfile.SYMTYPE}.get(name[-1], tarfile.REGTYPE)
            member.linkname = str(tmp_path)
            archive.addfile(member)
    with pytest.raises(CopyError):
        unpack(io.BytesIO(packed.getvalue()), str(out), only="d")
    assert [*tmp_path.iterdir()] == [out] and set(out.iterdir()) <= {out / "d"}


def test_a_copy_that_breaks_off_leaves_the_old_file(tmp_path: Path) -> None:
    (tmp_path / "new").write_bytes(bytes(100_000))
    (tmp_path / "old").write_text("old")
    with pytest.raises(tarfile.ReadError):
        unpack(io.BytesIO(archive_of(f"{tmp_path}/new").read(50_000)), f"{tmp_path}/old")
    with pytest.raises(FileNotFoundError):
        unpack(archive_of(f"{tmp_path}/new"), f"{tmp_path}/missing/")
    assert (files_in(tmp_path), (tmp_path / "old").read_text()) == (["new", "old"], "old")


def test_an_entry_that_claims_to_be_empty_and_endless_is_refused(tmp_path: Path) -> None:
    empty, endless = tarfile.TarInfo("a"), tarfile.TarInfo("a")
    empty.pax_headers, endless.size = {"GNU.sparse.realsize": "0"}, 2**50
    headers = empty.tobuf(tarfile.PAX_FORMAT)[: -tarfile.BLOCKSIZE] + endless.tobuf(tarfile.GNU_FORMAT)
    with pytest.raises(CopyError, match="two different sizes for 'a'"):
        unpack(io.BytesIO(headers), str(tmp_path))
    assert not list(tmp_path.iterdir())
