"""Buckets and the objects in them."""

from __future__ import annotations

from typing import Literal, TypedDict


class Expiry(TypedDict):
    """What goes by itself of a bucket."""

    prefix: str  # of the keys that this is about; "": all
    after_s: int | None  # since it was put an object is removed; null: never
    old_after_s: int | None  # since another one took its place an old version is removed for good; null: never
    old_kept: int  # as many old versions of each object stay all the same


class Bucket(TypedDict):
    """A place for objects, with a key of its own."""

    name: str  # what it is called
    id: str  # what events, jobs and the log call it, for they never tell its name
    created_at: str  # when it was made: ISO 8601, UTC
    objects: int  # how many it holds
    group: int  # that agrees on its objects, 1 to 16; 0: the ledger, for it is older than groups
    old_versions: int  # what these were, and others that were removed
    versioning: Literal["never", "on", "off"]  # whether such are kept from now on; "never": and there are none
    expiry: list[Expiry]  # what goes by itself; each for another prefix
    size_bytes: int  # of all contents, those of old versions too
    quota_bytes: int | None  # how much that may be; null: as much as there is room for


class Buckets(TypedDict):
    """Every bucket."""

    buckets: list[Bucket]  # by name
    stale_groups: list[int]  # whose leaders did not answer: their buckets are as this node last knew them
    unavailable_groups: list[int]  # of which this node has no copy for now: their buckets are left out


class BucketChanged(TypedDict):
    """A bucket that was made, changed or removed."""

    name: str  # what it is, or was, called


class StoredObject(TypedDict):
    """An object, without its contents."""

    key: str  # by which it is found in its bucket
    size_bytes: int  # of its contents
    etag: str  # changes with the contents; the MD5 of them, in hex
    content_type: str  # as its writer has told
    modified_at: str  # when it was put: ISO 8601, UTC


class ObjectPage(TypedDict):
    """Some of a bucket's objects."""

    objects: list[StoredObject]  # by key
    prefixes: list[str]  # what several keys share up to the delimiter; each stands for all of them
    after: str  # to be asked for more with; "" if this is all


class ObjectVersion(TypedDict):
    """What an object is, or was."""

    key: str  # by which it is found in its bucket
    version: str  # its name; that of a version which was put while none were kept is "null"
    is_newest: bool  # it is what the object is now
    size_bytes: int | None  # of its contents; null: the object was removed then
    etag: str | None  # as of an object; null: the object was removed then
    modified_at: str  # when it was put, or removed: ISO 8601, UTC


class VersionPage(TypedDict):
    """Some of the versions of a bucket's objects."""

    versions: list[ObjectVersion]  # by key, later ones first
    after: str  # to be asked for more with; "" if this is all


class ObjectRestored(TypedDict):
    """An object that is again what it was."""

    bucket: str  # it is in
    key: str  # it has
    version: str  # that it is a copy of


class ObjectRemoved(TypedDict):
    """An object that was removed."""

    bucket: str  # it was in
    key: str  # it had


class Share(TypedDict):
    """A link that lets whoever has it read an object."""

    url: str  # on this node; any other one answers it as well
    expires_at: str  # from when on it is refused: ISO 8601, UTC


class HolderState(TypedDict):
    """A node that holds copies."""

    node: str  # its name
    zone: str  # copies lie in different ones as far as there are
    partitions: int  # of the 1,024 into which all files fall, those that it holds
    awaited: int  # partitions that it will hold, and does not have yet
    awaited_bytes: int  # how much these are, roughly: partitions are about equal
    missing: int  # copies that others have found missing there, and still have to give
    answers: bool  # False: its partitions may have a copy less, until it is back or they were made anew elsewhere


class GroupState(TypedDict):
    """One of the Raft groups that agree on which objects there are, as this node's copy of it has it."""

    group: int  # 1 to 16; a bucket's name says which one it lies in
    leader: str | None  # its name; null: there is none, or this node only copies and has not asked lately
    voters: list[str]  # by name
    moving: bool  # they are not yet those that the ring gives it, or one has lost its memory
    asleep: bool  # here: it has no timer
    index: int  # of the last entry that is applied here


class Groups(TypedDict):
    """The groups that a bucket was ever made in."""

    groups: list[GroupState]  # by their numbers


class Rekeying(TypedDict):
    """What is sealed anew from now on, in the background."""

    buckets: list[str]  # whose objects older keys open
    objects: int  # that they do
    unavailable_groups: list[int]  # of which this node has no copy for now: their buckets are left out


class LostObject(TypedDict):
    """One that needs a piece which no trusted node has that answers."""

    bucket: str  # its name
    key: str  # in that bucket
    version: str | None  # null: the object as it is now


class FilesChecked(TypedDict):
    """What a count of all copies has found so far."""

    objects: int  # that were looked at, old versions included
    pieces: int  # that these need; small objects lie in the index, and need none
    short: int  # pieces with fewer copies than the nodes that answer could have
    lost: int  # objects that cannot be read
    named: list[LostObject]  # the first thousand of those, in the last line
    unchecked: int  # other objects, whose list of pieces could not be read this time
    stale_groups: list[int]  # without a quorum: their objects are those that this node last knew
    silent: list[str]  # trusted nodes that have not answered: they may have more
    done: bool  # this is the last line


class FilesStatus(TypedDict):
    """How well files are kept, as this node sees it."""

    copies: int  # that each piece is to have
    holders: list[HolderState]  # which nodes hold them now, or will
    groups: list[GroupState]  # those that a bucket was ever made in
    moving: int  # partitions of which a copy is on its way to another node
    pieces_here: int  # copies on this node
    bytes_here: int  # that they take
    missing: int  # copies that any node has found missing on another one, and still has to give
    lost: int  # objects with a piece that nobody had, when this node counted last
    done_in_s: int | None  # for those and all moves, at their pace; null: not known yet, stuck, or a holder is silent
    on_guests: int  # copies that nodes which are not trusted had of these when they were last asked for proofs
    damaged: int  # pieces on this node's disk that were not what they were, since its start
    under_old_keys: int  # objects that keys open which a removed node may know
    unavailable_groups: list[int]  # of which this node has no copy for now: their buckets are not counted
