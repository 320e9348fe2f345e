"""What is fuzzed without an end: each parser that reads what others wrote, with examples, words and its files.

A target takes any bytes and raises nothing. What is sealed on its way (datagrams, log records) is sealed here, so that
changes reach what lies behind the seal as well: a node that holds the key may be the one that lies (attack 11).
"""

from __future__ import annotations

import random
import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

from consensus.log.log_records import STORED, GroupLog, StoredEntries, StoredHardState
from consensus.log.segments import (
    _CRC,
    _SEGMENT,
    HEADER_BYTES,
    Record,
    RecordKind,
    SegmentCipher,
    SegmentHeader,
    decode_header,
    encode_header,
)
from gossip.encryption import DatagramCipher, GossipKey, KeyRing
from gossip.messages import (
    GOSSIP,
    Ack,
    Claim,
    ClaimBody,
    Dead,
    Evidence,
    NodeStatus,
    Ping,
    RecordAdvert,
    StreamOutcome,
    Suspect,
    WirePacket,
    decode_packet,
)
from mesh.errors import DamagedError, FreecloudError, ProtocolError, UpgradeNeeded
from mesh.link.bulk_conn import call_header
from mesh.link.methods import NO_TIMEOUT
from mesh.names import node_id_of
from scheduler.manifest.manifest_reader import parse
from storage.chunks import packed_records
from storage.chunks.chunk_index import NewChunk
from storage.chunks.packed_segments import PackedSegments
from tests.fuzz import (
    app_output,
    archives,
    audit_entries,
    backup_archives,
    backup_pointers,
    caddy_log,
    catalog_entries,
    cdn_settings,
    compose,
    csv_files,
    destination_input,
    destinations,
    detection,
    discovery,
    dishonest_member,
    dns_answers,
    dns_queries,
    env_files,
    flags,
    hosted,
    instance_urls,
    links,
    manifest_keys,
    messages,
    plpgsql,
    postgres_files,
    provider_logins,
    remote_backends,
    routed_paths,
    s3_cors,
    s3_forms,
    s3_requests,
    s3_xml,
    services,
    shard_parameters,
    state_files,
    tar_imports,
    traces,
    transfers,
    vault,
    visitors,
    web,
    webrtc,
    websocket_client,
    wire,
)
from tests.fuzz.mutations import SWOLLEN_BYTES, changed
from tests.unit.consensus.memory_disk import MemoryDisk

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True, slots=True)
class Target:
    """One parser.

    Args:
        parse: Raises nothing of its own accord, whatever the bytes.
        examples: What the parser accepts; changes begin from these.
        words: What means something to it.
        parsers: The files whose branches are counted: all of them, but in the functions and classes that are named
            beside each, which write, do I/O, or are counted for another target.
        share: Of the inputs, beside the other targets: one that is slow gets less.
        reshape: A change that knows the format; half of the inputs come of it.
        swollen_bytes: Of its largest inputs. Less than one read where the time is not the parser's: this target seals
            each record, answers each frame at length, or carries out each statement.
    """

    name: str
    parse: Callable[[bytes], object]
    examples: tuple[bytes, ...]
    words: tuple[bytes, ...]
    parsers: Mapping[str, str]
    share: float = 1.0
    reshape: Callable[[bytes, random.Random], bytes] | None = None
    swollen_bytes: int = SWOLLEN_BYTES

    def another(self, known: Sequence[bytes], rng: random.Random) -> bytes:
        """One of these inputs, changed."""
        raw = rng.choice(known)
        if self.reshape is not None and rng.random() < 0.5 and (other := self.reshape(raw, rng)) != raw:
            return other
        return changed(raw, known, self.words, rng)


def target_of(name: str, module: ModuleType, share: float, **more) -> Target:
    """Make the target of a module that has `parse`, `EXAMPLES`, `WORDS` and `PARSERS`."""
    return Target(name, module.parse, module.EXAMPLES, module.WORDS, module.PARSERS, share, **more)


# --- gossip -----------------------------------------------------------------------------------------------------------

OURS, THEIRS, STRANGER = (node_id_of(name * 32) for name in (b"a", b"b", b"c"))
KEYS = {generation: GossipKey(generation, bytes((generation,)) * 32) for generation in (1, 2, 3)}
BETWEEN = b"~~"
AS_IT_IS = 0xFF


def gossip(raw: bytes) -> None:
    """Datagrams one after the other to one node. The first byte of each says who has sealed it, and how."""
    ring = KeyRing((KEYS[2], KEYS[1]))
    ours = DatagramCipher(ring, me=OURS, boot_counter=1, boot_nonce=b"n" * 8, is_member=lambda other: other == THEIRS)
    for datagram in raw.split(BETWEEN)[:8]:
        for arrived in sealed(datagram[0], datagram[1:]) if datagram else (b"",):
            try:
                decode_packet(ours.decrypt(0.0, arrived)[1])
            except ProtocolError, UpgradeNeeded:
                continue


def sealed(how: int, payload: bytes) -> tuple[bytes, ...]:
    """By bits: the key's generation (two), a stranger, a later start, another nonce, sent twice, damaged."""
    if how == AS_IT_IS:
        return (payload,)
    sender = DatagramCipher(
        KeyRing((KEYS[how % 4 or 2],)),
        me=STRANGER if how & 4 else THEIRS,
        boot_counter=2 if how & 8 else 1,
        boot_nonce=(b"o" if how & 16 else b"m") * 8,
        is_member=lambda other: True,
    )
    whole = sender.encrypt(0.0, payload)
    if how & 64:
        whole = whole[:-1] + bytes((whole[-1] ^ 1,))
    return (whole, whole) if how & 32 else (whole,)


CLAIM = Claim(ClaimBody(THEIRS, 1 << 24, NodeStatus.AWAY, 5000, "198.51.100.7:6700"), bytes(64))
UPDATES = (
    CLAIM,
    Suspect(CLAIM, OURS, Evidence(500, 3, 1, StreamOutcome.FAILED, link_closed=True)),
    Dead(CLAIM, OURS),
    RecordAdvert(THEIRS, 1, 7),
)
PACKETS = tuple(
    GOSSIP.encode(WirePacket(1 << 24, 1, 7, body, tuple(GOSSIP.encode(update) for update in UPDATES)))
    for body in (Ping(5, OURS, 1 << 24), Ack(5))
)
MEETINGS = tuple(
    BETWEEN.join(bytes((how,)) + PACKETS[0] for how in hows)
    for hows in ((0,), (AS_IT_IS,), (2 + 32,), (4,), (3,), (64,), (2, 1), (2 + 8, 2), (2, 2 + 16), (2, 2 + 8, 2))
)


def with_other_updates(raw: bytes, rng: random.Random) -> bytes:
    """One more datagram, in which an update is changed: it is a message within a message."""
    update = messages.with_other_values(GOSSIP.encode(rng.choice((*UPDATES, Ack(5)))), rng)
    return rng.randbytes(1) + GOSSIP.encode(WirePacket(1 << 24, 1, 7, Ack(5), (update,))) + BETWEEN + raw


# --- the log ----------------------------------------------------------------------------------------------------------

HEADER = SegmentHeader(7, b"s" * 16, b"t" * 16, 5)
KINDS = tuple(RecordKind)
PLACES = 4


def segment_header(raw: bytes) -> None:
    """Behind an H. It gets its right checksum, unless it brings one."""
    checksum = _CRC.pack(zlib.crc32(raw))
    with suppress(DamagedError, UpgradeNeeded):
        decode_header((raw + checksum).ljust(HEADER_BYTES, b"\0"), HEADER.number)


def log_records(raw: bytes) -> None:
    """Records of four bytes and a body each, sealed into a segment; a first byte above 127 then changes the segment."""
    if raw[:1] == b"H":
        segment_header(raw[1:])
        return
    cipher = SegmentCipher(b"m" * 32, HEADER, b"opening!")
    pieces = raw[1:].split(b"|")
    records = [
        Record(KINDS[piece[0] % len(KINDS)], 0, piece[1], piece[2], piece[3:]) for piece in pieces if len(piece) > 2
    ]
    sealed, _ = cipher.encrypt_unit(records, HEADER_BYTES, HEADER.crc) if records else (b"", 0)
    segment = bytearray(encode_header(HEADER) + sealed + bytes(256))
    if raw[:1] > b"\x7f" and len(raw) > PLACES:
        place = HEADER_BYTES + int.from_bytes(raw[1:PLACES], "big") % (len(segment) - HEADER_BYTES)
        segment[place] ^= raw[PLACES] or 1
    log = GroupLog(0)
    try:
        for record in cipher.scan(bytes(segment)).records:
            log.replay(record, 7)
        log.finish()
    except FreecloudError:
        return


HARD_STATE = STORED.encode(StoredHardState(3, OURS))
RECORDS = (
    b"H" + encode_header(HEADER)[: _SEGMENT.size],
    b"\0" + bytes((KINDS.index(RecordKind.ENTRIES), 1, 1)) + STORED.encode(StoredEntries((b"one", b"two"))),
    b"\0" + b"|".join(bytes((number, 1, 1)) + b"body" for number in range(len(KINDS))),
    b"\0" + bytes((KINDS.index(RecordKind.HARD_STATE), 0, 0)) + HARD_STATE,
    b"\0" + b"|".join(bytes((KINDS.index(RecordKind.CARRIED), index, 1)) + b"\1entry" for index in (3, 2, 3)),
    b"\0" + bytes((KINDS.index(RecordKind.CARRIED), 1, 1)) + b"of no kind",
    b"\0" + b"|".join(bytes((KINDS.index(RecordKind.ENTRY), index, 1)) + b"entry" for index in range(1, 5)),
    b"\x80\0\0\1\1" + b"|".join(bytes((KINDS.index(RecordKind.ENTRY), index, 1)) + b"entry" for index in range(1, 5)),
)

# --- chunks -----------------------------------------------------------------------------------------------------------


def packed(raw: bytes) -> None:
    """A segment of packed chunks. Each header gets its right checksum, unless its spare bytes are used."""
    segment = bytearray(raw[:PACKED_BYTES_MAX])
    for offset in range(0, len(segment) - packed_records.HEADER_BYTES + 1, packed_records.ALIGNMENT):
        if not segment[offset + 6]:
            crc_at = offset + packed_records.HEADER_BYTES - 4
            crc = packed_records._crc(bytes(segment[offset:crc_at]), 0, offset)
            segment[crc_at : crc_at + 4] = crc.to_bytes(4, "little")
    disk = MemoryDisk()
    file = disk.create("00000000.chunks")
    disk.pwrite(file, 0, bytes(segment))
    end = 0
    try:
        for record in PackedSegments(disk).records(0):
            assert end <= record.offset < record.end
            end = record.end
    except UpgradeNeeded:
        return


def a_segment(*sizes: int) -> bytes:
    disk = MemoryDisk()
    segments = PackedSegments(disk, step_bytes=256)
    segments.append([NewChunk(bytes((size,)) * 32, bytes(size)) for size in sizes])
    segments.mark(0, [packed_records.Record(0, 0, bytes(32), sizes[0], 1, packed_records.State.DEAD)])
    return bytes(disk.names["00000000.chunks"].content)


PACKED_BYTES_MAX = 4096
SEGMENTS = (a_segment(1), a_segment(0, 100, 30), a_segment(64, 64) + bytes(64) + a_segment(9))

# --- what users write -------------------------------------------------------------------------------------------------


def manifests(raw: bytes) -> None:
    try:
        parse(raw.decode("utf-8", "replace"))
    except FreecloudError:
        return


REFUSED_YAML = (
    *(b"a: 1\n---\nb: 2", b"%YAML 1.1\n---\na: 1", b"a: &b 1", b"a: *b", b"a: !b 1", b"a: [" + b"a," * 2100 + b"]"),
    *(b"a: \a", b"[" * 9, b"a:\n\tb: 1", b"```\na: 1", b"a: 'b", b"a:\xc2\xa0b\nc: d", b"a:\xc2\xa0b\n\n\nc: d"),
)
URL_VARIABLES = (
    b"name: a\ncommand: a\nurl_variable: URL\n",
    b"name: a\ncommand: a\nurl_variable: true\n",
    b"name: a\ncommand: a\nurl_variable: URL\nuntrusted: true\n",
    b"name: a\nruntime: static\nurl_variable: URL\n",
)
MANIFEST = b"""name: web
source: ./src
command: python app.py
env: {MODE: prod}
secrets: [KEY]
replicas: 3
resources: {cpu: 0.5, memory: 256Mi, disk: 1Gi}
health: {path: /health, interval: 2s, timeout: 1s, healthy_after: 1, unhealthy_after: 3}
constraints: {disk: ssd}
spread: zone
rollout: {max_unavailable: 0, max_surge: 1, deadline: 60s, rollback: true}
restart: {backoff: 1s..60s, give_up_after: none}
exclusive: false
"""
JOB = b"{name: a, schedule: 0 6 * * *, command: x}"
APP_KINDS = tuple(
    b"name: web\n" + lines + b"\n"
    for lines in (
        *(b"runtime: static\nroot: dist\nspa: true", b"runtime: static\nkind: worker", b"runtime: static\ncommand: x"),
        *(
            b"command: x\n" + line
            for line in (
                *(b"kind: worker", b"kind: web", b"spa: true", b"build: ' '", b"release_command: [a, b]"),
                *(b"database: shop", b"database: A B", b"domains: [a.example, A.example]", b"domains: a.example"),
                *(
                    b"domains: [a]",
                    b"cron: x",
                    b"cron: [{name: a}]",
                    b"cron: [%b]" % JOB,
                    b"cron: [%b, %b]" % (JOB, JOB),
                ),
                *(b"cron: [%b]" % JOB.replace(b"6", b"66"), b"cron: [%b]" % JOB.replace(b"a,", b"A,")),
            )
        ),
    )
)
AUTOSCALE = tuple(
    b"name: web\ncommand: x\nautoscale: " + lines + b"\n"
    for lines in (
        b"{min: 0, max: 5, requests: 2.5, cpu: 70%, memory: 80 %, cooldown: 1m}",
        *(b"true", b"{min: 1}", b"{max: 2}", b"{min: 3, max: 2}", b"{min: 0, max: 2}", b"{max: 2}\nreplicas: 1"),
        *(b"{max: 2, requests: 9/s}", b"{max: 2, cpu: 70}", b"{max: 2, cpu: 170%}", b"{max: 2}\nexclusive: true"),
        *(b"{max: 2, requests: 9}\nkind: worker", b"{min: 0, max: 2}\nkind: worker"),
    )
)
SMALL = tuple(
    b"name: web\ncommand: x\n" + line + b"\n"
    for line in (
        *(b"command: [a, b c]", b"runtime: docker", b"install: requirements.txt", b"install: ../x", b"secrets: [A, A]"),
        *(b"env: {PORT: 1}", b"env: {A: b}\nsecrets: [A]", b"replicas: 0", b"exclusive: true\nreplicas: 2", b"port: 1"),
        *(b"resources: {cpu: 0}", b"resources: {memory: 1}", b"health: {path: x}", b"health: {interval: 1h}"),
        *(b"health: {path: /a, timeout: 9s}", b"spread: moon", b"rollout: {max_surge: 0}", b"rollout: {deadline: 0s}"),
        *(
            b"restart: {backoff: 9s..1s}",
            b"restart: {give_up_after: 5}",
            b"untrusted: true\nsecrets: [A]",
            b"colour: red",
        ),
        *(
            b"constraints: {'a b': c}",
            b"constraints: {a: [b]}",
            b"? [a]\n: b",
            b"a: &b c\nd: *b",
            b"<<: {a: b}",
            b"source: 5",
        ),
        *(b"secrets: A", b"env: A", b"source: [a]", b"source: ''", b"resources: {cpu: x}", b"resources: {disk: x}"),
        *(b"resources: {disk: 1Gi}", b"restart: {backoff: 1s..9s}", b'source: "\\0"', b"runtime: process"),
    )
)
YAML = (
    b"\n",
    b": ",
    b"- ",
    b"{",
    b"}",
    b"[",
    b"]",
    b"&a ",
    b"*a",
    b"!!python/object",
    b"|\n ",
    b"~",
    b"1e999",
    b"0x1f",
)

TARGETS = (
    Target(
        "frames",
        links.frames,
        links.LINKS,
        links.FRAMES,
        {
            "mesh/link/framing.py": "",
            "mesh/link/mux.py": "",
            "mesh/link/mux_state.py": "",
            "mesh/link/oneway.py": "",
            "mesh/link/keepalive.py": "",
            "mesh/link/unary.py": "UnaryCalls",
        },
        0.5,
        links.with_other_frames,
        swollen_bytes=16 * 1024,
    ),
    Target(
        "lines",
        links.line_calls,
        (call_header(b"\x04echo", 1000) + b"request", call_header(b"\x04echo", NO_TIMEOUT)),
        (b"\xff",),
        {"mesh/link/bulk_conn.py": "BulkConnection start_bulk read_handshake _read_exactly"},
    ),
    Target(
        "gossip",
        gossip,
        MEETINGS,
        (BETWEEN, b"\xff", b"\x92", b"\xc4\x08", b"claim", b"suspect"),
        {
            "gossip/encryption.py": "DatagramCipher.set_ring DatagramCipher.encrypt",
            "gossip/messages.py": "Evidence.__str__",
        },
        0.3,
        with_other_updates,
    ),
    Target(
        "lies",
        dishonest_member.lies,
        dishonest_member.EXAMPLES,
        (dishonest_member.BETWEEN, *messages.WORDS),
        {
            "gossip/anti_entropy.py": "",
            "gossip/record.py": "fit_record _shortened publish issue",
            "gossip/suspicion_handler.py": "note_contact may_suspect postpone forget",
        },
        0.05,
        dishonest_member.with_other_values,
        swollen_bytes=8 * 1024,
    ),
    Target(
        "websocket-client",
        websocket_client.parse,
        websocket_client.EXAMPLES,
        websocket_client.WORDS,
        {
            "mesh/transports/ws_framing.py": "StreamFraming.encode StreamFraming.encode_close",
            "mesh/transports/ws_refusals.py": "",
            "mesh/transports/proxy_settings.py": "",
        },
        0.2,
        swollen_bytes=16 * 1024,
    ),
    Target(
        "traces",
        traces.parse,
        traces.EXAMPLES,
        traces.WORDS,
        {"mesh/tracing/context.py": "", "query/pgwire/trace_comments.py": ""},
        0.2,
    ),
    Target(
        "destinations",
        destinations.parse,
        destinations.EXAMPLES,
        destinations.WORDS,
        {
            "daemon/monitoring/export/sinks/influx.py": "InfluxSink line_of",
            "daemon/monitoring/export/sinks/elastic.py": "ElasticSink document_of",
        },
        0.2,
        swollen_bytes=16 * 1024,
    ),
    Target("visitors", visitors.parse, visitors.EXAMPLES, visitors.WORDS, {"mesh/http/visitors.py": ""}, 0.2),
    Target(
        "webrtc",
        webrtc.parse,
        webrtc.EXAMPLES,
        webrtc.WORDS,
        {
            "mesh/webrtc/sdp.py": "",
            "mesh/webrtc/probe.py": "Prober public_address _interfaces _query _bind_request",
            "mesh/webrtc/flow.py": "Flow._acknowledge Flow.delivered",
        },
        0.3,
    ),
    Target(
        "discovery",
        discovery.parse,
        discovery.EXAMPLES,
        discovery.WORDS,
        {"daemon/cluster/discovery/announcements.py": ""},
        0.1,
    ),
    Target(
        "hosted",
        hosted.parse,
        hosted.EXAMPLES,
        (b"fci_", b"fcm_", b"FREECLOUD_MEMBERS=", b'"', b"user\0", *messages.WORDS),
        {"daemon/edge/hosted/variables.py": "encode_variable"},
        0.2,
    ),
    Target("vault", vault.parse, vault.EXAMPLES, (b"fch1", b"fce1"), {"scheduler/providers/vault/layout.py": ""}, 0.2),
    Target(
        "tokens",
        links.tokens,
        links.TOKENS,
        (b"fc1_", b"fc2_", b"-", b"_", *messages.WORDS),
        {"mesh/security/invite.py": "shortened"},
        reshape=messages.with_other_values,
        swollen_bytes=32 * 1024,  # its length has two bytes
    ),
    Target(
        "rpc",
        messages.messages,
        (*messages.EXAMPLES, messages.MANY_LISTS),
        messages.WORDS,
        {
            "mesh/versioned.py": "Codec.message Codec.encode_oldest Codec.encode_parts",
            "mesh/codegen.py": "build_encoder _EncoderSource.fields _gated_fields _gated_member",
        },
        1.5,
        messages.with_other_values,
    ),
    Target(
        "log",
        log_records,
        RECORDS,
        (b"|", b"\x80", *(bytes((number, 1, 1)) for number in range(len(KINDS)))),
        {
            "consensus/log/segments.py": "",
            "consensus/log/log_records.py": (
                "GroupWrite GroupLog.metadata_records GroupLog.carried GroupLog.note _runs _entry_record"
            ),
        },
        0.3,
        swollen_bytes=8 * 1024,
    ),
    Target(
        "packed",
        packed,
        SEGMENTS,
        (SEGMENTS[0][:4], SEGMENTS[0][:64], bytes(64), b"\xf5pck\2"),
        {
            "storage/chunks/packed_records.py": "",
            "storage/chunks/packed_segments.py": (
                "append mark close read _readable _is_readable _last_with_room _found_last _grow"
            ),
        },
        0.3,
    ),
    Target(
        "requests",
        web.requests,
        web.REQUESTS,
        web.FIELDS,
        {
            "mesh/http/head.py": "_read_response _split_fields _response_framing",
            "mesh/http/body.py": "UntilCloseBody",
            "mesh/http/http1.py": "ResponseReader",
        },
        reshape=web.with_other_lines,
    ),
    Target(
        "responses",
        web.responses,
        web.RESPONSES,
        web.FIELDS,
        {
            "mesh/http/head.py": (
                "parse_request_head _request_line _read_fields valid_host _only_host _target _request_framing _single"
            ),
            "mesh/http/body.py": "",
            "mesh/http/http1.py": "RequestReader",
        },
        0.7,
        web.with_other_lines,
    ),
    Target(
        "json",
        web.body,
        (*web.BODIES, *web.BRACKETS),
        web.BODY_WORDS,
        {"daemon/web/validation.py": "schema strings_of decode_base64"},
        0.2,
    ),
    Target(
        "websocket",
        web.websocket,
        web.CONVERSATIONS,
        (b"\x81", b"\x80", b"\x88", b"\xfe\0\x7e", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff", b"\x03\xe8", b"\xc3\x28"),
        {"mesh/http/wsframes.py": "", "mesh/http/ws_handshake.py": "refused_handshake"},
        0.5,
    ),
    Target(
        "manifests",
        manifests,
        (MANIFEST, *SMALL, *APP_KINDS, *AUTOSCALE, *URL_VARIABLES, *REFUSED_YAML),
        (*YAML, *(line.split(b":")[0] + b": " for line in MANIFEST.splitlines())),
        {
            "scheduler/manifest/manifest_reader.py": "",
            "scheduler/manifest/app_kinds.py": "",
            "scheduler/manifest/autoscale.py": "",
            "scheduler/manifest/manifest_fields.py": "",
            "scheduler/manifest/yaml_nodes.py": "",
            "scheduler/manifest/yaml_reader.py": "read_values",
        },
        0.02,
    ),
    Target("compose", compose.parse, compose.EXAMPLES, compose.WORDS, compose.PARSERS, 0.01, compose.reshape, 1024),
    Target(
        "sources",
        archives.sources,
        archives.EXAMPLES,
        archives.WORDS,
        {"scheduler/bundles/archive.py": "extract _Writer", "scheduler/bundles/archive_entries.py": ""},
        0.05,
        archives.made_up,
    ),
    Target(
        "postgresql",
        wire.conversations,
        wire.TALKS,
        wire.WORDS,
        {
            "query/pgwire/messages.py": "",
            "query/pgwire/conversation.py": "",
            "query/pgwire/framing.py": "next_opening",
            "query/pgwire/protocol.py": "next_opening _startup parameters_of",
        },
        0.2,
        swollen_bytes=8 * 1024,
    ),
    Target(
        "logins",
        wire.logins,
        wire.OPENINGS,
        (b"user\0", b"options\0", b"-c", b"=", b"\\", b"r=", b"p=", b"n,,", b"~", b"_pq_."),
        {"query/pgwire/protocol.py": "next_message", "query/pgwire/scram.py": "ScramClient prepared"},
    ),
    Target(
        "provider-logins",
        provider_logins.parse,
        provider_logins.EXAMPLES,
        (b"Bearer ", b"FlyV1 ", b"fm2_", b"state=", b"code=", b"error=", b"&", b"%", b"//[", b"\xef\xbb\xbf"),
        {"daemon/providers/login_token.py": ""},
        0.2,
    ),
    Target(
        "destination-input",
        destination_input.parse,
        destination_input.EXAMPLES,
        destination_input.WORDS,
        {"cli/commands/telemetry_input.py": "read_target _ask _read_stdin"},
        0.1,
    ),
    Target(
        "remote-settings",
        remote_backends.settings,
        remote_backends.SETTINGS,
        remote_backends.SETTINGS_WORDS,
        {"storage/backends/settings.py": ""},
        0.2,
    ),
    Target(
        "remote-responses",
        remote_backends.response,
        remote_backends.RESPONSES,
        remote_backends.RESPONSE_WORDS,
        {"storage/backends/s3.py": "put _sign", "storage/backends/supabase.py": ""},
        0.1,
    ),
    Target(
        "instance-urls",
        instance_urls.parse,
        instance_urls.EXAMPLES,
        instance_urls.WORDS,
        {"query/attached/address.py": ""},
        0.2,
    ),
    Target(
        "shard-parameters",
        shard_parameters.parse,
        shard_parameters.EXAMPLES,
        shard_parameters.WORDS,
        {"query/defining/shard_values.py": "default_directory check_setting"},
        0.2,
        swollen_bytes=16 * 1024,  # an input is parsed once for each type of key
    ),
    Target(
        "plpgsql",
        plpgsql.parse,
        plpgsql.EXAMPLES,
        plpgsql.WORDS,
        {f"query/plpgsql/{name}.py": "" for name in ("parser", "reader", "simple_statements")},
        0.2,
        swollen_bytes=1024,  # an input is parsed once for each kind of function
    ),
    Target(
        "s3-signatures",
        s3_requests.signature,
        s3_requests.HEADS,
        s3_requests.HEAD_WORDS,
        {"storage/s3/signature.py": "authenticate_form"},
        0.2,
        swollen_bytes=16 * 1024,
    ),
    Target(
        "s3-bodies",
        s3_requests.body,
        s3_requests.BODIES,
        s3_requests.BODY_WORDS,
        {"storage/s3/chunked.py": "", "storage/s3/payload.py": "Payload"},
        0.2,
        swollen_bytes=16 * 1024,
    ),
    Target("s3-forms", s3_forms.form, s3_forms.FORMS, s3_forms.FORM_WORDS, {"storage/s3/form_data.py": ""}, 0.1),
    Target(
        "s3-policies",
        s3_forms.policy,
        s3_forms.POLICIES,
        s3_forms.POLICY_WORDS,
        {"storage/s3/form_policy.py": ""},
        0.1,
        swollen_bytes=16 * 1024,
    ),
    Target("s3-xml", s3_xml.parse, s3_xml.EXAMPLES, s3_xml.WORDS, {"storage/s3/xml_text.py": "timestamp"}, 0.2),
    Target(
        "s3-cors",
        s3_cors.configuration,
        s3_cors.DOCUMENTS,
        s3_cors.WORDS,
        {"storage/s3/cors.py": s3_cors.NOT_PARSERS},
        0.1,
    ),
    Target(
        "cdn-settings",
        cdn_settings.parse,
        cdn_settings.EXAMPLES,
        cdn_settings.WORDS,
        {"daemon/files/cdn/settings.py": "check_cache plain_host split_host"},
        0.1,
        swollen_bytes=16 * 1024,
    ),
    Target(
        "transfers",
        transfers.parse,
        transfers.EXAMPLES,
        transfers.WORDS,
        {"cli/storage/attributes.py": "", "cli/storage/excludes.py": ""},
        0.1,
        swollen_bytes=1024,
    ),
    Target(
        "env",
        env_files.parse,
        env_files.EXAMPLES,
        env_files.WORDS,
        {"cli/project/env_file.py": "", "daemon/base/dotenv.py": ""},
        0.1,
        swollen_bytes=8192,
    ),
    target_of("csv", csv_files, 0.05, swollen_bytes=2048),
    target_of("backups", backup_archives, 0.1),
    Target(
        "volumes",
        tar_imports.volume,
        tar_imports.VOLUMES,
        tar_imports.WORDS,
        tar_imports.VOLUME_PARSERS,
        0.05,
        tar_imports.reshape,
    ),
    Target(
        "images",
        tar_imports.image,
        tar_imports.IMAGES,
        tar_imports.WORDS,
        tar_imports.IMAGE_PARSERS,
        0.05,
        tar_imports.reshape,
    ),
    target_of("services", services, 0.1),
    Target("answers", wire.answers, wire.ANSWERS, wire.WORDS, {"query/pgwire/client_protocol.py": ""}),
    Target(
        "copies",
        tar_imports.copy,
        tar_imports.COPIES,
        tar_imports.WORDS,
        tar_imports.COPY_PARSERS,
        0.01,
        tar_imports.reshape,
    ),
    Target(
        "manifest-keys",
        manifest_keys.parse,
        manifest_keys.EXAMPLES,
        YAML,
        manifest_keys.PARSERS,
        0.02,
        compose.reshape,
        4096,
    ),
    target_of("detection", detection, 0.02, reshape=detection.reshape, swollen_bytes=8192),
    target_of("catalog", catalog_entries, 0.02, reshape=compose.reshape, swollen_bytes=4096),
    target_of("flags", flags, 0.1, swollen_bytes=4096),
    target_of("dns", dns_queries, 0.1),
    target_of("postgres-files", postgres_files, 0.1),
    target_of("app-output", app_output, 0.05, swollen_bytes=16 * 1024),
    target_of("paths", routed_paths, 0.1, swollen_bytes=8192),
    target_of("state-files", state_files, 0.03, swollen_bytes=8192),
    target_of("audit", audit_entries, 0.1, swollen_bytes=16 * 1024),
    target_of("dns-answers", dns_answers, 0.02, swollen_bytes=8192),
    target_of("pointers", backup_pointers, 0.2),
    target_of("caddy-log", caddy_log, 0.1),
)
