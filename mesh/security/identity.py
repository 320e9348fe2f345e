"""A node's identity: an Ed25519 key, the node id hashed from it, and a self-signed certificate.

The certificate's dates and name are ignored. A link accepts only the exact certificates of the active members in the
cluster state. There is no root key, CA, expiry, chain or CRL.

The key file is the only secret that a node stores unencrypted, so that it can restart unattended; the owner may add a
passphrase. Every other key at rest is derived from the node key or encrypted to it.
"""

from __future__ import annotations

import base64
import hashlib
import os
import secrets
import ssl
from dataclasses import field
from pathlib import Path

from nacl.exceptions import BadSignatureError, CryptoError
from nacl.public import SealedBox
from nacl.signing import SigningKey, VerifyKey

from mesh import file_checks
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError, ProtocolError
from mesh.names import NodeId, node_id_of
from mesh.security import key_file

KEY_FILE = "node.pem"

# RFC 8410 section 7: an Ed25519 private key in PKCS #8 is this prefix and the 32-byte seed; section 4 gives the public
# key. A node needs only one certificate, so encoding DER here saves the 3 MiB and the import time of
# `cryptography.x509`.
_PKCS8_PREFIX = bytes.fromhex("302e020100300506032b657004220420")
_SPKI_PREFIX = bytes.fromhex("302a300506032b6570032100")

_ED25519_OID = bytes.fromhex("06032b6570")
_COMMON_NAME_OID = bytes.fromhex("0603550403")
_NOT_BEFORE = b"\x17\x0d000101000000Z"
_NOT_AFTER = b"\x18\x0f99991231235959Z"
_NO_AUTHORITY = bytes.fromhex("300c0603551d130101ff04023000")
"""The critical X.509 extension "basic constraints", which states that this key is not a CA."""

_PEM_KEY_BEGIN = "-----BEGIN PRIVATE KEY-----"
_PEM_KEY_END = "-----END PRIVATE KEY-----"

SERIAL_BYTES = 19

CERTIFICATE_BYTES_MAX = 1024
"""The size limit of a node certificate, which every member must store. A normal one has about 300 bytes."""


RESTORE = "restore it from a backup; otherwise remove this node from the mesh and join again with a new --home"
"""The hint for a corrupt key file. The key has no other copy, and the state directory is encrypted with it."""


@dataclass(frozen=True, slots=True)
class Identity:
    """This node's private key, public key, id and certificate."""

    node_id: NodeId
    public_key: bytes
    certificate: bytes  # DER
    pem_path: Path  # certificate and PKCS #8 key, for `ssl.SSLContext.load_cert_chain`
    _signing_key: SigningKey = field(repr=False, compare=False)

    @property
    def seed(self) -> bytes:
        """The node's raw private key (its Ed25519 seed). A child process needs it to decrypt cloud provider logins."""
        return bytes(self._signing_key)

    def sign(self, domain: bytes, message: bytes) -> bytes:
        """Sign a message with this node's Ed25519 key. `domain` separates signatures for different purposes."""
        return self._signing_key.sign(_in_domain(domain, message)).signature

    def derive_key(self, purpose: str) -> bytes:
        """Derive a 32-byte key for this node's data at rest. The same purpose must always give the same key."""
        return hashlib.blake2b(
            purpose.encode(), key=bytes(self._signing_key), person=b"freecloud-rest", digest_size=32
        ).digest()

    def derive_pem(self, purpose: str) -> str:
        """Derive a stable key and certificate in PEM format, for a process that must not hold the node's own key."""
        seed = self.derive_key(purpose)
        serial = hashlib.blake2b(seed, person=b"freecloud-serial", digest_size=SERIAL_BYTES).digest()
        return _to_pem(_self_signed(SigningKey(seed), self.node_id, serial), seed)

    def decrypt(self, ciphertext: bytes) -> bytes:
        """Decrypt data that `encrypt_to` encrypted to this node's public key.

        Raises:
            DamagedError: The data was encrypted for another node, or was modified.
        """
        try:
            return SealedBox(self._signing_key.to_curve25519_private_key()).decrypt(ciphertext)
        except (CryptoError, ValueError, TypeError) as error:
            raise DamagedError("cannot decrypt data that was encrypted for this node") from error


def create_identity(folder: Path, passphrase: bytes = b"", seed: bytes = b"") -> Identity:
    """Generate a node's key and certificate, and write both durably to `folder`.

    A passphrase encrypts the file. A seed is used as the key, with the certificate from `certificate_of_seed`.

    Raises:
        FileExistsError: A key already exists. It is never overwritten.
    """
    path = folder / KEY_FILE
    if file_checks.exists(path):
        raise FileExistsError(f"{path} already contains a key")
    signing_key = SigningKey(seed) if seed else SigningKey.generate()
    node_id = node_id_of(bytes(signing_key.verify_key))
    certificate = certificate_of_seed(seed) if seed else _self_signed(signing_key, node_id)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    text = _to_pem(certificate, bytes(signing_key))
    _write_secret(path, key_file.encrypt(text, passphrase) if passphrase else text)
    return _identity(signing_key, certificate, key_file.in_memory(text) if passphrase else path)


def load_identity(folder: Path, passphrase: bytes = b"") -> Identity:
    """Load the node's key and certificate from `folder`.

    If a passphrase is given and the file is not encrypted, the file is rewritten encrypted.

    Raises:
        MissingError: There is no key file.
        RefusedError: The passphrase is missing or wrong.
        DamagedError: The file is corrupt, or its certificate does not match its key.
    """
    path = folder / KEY_FILE
    try:
        text = path.read_text("ascii")
    except FileNotFoundError:
        raise MissingError(
            f"no node key in {folder}", hint="create one with `freecloud up` or `freecloud join`"
        ) from None
    except UnicodeDecodeError as error:
        raise DamagedError(f"{path} is not a valid key file", hint=RESTORE) from error
    is_encrypted = key_file.is_encrypted(text)
    if is_encrypted:
        text = key_file.decrypt(text, passphrase, path)
    certificate, seed = _from_pem(text, path)
    signing_key = SigningKey(seed)
    try:
        own = certificate_public_key(certificate) == bytes(signing_key.verify_key)
        is_intact = own and _is_self_signed(certificate, signing_key.verify_key)
    except ProtocolError as error:
        raise DamagedError(f"{path} contains a corrupt certificate", why=str(error), hint=RESTORE) from error
    if not own:
        raise DamagedError(f"the certificate in {path} does not match its key", hint=RESTORE)
    if not is_intact:
        # Peers compare certificates byte for byte, so after one flipped bit they would all reject this node.
        raise DamagedError(f"{path} contains a corrupt certificate", why="its signature is invalid", hint=RESTORE)
    if passphrase and not is_encrypted:
        _write_secret(path, key_file.encrypt(text, passphrase))
    return _identity(signing_key, certificate, key_file.in_memory(text) if passphrase else path)


def certificate_of_seed(seed: bytes) -> bytes:
    """Build a deterministic self-signed certificate from a private key, for a node in a container without a disk.

    Every freecloud version must build the same bytes from the same seed.
    """
    key = SigningKey(seed)
    return _self_signed(key, node_id_of(bytes(key.verify_key)), bytes(SERIAL_BYTES))


def pack_certificate(certificate: bytes) -> bytes:
    """Shrink a node's certificate to its key, serial number and signature, from which it can be rebuilt.

    Return it unchanged if `unpack_certificate` would not rebuild it exactly.
    """
    serial_at = certificate.find(bytes([0x02, SERIAL_BYTES + 1, 0x01])) + 3
    packed = certificate_public_key(certificate) + certificate[serial_at : serial_at + SERIAL_BYTES] + certificate[-64:]
    return packed if unpack_certificate(packed) == certificate else certificate


def unpack_certificate(packed: bytes) -> bytes:
    """Rebuild a DER certificate from the output of `pack_certificate`."""
    if len(packed) != 32 + SERIAL_BYTES + 64:
        return packed
    public_key, serial, signature = packed[:32], packed[32:-64], packed[-64:]
    return _signed(_to_sign(public_key, node_id_of(public_key), serial), signature)


def verify_signature(public_key: bytes, domain: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether the signature is valid for this key, signing domain and message. Malformed input gives False."""
    try:
        VerifyKey(public_key).verify(_in_domain(domain, message), signature)
    except BadSignatureError, ValueError, TypeError:
        return False
    return True


def encrypt_to(public_key: bytes, plaintext: bytes) -> bytes:
    """Encrypt data to an Ed25519 public key as an X25519 sealed box. `Identity.decrypt` decrypts it."""
    try:
        return SealedBox(VerifyKey(public_key).to_curve25519_public_key()).encrypt(plaintext)
    except (ValueError, TypeError, CryptoError, RuntimeError) as error:
        raise ProtocolError("cannot encrypt for this key", why="it is not an Ed25519 key") from error


def certificate_public_key(certificate: bytes) -> bytes:
    """Extract the Ed25519 public key from a DER certificate (RFC 5280 section 4.1).

    The signature, names and dates are not checked.

    Raises:
        ProtocolError: The certificate is malformed, has no Ed25519 key, or exceeds `CERTIFICATE_BYTES_MAX`.
    """
    if len(certificate) > CERTIFICATE_BYTES_MAX:
        raise ProtocolError("certificate too large", why=f"the limit is {CERTIFICATE_BYTES_MAX} bytes")
    outer, rest = _der_element(certificate, 0x30)
    if rest:
        raise ProtocolError("invalid certificate", why="unexpected trailing bytes")
    inner, _ = _der_element(outer, 0x30)
    for tag in (0xA0, 0x02, 0x30, 0x30, 0x30, 0x30):  # version, serial, algorithm, issuer, validity, subject
        _, inner = _der_element(inner, tag)
    length = len(_SPKI_PREFIX) + 32
    if inner[: len(_SPKI_PREFIX)] != _SPKI_PREFIX or len(inner) < length:
        raise ProtocolError("the certificate does not contain an Ed25519 key")
    return inner[len(_SPKI_PREFIX) : length]


def check_certificate(certificate: bytes, public_key: bytes) -> None:
    """Check that a new member's certificate matches its key, is correctly self-signed, and loads in OpenSSL.

    Once admitted, a certificate that OpenSSL cannot parse would keep every member from building its trust store.

    Raises:
        ProtocolError: The certificate has another key, was modified, or cannot be parsed.
    """
    if certificate_public_key(certificate) != public_key:
        raise ProtocolError("the certificate does not match the key")
    if not _is_self_signed(certificate, VerifyKey(public_key)):
        raise ProtocolError("the certificate is corrupt", why="its signature is invalid")
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificate)
    except (ssl.SSLError, ValueError) as error:
        raise ProtocolError("the certificate is corrupt", why="the TLS library cannot parse it") from error


def _is_self_signed(certificate: bytes, key: VerifyKey) -> bool:
    """Return whether the certificate's self-signature is valid, which detects any modified bit."""
    outer, _ = _der_element(certificate, 0x30)
    _, rest = _der_element(outer, 0x30)
    signed = outer[: len(outer) - len(rest)]
    algorithm, rest = _der_element(rest, 0x30)
    signature, rest = _der_element(rest, 0x03)
    if rest or algorithm != _ED25519_OID or signature[:1] != b"\0":
        return False
    try:
        key.verify(signed, signature[1:])
    except BadSignatureError, ValueError:
        return False
    return True


def _der_element(encoded: bytes, tag: int) -> tuple[bytes, bytes]:
    """Return the content of the first DER element and the bytes after it. It must have `tag` and be under 64 KiB."""
    if len(encoded) < 2 or encoded[0] != tag:
        raise ProtocolError("invalid certificate", why="unexpected structure")
    length, start = encoded[1], 2
    if length & 0x80:
        size = length & 0x7F
        if size not in (1, 2) or len(encoded) < 2 + size:
            raise ProtocolError("invalid certificate", why="unexpected length")
        length, start = int.from_bytes(encoded[2 : 2 + size], "big"), 2 + size
    if len(encoded) < start + length:
        raise ProtocolError("invalid certificate", why="it is truncated")
    return encoded[start : start + length], encoded[start + length :]


def _in_domain(domain: bytes, message: bytes) -> bytes:
    """Prefix a message with its signing domain and that domain's length, so that domains cannot be confused."""
    if not 0 < len(domain) < 256:
        raise AssertionError("a signing domain has 1 to 255 bytes")
    return bytes([len(domain)]) + domain + message


def _identity(signing_key: SigningKey, certificate: bytes, path: Path) -> Identity:
    public_key = bytes(signing_key.verify_key)
    return Identity(node_id_of(public_key), public_key, certificate, path, signing_key)


def _self_signed(key: SigningKey, node_id: NodeId, serial: bytes = b"") -> bytes:
    """Build a self-signed certificate that presents the key in TLS and never expires."""
    content = _to_sign(bytes(key.verify_key), node_id, serial or secrets.token_bytes(SERIAL_BYTES))
    return _signed(content, key.sign(content).signature)


def _to_sign(public_key: bytes, node_id: NodeId, serial: bytes) -> bytes:
    name = _der(0x30, _der(0x31, _der(0x30, _COMMON_NAME_OID, _der(0x0C, node_id.encode()))))
    return _der(
        0x30,
        _der(0xA0, _der(0x02, b"\x02")),  # version 3
        _der(0x02, b"\x01" + serial),  # positive
        _der(0x30, _ED25519_OID),
        name,
        _der(0x30, _NOT_BEFORE, _NOT_AFTER),
        name,
        _SPKI_PREFIX + public_key,
        _der(0xA3, _der(0x30, _NO_AUTHORITY)),
    )


def _signed(content: bytes, signature: bytes) -> bytes:
    return _der(0x30, content, _der(0x30, _ED25519_OID), _der(0x03, b"\0" + signature))


def _der(tag: int, *parts: bytes) -> bytes:
    """Encode one DER element, which must be shorter than 64 KiB."""
    content = b"".join(parts)
    length = len(content)
    if length < 0x80:
        return bytes([tag, length]) + content
    size = 1 if length < 0x100 else 2
    return bytes([tag, 0x80 | size]) + length.to_bytes(size, "big") + content


def _to_pem(certificate: bytes, seed: bytes) -> str:
    key = base64.b64encode(_PKCS8_PREFIX + seed).decode()
    return f"{ssl.DER_cert_to_PEM_cert(certificate)}{_PEM_KEY_BEGIN}\n{key}\n{_PEM_KEY_END}\n"


def _from_pem(text: str, path: Path) -> tuple[bytes, bytes]:
    certificate_text, begin, rest = text.partition(_PEM_KEY_BEGIN)
    key_text, end, _ = rest.partition(_PEM_KEY_END)
    try:
        if not begin or not end:
            raise ValueError("no private key")
        certificate = ssl.PEM_cert_to_DER_cert(certificate_text.strip())
        key = base64.b64decode("".join(key_text.split()), validate=True)
        if key[: len(_PKCS8_PREFIX)] != _PKCS8_PREFIX or len(key) != len(_PKCS8_PREFIX) + 32:
            raise ValueError("not an Ed25519 key")
        if text != _to_pem(certificate, key[len(_PKCS8_PREFIX) :]):
            raise ValueError("the file was modified")  # OpenSSL also reads the file, and is stricter
    except ValueError as error:
        raise DamagedError(f"{path} is not a valid key file", why=str(error), hint=RESTORE) from error
    return certificate, key[len(_PKCS8_PREFIX) :]


def _write_secret(path: Path, text: str) -> None:
    """Write a file atomically and durably, with mode 0600."""
    temporary = path.with_suffix(".new")
    temporary.unlink(missing_ok=True)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="ascii") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.rename(path)
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
