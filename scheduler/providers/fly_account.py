"""Fly.io's two APIs, its kinds of token, and the calls that concern an account."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, ExhaustedError, FreecloudError, MissingError, RefusedError, UsageError
from scheduler.providers.adapter import Account, TokenInfo, TokenIssuer, Workspace
from scheduler.providers.api import ProviderApi, Reply

MACHINES_URL = "https://api.machines.dev/v1"
ACCOUNTS_URL = "https://api.fly.io"
MACAROON_PREFIXES = ("fm2_", "fm1r_", "fm1a_")
NO_CAPACITY = re.compile(r"no capacity|insufficient (capacity|memory|resources|cpus?)|could not reserve", re.IGNORECASE)

TOKEN_EXPIRY = "8760h"
"""A year. The token that a rotation creates cannot create the next, so it must last until its user replaces it."""

PAGE = "pageInfo { hasNextPage endCursor }"
VIEWER = "query Viewer { viewer { email } }"
ORGANIZATIONS = f"""
query Organizations($after: String) {{
  organizations(first: 100, after: $after) {{ nodes {{ id slug rawSlug name type }} {PAGE} }}
}}"""
TOKENS = f"""
query Tokens($slug: String!, $after: String) {{
  organization(slug: $slug) {{
    limitedAccessTokens(first: 100, after: $after) {{ nodes {{ id name revokedAt }} {PAGE} }}
  }}
}}"""
CREATE_TOKEN = """
mutation CreateToken($input: CreateLimitedAccessTokenInput!) {
  createLimitedAccessToken(input: $input) { limitedAccessToken { id tokenHeader } }
}"""
DELETE_TOKEN = """
mutation DeleteToken($input: DeleteLimitedAccessTokenInput!) {
  deleteLimitedAccessToken(input: $input) { clientMutationId }
}"""


@dataclass(frozen=True, slots=True)
class Organization:
    id: str
    slug: str  # "personal" for each user's own organization
    raw_slug: str  # unique across Fly.io
    name: str
    is_personal: bool


class FlyApi(ProviderApi):
    """The HTTP client for Fly.io. It classifies errors by their body where the HTTP status is misleading."""

    def error(self, action: str, reply: Reply, is_unknown: bool = False) -> FreecloudError:
        error = super().error(action, reply, is_unknown)
        status = reply.data.get("status") if isinstance(reply.data, dict) else None
        if status == "insufficient_capacity" or NO_CAPACITY.search(error.why):
            what, hint = f"cannot {action} at Fly.io", "choose another --region, or try again later"
            return ExhaustedError(what, why=f"the region is full: {error.why}", hint=hint, code="provider.capacity")
        if status == "name_taken" or (not status and "already been taken" in error.why):
            return ConflictError(error.what, why=error.why, code="provider.conflict")
        if reply.status == 401 and "not authorized to" in error.why.lower():
            return super().error(action, Reply(403, reply.headers, reply.data))
        if 400 <= reply.status < 429 and re.search("payment (information|method)|credit card|trial has", error.why):
            return super().error(action, Reply(402, reply.headers, reply.data))
        return error


class FlyAccount(TokenIssuer):
    """The client for a Fly.io account: identifies the user, and creates, lists and revokes API tokens.

    It accepts macaroon tokens, with or without their scheme prefix, and Fly.io's older tokens. `workspace` is an
    organization's slug.
    """

    def __init__(self, token: Callable[[], str], workspace: str = "") -> None:
        self._machines = FlyApi("fly", MACHINES_URL, lambda: authorization(token(), only_macaroons=True))
        # If only the Machines API is replaced, the token must not go to the real accounts API.
        is_replaced = self._machines.base_url != MACHINES_URL
        url = self._machines.base_url.removesuffix("/v1") if is_replaced else ACCOUNTS_URL
        self._accounts = FlyApi("fly", url, lambda: authorization(token()), "GRAPHQL_API")
        self._token = token
        self._workspace = workspace
        self._chosen: Organization | None = None

    def whoami(self) -> Account:
        action = "check the token"
        with self._accounts.reading(action):
            email = str(self._graphql(action, VIEWER)["viewer"]["email"])
        organizations = self._organizations(action)
        is_limited = email.endswith("@tokens.fly.io")  # the address of a token that has no user
        name = f"a token of {organizations[0].name}" if is_limited and organizations else email
        return Account(name, tuple(Workspace(each.raw_slug, each.name) for each in organizations), is_limited)

    def create_token(self, name: str) -> TokenInfo:
        action = "create a token"
        wanted = {"name": name, "profile": "deploy_organization", "profileParams": {}, "expiry": TOKEN_EXPIRY}
        wanted["organizationId"] = self._organization().id
        try:
            data = self._graphql(action, CREATE_TOKEN, input=wanted)
        except RefusedError as error:
            if error.stable_code == "provider.forbidden":
                error.why = "Fly.io does not let an organization or deploy token create tokens"
                error.hint = "run `fly tokens create org`, and give its token to `freecloud auth login --provider fly`"
            raise
        with self._accounts.reading(action):
            token = data["createLimitedAccessToken"]["limitedAccessToken"]
            return TokenInfo(str(token["id"]), name, token["tokenHeader"].strip())

    def list_tokens(self) -> Sequence[TokenInfo]:
        action = "list the tokens"
        with self._accounts.reading(action):
            listed = self._list(action, TOKENS, ("organization", "limitedAccessTokens"), slug=self._organization().slug)
            return [TokenInfo(str(token["id"]), str(token["name"])) for token in listed if not token["revokedAt"]]

    def current_token_id(self) -> str:
        action = "identify the token"
        if not authorization(self._token()).startswith("FlyV1 "):
            return ""
        reply = self._machines.request("GET", "/tokens/current", action)
        with self._machines.reading(action):
            ids = {token.get("token_id") for token in reply.data.get("tokens") or ()}
        matches = [token.id for token in self.list_tokens() if token.id in ids]
        return matches[0] if len(matches) == 1 else ""

    def revoke_token(self, token_id: str) -> None:
        if any(token.id == token_id for token in self.list_tokens()):
            with suppress(MissingError):
                self._graphql("revoke a token", DELETE_TOKEN, input={"id": token_id})

    def _organization(self) -> Organization:
        if self._chosen is None:
            known = self._organizations("find the organization")
            chosen = [each for each in known if self._workspace in ("", each.raw_slug, each.slug, each.id)]
            if not chosen:
                name = f" {self._workspace[:60]!r}" if self._workspace else ""
                slugs = self._accounts.clean(", ".join(each.raw_slug for each in known))
                hint = f"choose one of {slugs} with --workspace" if known else "run `fly tokens create org` for a token"
                raise UsageError(f"this Fly.io token reaches no organization{name}", hint=hint)
            self._chosen = chosen[0]
        return self._chosen

    def _organizations(self, action: str) -> list[Organization]:
        with self._accounts.reading(action):
            known = [
                Organization(node["id"], node["slug"], node["rawSlug"], node["name"], node["type"] == "PERSONAL")
                for node in self._list(action, ORGANIZATIONS, ("organizations",))
            ]
        return sorted(known, key=lambda each: not each.is_personal)

    def _graphql(self, action: str, document: str, **variables: Any) -> Any:
        return self._accounts.graphql("/graphql", action, document, **variables)

    def _list(self, action: str, document: str, path: Sequence[str], **variables: Any) -> Iterator[Any]:
        """Yield the nodes of all pages of the connection at `path`."""
        after = None
        for _ in self._accounts.pages(action):
            page = self._graphql(action, document, after=after, **variables)
            for key in path:
                page = page[key]
            yield from filter(None, page["nodes"] or ())
            if not page["pageInfo"]["hasNextPage"]:
                return
            if page["pageInfo"]["endCursor"] in (None, after):
                raise self._accounts.bad_answer(action, "a page promises another, but has no new cursor")
            after = page["pageInfo"]["endCursor"]


def authorization(token: str, *, only_macaroons: bool = False) -> str:
    """Return a token with the scheme that its kind needs. `fly auth token` prints both kinds, joined by commas."""
    parts = [part.strip() for part in re.sub(r"^((bearer|flyv1)\s+)+", "", token.strip(), flags=re.I).split(",")]
    macaroons = [part for part in parts if part.startswith(MACAROON_PREFIXES)]
    if not macaroons:
        return ",".join(parts)
    return "FlyV1 " + ",".join(macaroons if only_macaroons else parts)
