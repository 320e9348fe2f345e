"""Joins a mesh as a new node: presents the invite token, and saves the returned mesh id, members and keys to disk."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial

import trio

from consensus.ledger.records import BootMark
from daemon.cluster.fencing import removed_error
from daemon.cluster.membership import MeshFile, check_token, from_welcome, load_mesh_file, save_mesh_file
from daemon.cluster.roles import join_notice, part_time_command
from daemon.config.addresses import own_addresses
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.config.listeners import Listeners
from daemon.config.reachability import check_within_reach, explained
from daemon.local.ready import Ready, say
from daemon.version import FEATURE_LEVEL
from mesh import file_checks
from mesh.errors import DamagedError, FreecloudError, InviteRefused, MissingError, RefusedError, UnreachableError
from mesh.names import NodeId
from mesh.peers.join import JoinProfile, join
from mesh.security.identity import RESTORE, Identity, create_identity, load_identity
from mesh.security.invite import InviteToken, decode_token
from mesh.security.validation import NAME_CHARS_MAX
from mesh.transports.address import public_url_of
from mesh.transports.dial import URL_DIAL_S

JOIN_TIMEOUT_S = 30.0
"""The total timeout for trying all members listed in a token. One admission takes well under a second."""

GATEWAY_JOIN_TIMEOUT_S = URL_DIAL_S + 15.0
"""The join timeout when the token lists a gateway, whose host may have to start first."""

REMOVAL_CHECK_S = 5.0
"""The timeout for a restarting member to ask whether it was removed. If the mesh is down, the member starts anyway."""

USED_UP_HINT = "create a new token with `freecloud invite`; add --uses N to invite several nodes with one token"


def check_home(config: Config, home: Home) -> None:
    """Check that the join token, if there is one, is for the mesh that the state directory belongs to.

    This needs no lock, so the user gets the error even while another daemon is using the directory.

    Raises:
        InviteRefused: The token is malformed.
        RefusedError: The state directory belongs to another mesh.
    """
    if not config.join_token:
        return
    mesh_id = decode_token(config.join_token).mesh_id
    with suppress(DamagedError):  # a damaged mesh file may be rebuilt later
        if (known := load_mesh_file(home)) is not None:
            check_token(known, mesh_id, home)


async def load_or_join(
    config: Config,
    home: Home,
    identity: Identity,
    boot: BootMark,
    listeners: Listeners,
    ready: Ready,
    *,
    has_log: bool,
) -> MeshFile | None:
    """Load the mesh file. If there is none, join a mesh through the configured token or peers.

    Args:
        listeners: Bound, but not yet serving.
        ready: Receives progress messages during a join.
        has_log: The Raft log is not empty, so a damaged mesh file can be rebuilt from it.

    Returns:
        The mesh file, or None if the caller must find the mesh in its Raft log or create a new one.

    Raises:
        DamagedError: The mesh file is damaged, and there is no log to rebuild it from.
        InviteRefused: The token is invalid or no longer usable.
        RefusedError: The state directory belongs to another mesh.
        UnreachableError, NoQuorumError: A temporary failure; the same token may be tried again.
        UsageError: The other nodes could not reach this node's listen address.
    """
    try:
        known = load_mesh_file(home)
    except DamagedError as error:
        if not has_log:
            raise
        say(f"{error.what}: rebuilding it from the Raft log")
        known = None
    mesh_address = listeners.addresses["mesh"]
    profile = profile_of(config, identity, boot, mesh_address)
    join_with = partial(_join, config, home, identity, profile, mesh_address, ready)
    if config.join_token:
        token = decode_token(config.join_token)
        if known is None:
            return await join_with(token)
        check_token(known, token.mesh_id, home)
        await _check_removed(token, identity, _profile_for(token, profile))
    elif config.peers and known is None and not has_log:
        from daemon.cluster.auto_join import AutoJoin

        return await AutoJoin(config, identity, listeners, ready).run(join_with)
    return known


def _profile_for(token: InviteToken, profile: JoinProfile) -> JoinProfile:
    """Omit this node's gateway URL if the admitting member may be too old for URLs. It is recorded after the join."""
    return profile if token.urls else replace(profile, addresses=profile.addresses[:1])


async def _join(
    config: Config,
    home: Home,
    identity: Identity,
    profile: JoinProfile,
    mesh_address: str,
    ready: Ready,
    token: InviteToken,
) -> MeshFile:
    profile = _profile_for(token, profile)
    await trio.to_thread.run_sync(check_within_reach, config, mesh_address, token)
    ready.waits(f"joining the mesh through {' and '.join(_join_addresses(token))}")
    deadline = trio.current_time() + (GATEWAY_JOIN_TIMEOUT_S if token.urls else JOIN_TIMEOUT_S)
    try:
        welcome = await join(token, identity, profile, deadline=deadline, progress=ready.waits)
    except UnreachableError as error:
        raise explained(error, token) from error
    except RefusedError as error:
        if error.stable_code != "invite.used-up":
            raise
        raise InviteRefused(error.what, why=error.why, hint=USED_UP_HINT, code=error.stable_code) from error
    joined = from_welcome(welcome)
    save_mesh_file(home.mesh, joined)
    return joined


def _join_addresses(token: InviteToken) -> list[str]:
    """List the token's gateways, or else one address of each member."""
    return list(dict.fromkeys(map(public_url_of, token.urls))) or [pin.addresses[0] for pin in token.pins]


def renamed_notice(requested: str, name: str) -> str:
    """Explain why a node that has joined did not get the name that it requested, or return "" if it did."""
    if name == requested:
        return ""
    stem, _, number = name.rpartition("-")
    if number.isdigit() and (stem == requested or (len(name) >= NAME_CHARS_MAX - 1 and requested.startswith(stem))):
        return f"the name {requested} is taken in this mesh, so this node is named {name}"
    return f"this node takes the place of {name}, and has its name"


def join_notices(config: Config, known: MeshFile, me: NodeId, *, is_new: bool) -> list[str]:
    """Explain a starting node's name and role, if it has just joined or `--part-time` has no effect."""
    if is_new:
        return [text for text in (renamed_notice(config.name, known.name), join_notice(known.members, me)) if text]
    if config.part_time and any(member.node_id == me and member.is_always_on for member in known.members):
        return [f"this node has joined already, as always-on; to change that, run {part_time_command(known.name)}"]
    return []


async def _check_removed(token: InviteToken, identity: Identity, profile: JoinProfile) -> None:
    """Repeat the join request to find out whether this node was removed while it was down.

    Peers reject a removed node's links, so it cannot read its removal from the log. An existing member's request does
    not count as a use of the token. All other errors are ignored.

    Raises:
        FencedError: This node was removed.
    """
    try:
        await join(token, identity, profile, deadline=trio.current_time() + REMOVAL_CHECK_S)
    except FreecloudError as error:
        if error.stable_code == "invite.removed":
            raise removed_error() from error


def profile_of(config: Config, identity: Identity, boot: BootMark, mesh_address: str) -> JoinProfile:
    """Build the description of this node that is sent in a join request."""
    return JoinProfile(
        name=config.name,
        certificate=identity.certificate,
        public_key=identity.public_key,
        zone=config.zone,
        provider=config.provider,
        labels=config.labels,
        addresses=own_addresses(config, mesh_address),
        may_vote=not config.part_time,
        store_id=boot.store_id,
        boot_counter=boot.counter,
        boot_nonce=boot.nonce,
        feature_level=FEATURE_LEVEL,
    )


def with_matching_passphrase(config: Config, home: Home) -> Config:
    """Switch to the raw passphrase if the normalized one does not decrypt this node's key.

    A key may have been encrypted with a byte order mark or a carriage return as part of its passphrase.
    """
    if config.raw_passphrase in (b"", config.passphrase):
        return config
    try:
        load_identity(home.identity, config.passphrase)
    except MissingError:
        return config
    except RefusedError:
        return replace(config, passphrase=config.raw_passphrase)
    return config


def identity_of(home: Home, passphrase: bytes) -> Identity:
    """Load this node's identity from the state directory, or create it on the first boot."""
    try:
        return load_identity(home.identity, passphrase)
    except MissingError:
        if file_checks.exists(home.mesh) or any(home.log.iterdir()):
            # The existing data is encrypted with the missing key, so a new identity could not read it.
            raise DamagedError(f"this node's key is missing from {home.identity}", hint=RESTORE) from None
        return create_identity(home.identity, passphrase)
