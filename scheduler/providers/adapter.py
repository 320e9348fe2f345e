"""The interfaces that the API clients of hosting providers, such as Fly.io and Vercel, implement.

Each provider's module has a class `ADAPTER(token, workspace)`. Its methods block, and raise the errors that
`scheduler.providers.api` describes. Text in their results comes from the provider, and is not safe for a terminal.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from pathlib import Path
from typing import Literal

from mesh.dataclass import dataclass

NODE_PORT = 8080
"""The port of the node image when the provider sets no PORT."""

VISITOR_HEADER = "FREECLOUD_VISITOR_HEADER"
"""The variable that tells a node which header its provider's edge overwrites with the visitor's address."""


@dataclass(frozen=True, slots=True)
class Workspace:
    """A workspace, team or organization in a user's account at a hosting provider."""

    id: str
    name: str


@dataclass(frozen=True, slots=True)
class Account:
    name: str  # an email address, or what else identifies the token's owner
    workspaces: tuple[Workspace, ...]  # the default one first
    is_limited: bool = False  # the token cannot create tokens, although other tokens of its provider can


@dataclass(frozen=True, slots=True)
class ServiceSpec:
    """The settings for creating a container service that runs one freecloud node at a hosting provider.

    Exactly one of `image`, `repo` and `context` is set.
    """

    name: str  # "fc-", eight characters of the mesh id, "-", and the node's name
    variables: Mapping[str, str] = field(repr=False)
    image: str = ""
    repo: str = ""  # an HTTPS URL of a public Git repository with a Dockerfile at its root
    ref: str = ""  # a branch or a commit; empty for the default branch
    region: str = ""
    plan: str = ""  # empty for the free or smallest plan
    service_id: str = ""  # of the service that an earlier attempt created, which its owner may have renamed
    context: bytes = field(default=b"", repr=False)  # a gzipped tar archive with a Dockerfile at its root


@dataclass(frozen=True, slots=True)
class Service:
    id: str
    name: str
    url: str  # empty if its creation was interrupted before it got one


@dataclass(frozen=True, slots=True)
class Deployment:
    """The state of a service's newest deployment at a hosting provider; "none" if no deployment was started."""

    state: Literal["none", "queued", "building", "starting", "live", "failed", "suspended"]
    detail: str = ""  # the provider's own word for the state, or its reason for a failure


@dataclass(frozen=True, slots=True)
class LogLine:
    at_ms: int
    text: str


@dataclass(frozen=True, slots=True)
class TokenInfo:
    id: str
    name: str
    secret: str = field(default="", repr=False)  # set only by `create_token`


@dataclass(frozen=True, slots=True)
class Site:
    id: str
    url: str  # may be empty, except in the result of `publish`


class Adapter(ABC):
    """The base class of hosting providers' API clients.

    Each acts in one workspace (team or organization). An empty `workspace` means the account's default one.
    """

    @abstractmethod
    def whoami(self) -> Account:
        """Check the token, and return its owner."""


class NodeHost(Adapter):
    """The client interface of a hosting provider that can run freecloud nodes as containers."""

    poll_s_max = 10.0
    """A caller that waits for a deployment backs off to this interval, which stays within the rate limit."""

    @abstractmethod
    def check(self, spec: ServiceSpec) -> str:
        """Return a sentence on what the service may cost, or "" if it is free. Raise UsageError if it cannot run."""

    @abstractmethod
    def find(self, name: str) -> Service | None:
        """Return the service with exactly this name."""

    @abstractmethod
    def create(self, spec: ServiceSpec) -> Service:
        """Make the service match `spec`, give it a URL and start a deployment, without waiting for that.

        A call after an interrupted or a complete one reuses what exists, and never makes a second service.
        """

    @abstractmethod
    def deployment(self, service: Service) -> Deployment: ...

    @abstractmethod
    def set_env(self, service: Service, variables: Mapping[str, str]) -> None:
        """Set these variables, keep the others, and restart the service with them."""

    @abstractmethod
    def logs(self, service: Service, since_ms: int, *, build: bool = False) -> Sequence[LogLine]:
        """Return up to 100 of the newest lines since a time, oldest first. This sends nothing to the container."""

    @abstractmethod
    def delete(self, name: str, service_id: str = "") -> bool:
        """Delete all that `create` made for this name, also after an interrupted call.

        The id finds a service that was renamed or moved. Return whether there was a service.
        """


class StaticHost(Adapter):
    """The client interface of a hosting provider that publishes static websites."""

    @abstractmethod
    def select_workspace(self, preferred: str = "") -> str:
        """Act in the workspace with this id if the token reaches it, or else in the adapter's. Return the id in use."""

    @abstractmethod
    def check_files(self, files: Mapping[str, Path]) -> None:
        """Raise UsageError if the provider cannot serve these files, given by URL path. This sends no request."""

    @abstractmethod
    def find_site(self, name: str, site_id: str = "") -> Site | None:
        """Return the site with this id or, without an id, the workspace's site with exactly this name."""

    @abstractmethod
    def create_site(self, name: str) -> Site:
        """Create an empty site. Raise ConflictError with the code site.name-taken if the name is in use."""

    @abstractmethod
    def publish(
        self,
        name: str,
        files: Mapping[str, Path],
        progress: Callable[[str], None],
        *,
        spa: bool = False,
        site_id: str = "",
    ) -> Site:
        """Upload the files that the provider lacks, and wait until they are served.

        Args:
            spa: Whether unknown pages get index.html.
            site_id: Without it, the site is found by name, and created if it is missing.
        """

    @abstractmethod
    def delete_site(self, name: str, site_id: str = "") -> None:
        """Delete the site that `find_site` would return, if it exists."""


class TokenIssuer(Adapter):
    """A provider whose API can create and revoke API tokens."""

    @abstractmethod
    def create_token(self, name: str) -> TokenInfo:
        """Create a token that reaches no further than the current one."""

    @abstractmethod
    def list_tokens(self) -> Sequence[TokenInfo]: ...

    @abstractmethod
    def current_token_id(self) -> str:
        """Return the id of the token in use, or "" if the provider does not tell it unambiguously."""

    @abstractmethod
    def revoke_token(self, token_id: str) -> None:
        """Revoke a token, unless that has happened already."""
