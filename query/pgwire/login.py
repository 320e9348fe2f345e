"""Client authentication: by trust in the connection's origin, or by password with SCRAM-SHA-256.

Source: PostgreSQL 15, section 55.2.1 and 55.3.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

from mesh.dataclass import dataclass
from query.pgwire import messages, replies
from query.pgwire.framing import broken
from query.pgwire.protocol import ServerProtocol
from query.pgwire.replies import text
from query.pgwire.scram import ScramServer, read_verifier, stand_in
from query.pgwire.transport import ClientTransport

NOBODYS = str(stand_in("", b""))
"""Is read in place of a verifier that is not there, which then takes as long."""


@dataclass(frozen=True, slots=True)
class Client:
    """The facts about a connection before authentication: its address, peer uid and use of TLS."""

    address: str = ""  # "" for one through a unix socket
    uid: int | None = None  # of the process at the other end of a unix socket
    is_encrypted: bool = False
    is_from_listener: bool = False  # its address is the one that the port is bound to, so it is on this machine


class Accounts(Protocol):
    """Decides which clients need a password, and looks up the password verifiers of roles."""

    async def trusts(self, client: Client, user: str) -> bool:
        """Needs this client no password to be that user? Raises `FatalError` if it may not come in at all (28000)."""

    async def password_of(self, user: str) -> str:
        """A SCRAM-SHA-256 verifier, as in `pg_authid`; "" if there is none, or no such user."""


@dataclass(frozen=True, slots=True)
class Secrets:
    """The server's inputs to a SCRAM login: an unpredictable salt and nonce, and the TLS channel binding data."""

    server_salt: bytes  # the same for all logins, and after a restart
    nonce: bytes
    binding: bytes = b""  # the hash of the server's certificate (RFC 5929, section 4); b"": none


async def prove(
    protocol: ServerProtocol,
    line: ClientTransport,
    user: str,
    verifier: str,
    secrets: Secrets,
    wait_turn: Callable[[], Awaitable[None]],
) -> None:
    """Have the client prove that it knows the password.

    Args:
        wait_turn: Called before the proof is looked at: who guesses waits, whether he stays for the answer or not.

    Raises:
        FatalError: 28P01: it does not, or there is no such user.
        ClientGone: It has left, as psql does to ask for the password.
    """
    found = read_verifier(verifier or NOBODYS)
    exchange = ScramServer(
        user, found if verifier else None, server_salt=secrets.server_salt, nonce=secrets.nonce, binding=secrets.binding
    )
    ways = b"".join(text(mechanism) for mechanism in exchange.mechanisms) + b"\0"
    first = await _ask(protocol, line, replies.authentication(10, ways))
    mechanism, _, rest = first.partition(b"\0")
    if len(rest) < 4 or int.from_bytes(rest[:4], "big") != len(rest) - 4:
        raise broken("malformed SASL message")
    answer = exchange.first(mechanism.decode("ascii", "replace"), rest[4:])
    last = await _ask(protocol, line, replies.authentication(11, answer))
    await wait_turn()
    protocol.say(replies.authentication(12, exchange.last(last)))


async def _ask(protocol: ServerProtocol, line: ClientTransport, question: bytes) -> bytes:
    protocol.say(question)
    await line.send(protocol.take_output())
    while (answer := protocol.next_message()) is None:
        protocol.receive(await line.receive())
    assert isinstance(answer, messages.Password)  # no others are known yet
    return answer.payload
