"""The backup archive's format, and the refusal of archives that are not intact."""

import io
import json
import random
import stat

import pytest

from cli.main import main
from daemon.backup.archiving import encryption, locations, sections
from daemon.backup.archiving.archive import Reader, Writer
from daemon.backup.archiving.encryption import FRAME_BYTES, HEADER_BYTES, MAGIC, ArchiveKey
from daemon.version import FEATURE_LEVEL
from mesh.errors import FreecloudError

PASSPHRASE = "caf\u00e9 horse battery staple"
MANIFEST = {"id": "1", "mesh": "m", "created_at": "2026-01-01T00:00:00Z", "version": "0", "feature_level": 21}
NOISE = random.Random(0).randbytes(2 * FRAME_BYTES + 5)


@pytest.fixture(autouse=True)
def cheap_keys(monkeypatch):
    monkeypatch.setattr(encryption, "MEMORY_KIB", 8)
    monkeypatch.setattr(sections, "SECTIONS", ("files",))


def archive(*bodies, manifest=MANIFEST, section="files"):
    out = io.BytesIO()
    writer = Writer(out.write, ArchiveKey.new(PASSPHRASE), manifest)
    for number, body in enumerate(bodies):
        writer.add(section, "object", {"number": number}, [body[:3], b"", body[3:]])
    writer.finish({"counts": {"objects": len(bodies)}, "warnings": []})
    assert writer.size_bytes == out.tell()
    return out.getvalue()


def bodies_of(data, passphrase=PASSPHRASE):
    return [entry.body.read() for entry in Reader(io.BytesIO(data), lambda: passphrase).entries()]


def refusal(data, passphrase=PASSPHRASE):
    with pytest.raises(FreecloudError) as caught:
        bodies_of(data, passphrase)
    return caught.value.stable_code


def frames_of(data):
    frames, position = [], HEADER_BYTES
    while position < len(data):
        end = position + 4 + int.from_bytes(data[position : position + 4], "big")
        frames.append(data[position:end])
        position = end
    return frames


def test_entries_come_back_compressed_and_encrypted():
    bodies = [b"", NOISE, b"a plain secret " * 300_000, b"x"]
    data = archive(*bodies)
    assert bodies_of(data) == bodies
    assert len(data) < len(NOISE) + 20_000
    assert b"plain secret" not in data
    assert NOISE[100:132] not in data


def test_an_unread_rest_of_a_body_is_skipped():
    reader = Reader(io.BytesIO(archive(NOISE, b"second")), lambda: PASSPHRASE)
    assert [entry.body.read(2) for entry in reader.entries()] == [NOISE[:2], b"se"]
    assert reader.summary["counts"] == {"objects": 2}


def test_every_truncation_and_every_changed_byte_is_refused():
    data = archive(b"some content", b"more")
    assert {refusal(data[:length]) for length in range(1, len(data))} == {"backup.truncated"}
    codes = {refusal(data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]) for at in range(len(data))}
    assert codes <= {"backup.not-an-archive", "upgrade-needed", "backup.damaged", "backup.truncated"}
    assert refusal(data + b"\n") == "backup.damaged"


def test_frames_cannot_be_dropped_reordered_or_taken_from_another_archive():
    data = archive(NOISE)
    header, (first, second, last) = data[:HEADER_BYTES], frames_of(data)
    assert refusal(header + first + second) == "backup.truncated"
    assert refusal(header + first + last) == "backup.damaged"
    assert refusal(header + second + first + last) == "backup.damaged"
    assert refusal(header + first + frames_of(archive(NOISE))[1] + last) == "backup.damaged"


def test_the_cause_of_a_refusal_is_named():
    data = archive(b"content")
    assert refusal(data, "another long passphrase") == "backup.wrong-passphrase"
    assert refusal(b"") == refusal(b"-- PostgreSQL database dump\n") == "backup.not-an-archive"
    assert refusal(MAGIC + b"\2" + data[len(MAGIC) + 1 :]) == "upgrade-needed"


@pytest.mark.parametrize(
    "saved",
    [
        PASSPHRASE.encode() + b"\n",
        b"\xef\xbb\xbf" + PASSPHRASE.encode() + b" \r\n",
        (PASSPHRASE + "\r\n").encode("utf-16"),
        PASSPHRASE.replace("\u00e9", "e\u0301").encode(),
    ],
)
def test_verify_reads_a_passphrase_file_as_editors_save_it(tmp_path, capsys, saved):
    (tmp_path / "a").write_bytes(archive(b"content"))
    (tmp_path / "p").write_bytes(saved)
    assert main(["backup", "verify", str(tmp_path / "a"), "--passphrase-file", str(tmp_path / "p"), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["counts"] == {"objects": 1}


@pytest.mark.parametrize(
    "newer", [{"section": "queues"}, {"manifest": MANIFEST | {"feature_level": FEATURE_LEVEL + 1}}]
)
def test_verify_refuses_an_archive_of_a_newer_version(tmp_path, capsys, monkeypatch, newer):
    (tmp_path / "a").write_bytes(archive(b"content", **newer))
    monkeypatch.setenv("FREECLOUD_BACKUP_PASSPHRASE", PASSPHRASE)
    assert main(["backup", "verify", str(tmp_path / "a")]) == 4
    assert "upgrade freecloud" in capsys.readouterr().err


def test_a_file_is_private_and_gets_its_name_only_when_complete(tmp_path):
    location = locations.File(tmp_path / "a")

    def fail_midway():
        with location.create() as write:
            write(b"half")
            assert not location.path.exists()
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        fail_midway()
    assert not list(tmp_path.iterdir())
    with location.create() as write:
        write(b"whole")
    assert stat.S_IMODE(location.path.stat().st_mode) == 0o600
    with pytest.raises(FreecloudError, match="already exists"), location.create():
        pass
    assert location.path.read_bytes() == b"whole"
