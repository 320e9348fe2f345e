"""User-facing text for the refusals of replicated state machines.

The result of a log entry is replicated state: a session keeps it, so that a retried request gets the same answer.
Nodes of different versions must compute the same bytes, so the text of an existing `Refused` never changes. It is
translated here instead, when it becomes an error. A new refusal needs no entry: write it in plain English.
"""

from __future__ import annotations

import re
from functools import cache

from consensus.ledger.ledger_entries import Refused
from mesh.errors import FreecloudError, Kind, rebuild

WORDING = {
    # Members and invites
    "this mesh exists already": "the mesh already exists",
    "only a member invites, and in its own name": "an invite must be issued by the member that requests it",
    "{} may not invite": "node {} is not allowed to create invites",
    "an invite has 1 to {} uses": "an invite must allow 1 to {} uses",
    "an invite expires in the future and within 30 days": "an invite must expire within the next 30 days",
    "this invite exists already": "the invite already exists",
    "the node's id is not the hash of its key": "the node's id does not match its public key",
    "this mesh knows no such invite": "the invite token is not known to this mesh",
    "ask for a new token": "create a new token with `freecloud invite`",
    "a removed key never comes back": "a removed node cannot rejoin with the same identity",
    "the new node's program is too old": "the new node's version is too old",
    "the mesh uses feature level {}, it knows {}": "the mesh uses feature level {}, and the node supports level {}",
    "the mesh has {} members": "the mesh has reached its limit of {} members",
    "this invite was voided": "this invite was revoked",
    "its one use is spent": "it was valid for one join",
    "its {} uses are spent": "it was valid for {} joins",
    "another node was, at the same moment": "another node was removed at the same time",
    "this node is not a member of the mesh (any more)": "this node is not a member of the mesh, or was removed",
    "a node registers its own start only": "a node cannot register the boot of another node",
    "{} comes back from a copy of its home": "{} was started from a copy of its state directory",
    "{} has another log than the mesh knows": "the Raft log of {} is not the one registered with the mesh",
    "its log was begun anew since": "the node has registered a new Raft log since",
    "start {}, known is {}": "this is boot {}, and the mesh has registered boot {}",
    "{} comes back with old state": "{} was started with outdated state",
    "{} is running already": "{} is already running",
    "another copy of this home started first": "another copy of its state directory was started first",
    "only a trusted member proposes": "only a trusted node can change the cluster state",
    "not every member knows level {}": "some nodes do not support feature level {}",
    "that epoch is past": "the mesh has already been recovered",
    "look again and decide anew": "check the current state, then try again",
    # Keys, tokens and secrets
    "the {} key was rotated meanwhile": "the {} key was rotated by another request",
    "next is generation {}": "the next key generation is {}",
    "the newest key stays": "cannot drop the newest key",
    "this was sealed under an old key": "the data was encrypted with an outdated key",
    "a node was removed, or joined, that changed the mesh's keys": "the keys were rotated after a membership change",
    "seal it anew": "try again",
    "this token exists already": "the token already exists",
    "the mesh has {} API tokens": "the mesh has reached its limit of {} API tokens",
    "revoke one that is not used": "revoke an unused token",
    "the secret {} was not sealed anew": "cannot re-encrypt secret {}",
    "it was set or removed meanwhile": "another request changed or removed it",
    "generation {} is gone": "key generation {} is not available",
    "a secret has at most {} bytes": "a secret cannot be larger than {} bytes",
    "the mesh has {} secrets": "the mesh has reached its limit of {} secrets",
    # Apps
    "{} was deployed meanwhile": "{} was deployed by another request",
    "an app has 0 to {} replicas": "an app must have 0 to {} replicas",
    "its replicas have not all been taken away": "some of its replicas have not stopped yet",
    "the mesh has {} apps": "the mesh has reached its limit of {} apps",
    "it was changed meanwhile": "another request changed it",
    "{} was removed or changed meanwhile": "{} was removed or changed by another request",
    "{} was changed meanwhile": "{} was changed by another request",
    "{} was placed meanwhile": "a replica of {} was scheduled by another request",
    "that node takes nothing now": "the node is down, draining or removed",
    "{} was assigned anew": "replica {} was reassigned",
    # Buckets and objects
    "there is a bucket {} already": "bucket {} already exists",
    "1 objects are in it": "it contains 1 object",
    "1 objects are in it, and 1 old versions": "it contains 1 object and 1 old version",
    "1 objects are in it, and {} old versions": "it contains 1 object and {} old versions",
    "{} objects are in it, and 1 old versions": "it contains {} objects and 1 old version",
    "see `freecloud storage versions --bucket {}`; `freecloud storage rm --all-versions` removes them": (
        "see `freecloud storage versions --bucket {}`; `freecloud storage rb --old-versions` deletes the old ones"
    ),
    "{} objects are in it": "it contains {} objects",
    "{} objects are in it, and {} old versions": "it contains {} objects and {} old versions",
    "{} cannot be a bucket's name": "invalid bucket name {}",
    "3 to 63 of a-z, 0-9 and -, with no - at its ends": (
        "use 3 to 63 lowercase letters, digits and hyphens, with no hyphen at either end"
    ),
    "their names and places may take {} MiB": "object keys and metadata are limited to {} MiB",
    "the bucket {} has no room for this": "the upload would exceed the quota of bucket {}",
    "remove something, old versions too, or see {}": "delete objects or old versions, or see {}",
    "no bucket can have this quota": "invalid bucket quota",
    "it is 0 to {} bytes": "it must be 0 to {} bytes",
    "new buckets lie in groups of their own": "the mesh was upgraded while the bucket was being created",
    "this cannot be an object's key": "invalid object key",
    "it has {} bytes, and may have 1 to {}": "it is {} bytes long, and must be 1 to {}",
    "it holds a control character": "it contains a control character",
    "this cannot be an object's contents": "invalid object record",
    "no bucket holds {} bytes more": "the bucket cannot grow by {} bytes",
    "no key has the number {}": "invalid key generation {}",
    "its list of chunks has {} bytes, and may have {}": "its chunk list is {} bytes long, and the limit is {}",
    "the object {} was not sealed anew": "cannot re-encrypt object {}",
    "it says that the object was removed": "it is a delete marker",
    "a bucket cannot forget that it kept versions": "cannot reset versioning on a bucket that has used it",
    "it can keep no more of them": "versioning can only be suspended",
    "the object is not the one that was expected": "the object does not match the expected ETag",
    "there is none": "the object does not exist",
    "its tag is {}": "its ETag is {}",
    "there is such an object already": "the object already exists",
    "no bucket can have this expiry": "invalid expiry rules",
    "it has {} rules, and may have {}": "there are {} rules, and the limit is {}",
    "two rules are for one prefix": "two rules have the same prefix",
    "a prefix is the beginning of a key: it has {} bytes, and may have 1 to {}": (
        "a prefix is {} bytes long, and the limit is {}"
    ),
    "a prefix is the beginning of a key: it holds a control character": "a prefix contains a control character",
    "an object stays for a second to 100 years": "objects must expire after 1 second to 100 years",
    "an old version stays for 0 seconds to 100 years": "old versions must expire after 0 seconds to 100 years",
    "0 to {} old versions are kept": "the number of old versions to keep must be 0 to {}",
}
"""Stored text, and what the user sees; `{}` stands for a name or a number. The first match applies."""

PATTERN_CHARACTERS_MAX = 8192
"""Longer text is left as it is, which bounds the time to match it."""


def error_of(refusal: Refused) -> FreecloudError:
    """Turn a state machine's refusal of an entry into a user-facing error. SQL errors keep PostgreSQL's wording."""
    texts = refusal.what, refusal.why, refusal.hint
    what, why, hint = texts if refusal.code.startswith("sql.") else map(plain, texts)
    if refusal.code == "conflict" and what.endswith(" already exists"):
        hint = ""  # the stored hint says to try again, which cannot help
    return rebuild(refusal.code, Kind(refusal.kind), what, why, hint)


def plain(stored: str) -> str:
    """Translate a state machine's stored error text into its user-facing wording. Unknown text is returned as is."""
    if len(stored) <= PATTERN_CHARACTERS_MAX:
        for pattern, wording in _patterns():
            if found := pattern.fullmatch(stored):
                return wording.format(*found.groups())
    return stored


@cache
def _patterns() -> list[tuple[re.Pattern[str], str]]:
    return [(re.compile("(.+)".join(map(re.escape, old.split("{}")))), new) for old, new in WORDING.items()]
