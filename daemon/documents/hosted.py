"""Hosted nodes."""

from __future__ import annotations

from typing import Literal, TypedDict


class HostedVariables(TypedDict):
    """Environment variables for the container of a hosted node."""

    name: str  # Node name
    id: str  # Node id
    url: str  # Public URL of the container
    variables: dict[str, str]  # FREECLOUD_MEMBERS, and for a new node FREECLOUD_IDENTITY, which is shown only once
    notices: list[str]  # Warnings, one sentence each


class NodeSource(TypedDict):
    """The container image or Git repository that a node at a hosting provider runs.

    At most one of `image` and `repo` is set. With neither, the source was uploaded to the provider.
    """

    image: str  # Container image
    repo: str  # HTTPS URL of a public Git repository
    ref: str  # Branch or commit; empty for the default branch


class NodeService(TypedDict):
    """A container service that `nodes add` created, or began to create, at a hosting provider to run a node."""

    name: str  # Node name
    id: str  # Node id; it changes when an unfinished add deploys the service again
    state: Literal["creating", "deploying", "connected", "orphaned"]  # Connected: at least once; orphaned: no member
    provider: str  # Provider name
    workspace: str  # Id of the workspace, team or organization that has the service
    owner: str  # Account and workspace, for display
    service_name: str  # Its name at the provider
    service_id: str  # Its id at the provider; empty until the provider has confirmed it
    url: str  # Public URL; empty until the provider has confirmed it
    source: NodeSource  # The code that it runs
    source_given: bool  # Whether the user chose the source for this node
    name_given: bool  # Whether the user chose the name
    region: str  # Empty for the provider's default
    plan: str  # Empty for the free or smallest plan
    zone: str  # Failure domain; may be empty
    labels: list[str]  # The labels that it was added with, each as K=V
    sleeps: bool  # Whether the provider stops it while it is idle
    outdated: bool  # Whether its version of freecloud lacks features that the mesh uses
    revision: int  # Grows with each change of this record
    age_s: float  # Seconds since that change


class NodeServices(TypedDict):
    """The container services that run this mesh's nodes at hosting providers."""

    services: list[NodeService]  # Sorted by node name
    sources: list[NodeSource]  # The last image and repository that a user chose, the newer one first
    prefix: str  # The start of each service's name; the node name follows
    uploads: bool  # Always true: the source of a service may be uploaded


class ServiceReserved(TypedDict):
    """The record made before a node's container is created at a hosting provider, with its environment variables."""

    service: NodeService  # The record
    variables: dict[str, str]  # The service's variables; FREECLOUD_IDENTITY is shown only once


class ServiceLock(TypedDict):
    """Whether a client got the lock that lets one command at a time create or delete services at hosting providers."""

    held: bool  # False while another client has the lock


class NodeAdded(NodeService):
    """The result of `nodes add` at a provider."""

    existed: bool  # Whether the node was already in the mesh, so that nothing was created
    notices: list[str]  # Warnings, one sentence each


class NodeDeleted(TypedDict):
    """The result of `nodes remove`, including the containers that it deleted or updated at hosting providers."""

    name: str  # Node name
    id: str  # Node id
    notices: list[str]  # What is left to do, one sentence each
    deleted_service: str | None  # Name of the provider's service that was deleted
    refreshed: list[str]  # Hosted nodes that got a new FREECLOUD_MEMBERS


class NodeBucket(TypedDict):
    """The bucket from which a standalone node starts its apps."""

    remote: str  # Name of the remote
    folder: str  # Random name of the node's folder there
    public_url: str | None  # Where the container reads the bucket; null if it has a read-only credential
    state: Literal["current", "behind", "failing"]  # Current: after a wipe, the node would follow its present orders
    reason: str  # Why it is not current; otherwise empty
    saved_apps: list[str]  # Apps on the node that start without building
    unsaved_apps: list[str]  # Apps on the node whose build is not in the bucket
    size_bytes: int  # Size of its sources and builds


class Standalone(TypedDict):
    """Whether a hosted node starts from a bucket."""

    name: str  # Node name
    id: str  # Node id
    bucket: NodeBucket | None  # Null unless the node is standalone
    variables: dict[str, str]  # To be set on the container after a change; the command adds FREECLOUD_STANDALONE
    notices: list[str]  # Warnings, one sentence each
