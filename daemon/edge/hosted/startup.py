"""Starts a node in a hosting provider's container.

Its settings and state directory are built from the environment variables FREECLOUD_IDENTITY and FREECLOUD_MEMBERS.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field, replace

from consensus.ledger.records import Member, MemberStatus
from daemon.cluster.joining import with_matching_passphrase
from daemon.cluster.membership import REDACTED_BOOT, MeshFile, load_mesh_file, save_mesh_file
from daemon.config.config import Config, load_config
from daemon.config.home import Home, NameListFile
from daemon.edge.hosted import IDENTITY, LIST_FILE, MEMBERS, OFF, UNKNOWN_URL
from daemon.edge.hosted.envelope import HINTS
from daemon.edge.hosted.variables import (
    HostedIdentity,
    MemberList,
    decode_identity,
    decode_members,
    encode_variable,
)
from daemon.edge.standalone.location import decode_location
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError, RefusedError, UsageError
from mesh.names import node_id_of
from mesh.security.identity import certificate_of_seed, certificate_public_key, create_identity, load_identity
from mesh.transports.address import link_address, parse_public_url

DEFAULT_PORT = 8080

URL_VARIABLES = {
    "RENDER_EXTERNAL_URL": "{}",
    "RAILWAY_PUBLIC_DOMAIN": "https://{}",
    "FLY_APP_NAME": "https://{}.fly.dev",
}
"""The variables in which providers tell a container its URL."""


@dataclass(frozen=True, slots=True)
class HostedStart:
    """The identity and the list of trusted peers with which a node starts in a hosting provider's container.

    They are decoded from the environment variables FREECLOUD_IDENTITY and FREECLOUD_MEMBERS.
    """

    identity: HostedIdentity = field(repr=False)
    listed: MemberList
    standalone: str = field(default="", repr=False)  # the checked value of FREECLOUD_STANDALONE

    def configure(self, flags: Mapping[str, object], environment: Mapping[str, str]) -> Config:
        """Load the configuration of a gateway on $PORT. Flags and other variables override these defaults.

        Raises:
            UsageError: A setting is invalid.
        """
        if flags.get("join_token"):
            raise UsageError("a hosted node cannot join with a token", hint=f"unset {IDENTITY} and {MEMBERS} to join")
        defaults = {
            "FREECLOUD_NAME": self.identity.name,
            "FREECLOUD_ZONE": self.identity.zone,
            "FREECLOUD_PUBLIC_URL": _public_url(self.identity.url, environment),
            "FREECLOUD_LISTEN": "127.0.0.1:0",
        }
        if not (flags.get("ingress") or environment.get("FREECLOUD_INGRESS")):
            defaults["FREECLOUD_INGRESS"] = f"0.0.0.0:{_port(environment)}"
        given = {name: value for name, value in environment.items() if value or name not in defaults}
        config = load_config(flags, defaults | given)
        if not config.network.public_url:
            raise UsageError("a hosted node needs its public URL", hint="omit `--public-url off`")
        return replace(config, hosted=True, visitor_header=_visitor_header(environment), standalone=self.standalone)

    def check_home(self, home: Home, config: Config) -> None:
        """Raise RefusedError if the state directory belongs to another node. This changes nothing in it."""
        try:
            # Loading a key that is in clear with a passphrase would encrypt it.
            owner: str = load_identity(home.identity).node_id
        except RefusedError:
            owner = load_identity(home.identity, with_matching_passphrase(config, home).passphrase).node_id
        except OSError:
            return  # `Home.prepare` reports a directory that cannot be used
        except MissingError:
            if not home.mesh.exists() and not any(home.log.glob("*")):
                return
            owner = self.identity.node_id if (home.root / LIST_FILE).exists() else "unknown"
        if owner != self.identity.node_id:
            raise RefusedError(
                f"the state directory {home.root} belongs to another node",
                why=f"its node id is {owner}, but {IDENTITY} is for {self.identity.name} ({self.identity.node_id})",
                hint=f"choose an empty --home, or unset {IDENTITY} and {MEMBERS} to start that node",
                code="home.foreign",
            )

    def fill_home(self, home: Home, passphrase: bytes) -> None:
        """Write the key and the members. Keep the members that an earlier start learnt, unless the variable changed."""
        with suppress(FileExistsError):  # `check_home` has found it to be this key
            create_identity(home.identity, passphrase, self.identity.seed)
        kept, value = NameListFile(home.root / LIST_FILE), encode_variable(self.listed)
        with suppress(DamagedError):  # the file is written again
            if list(kept.read()) == [value] and load_mesh_file(home) is not None:
                return
        identity = self.identity
        me = _member(certificate_of_seed(identity.seed), (link_address(identity.url),), identity.name, trusted=False)
        others = [_member(each.certificate, each.addresses, "", trusted=True) for each in self.listed.members]
        save_mesh_file(home.mesh, MeshFile(identity.mesh_id, self.listed.epoch, False, me.name, (me, *others), ()))
        kept.write([value])


def read_variables(identity: str, members: str, standalone: str = "") -> HostedStart:
    """Decode the values. The last is optional.

    Raises:
        UsageError: One is missing or invalid, or they are for different meshes.
        UpgradeNeeded: A newer version made them.
    """
    start = HostedStart(decode_identity(identity), decode_members(members))
    if not start.identity.mesh_id.startswith(start.listed.mesh_prefix):
        raise UsageError(f"{MEMBERS} is for another mesh than {IDENTITY}", hint=HINTS[MEMBERS])
    if standalone.strip("\"'") in ("", OFF):
        return start
    decode_location(standalone)
    return replace(start, standalone=standalone)


def _public_url(url: str, environment: Mapping[str, str]) -> str:
    """Replace an unknown URL by the provider's. Without one the node still works, because the mesh has the real URL."""
    for name, form in URL_VARIABLES.items():
        if url == UNKNOWN_URL and environment.get(name):
            with suppress(UsageError):
                return parse_public_url(form.format(environment[name].strip()))
    return url


def _visitor_header(environment: Mapping[str, str]) -> str:
    """Return the header that `nodes add` named for this provider. None is guessed, because a visitor can send any."""
    name = environment.get("FREECLOUD_VISITOR_HEADER", "").strip(" \t\r\n\"'").lower()
    if not re.fullmatch("[a-z0-9-]{0,64}", name):
        raise UsageError(f"invalid FREECLOUD_VISITOR_HEADER {name[:70]!r}", hint="give one name, such as X-Real-IP")
    return name


def _port(environment: Mapping[str, str]) -> int:
    text = environment.get("PORT", "").strip(" \t\r\n\"'") or str(DEFAULT_PORT)
    if not re.fullmatch("[0-9]{1,5}", text) or not 0 < int(text) < 65536:
        raise UsageError(f"invalid PORT {text[:20]!r}", why="a port is a number from 1 to 65535")
    return int(text)


def _member(certificate: bytes, addresses: tuple[str, ...], name: str, *, trusted: bool) -> Member:
    public_key = certificate_public_key(certificate)
    return Member(
        node_id=node_id_of(public_key),
        name=name,
        public_key=public_key,
        certificate=certificate,
        trusted=trusted,
        may_invite=False,
        may_vote=False,
        zone="",
        provider="",
        labels=(),
        addresses=addresses,
        status=MemberStatus.ACTIVE,
        boot=REDACTED_BOOT,
        joined_ms=0,
        seen_alive=True,
        feature_level=0,
        away_until_ms=0,
        relearn=False,
    )
