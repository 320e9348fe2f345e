"""Railway's GraphQL endpoint, its kinds of token, and the calls that concern an account."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from mesh.errors import ExhaustedError, FailedError, FreecloudError, MissingError, RefusedError, UsageError
from scheduler.providers.adapter import Account, TokenInfo, TokenIssuer, Workspace
from scheduler.providers.api import ProviderApi, Reply

BASE_URL = "https://backboard.railway.com"
PATH = "/graphql/v2"
PAGE = "pageInfo { hasNextPage endCursor }"

USER = "query User { me { email workspaces { id name } } }"
SCOPE = "query Scope { apiToken { workspaces { id name } } }"
PROJECT_TOKEN = "query ProjectToken { projectToken { projectId } }"
TOKENS = (
    "query Tokens($after: String) { apiTokens(first: 100, after: $after) "
    f"{{ edges {{ node {{ id name displayToken }} }} {PAGE} }} }}"
)
CREATE_TOKEN = "mutation CreateToken($input: ApiTokenCreateInput!) { apiTokenCreate(input: $input) }"
DELETE_TOKEN = "mutation DeleteToken($id: String!) { apiTokenDelete(id: $id) }"

PEAK_HINT = "the free plan cannot deploy from 8:00 to 20:00 in a region's local time; wait, or choose another --region"
LINK_HINT = (
    "Railway builds a repository only for an account that is linked to GitHub; link yours and pass a fork with --repo, "
    "or pass none of --repo, --ref and --image to upload this copy of freecloud"
)
SHOWN_CHARS_MIN = 4


class NotAuthorized(RefusedError):
    """Railway's "not authorized" error, which means either an invalid token or a missing permission."""


class RailwayApi(ProviderApi):
    """The HTTP client for Railway's API. It classifies the errors that only their message text identifies."""

    def error(self, action: str, reply: Reply, is_unknown: bool = False) -> FreecloudError:
        error = super().error(action, reply, is_unknown)
        said = error.why.lower()
        if reply.status == 401 and not reply.headers:  # only a GraphQL error has no headers
            return NotAuthorized(error.what, why=error.why, hint=error.hint, code=error.stable_code)
        if "access to the repo" in said:
            return RefusedError(error.what, why=error.why, hint=LINK_HINT, code="provider.forbidden")
        if reply.status != 400:
            return error
        if "too quickly" in said:
            return ExhaustedError(error.what, why=error.why, hint="try again in a minute", code="provider.rate-limit")
        if "peak hours" in said:
            return FailedError(error.what, why=error.why, hint=PEAK_HINT, code=error.stable_code)
        if re.search("provision limit|trial has expired|select a plan", said):
            hint = "delete another project, or upgrade the workspace's plan"
            return RefusedError(error.what, why=error.why, hint=hint, code="provider.payment")
        return error


class RailwayAccount(TokenIssuer):
    """The client for a Railway account: identifies the user, and creates, lists and revokes API tokens.

    It accepts account, workspace and OAuth tokens. Only an account token can create tokens.
    """

    def __init__(self, token: Callable[[], str], workspace: str = "") -> None:
        self._api = RailwayApi("railway", BASE_URL, token)
        self._token = token
        self._workspace = workspace

    def whoami(self) -> Account:
        action = "check the token"
        try:
            data = self._api.graphql(PATH, action, USER)
        except NotAuthorized:
            workspaces = self._token_workspaces(action)
            name = f"a token of {workspaces[0].name}" if workspaces else "a workspace token"
            return Account(name, workspaces, is_limited=True)
        with self._api.reading(action):
            return Account(str(data["me"]["email"]), _workspaces(data["me"]))

    def create_token(self, name: str) -> TokenInfo:
        action = "create a token"
        earlier = {token["id"] for token in self._tokens(action)}
        data = self._run(action, CREATE_TOKEN, input={"name": name})
        with self._api.reading(action):
            secret = data["apiTokenCreate"].strip()
        self._api.hide(secret)
        created = [token for token in self._tokens(action) if token["name"] == name and token["id"] not in earlier]
        if len(created) > 1:
            created = [token for token in created if _is_shown_as(secret, token["displayToken"])]
        if len(created) != 1:
            raise self._api.bad_answer(action, f"its list of tokens has {len(created)} new ones named {name}")
        return TokenInfo(created[0]["id"], name, secret)

    def list_tokens(self) -> Sequence[TokenInfo]:
        return [TokenInfo(token["id"], token["name"]) for token in self._tokens("list the tokens")]

    def current_token_id(self) -> str:
        try:
            tokens = self._tokens("identify the token")
        except NotAuthorized as error:
            if error.stable_code != "provider.forbidden":
                raise
            return ""
        secret = self._token()
        matches = [token["id"] for token in tokens if _is_shown_as(secret, token["displayToken"])]
        return matches[0] if len(matches) == 1 else ""

    def revoke_token(self, token_id: str) -> None:
        action = "revoke a token"
        if any(token["id"] == token_id for token in self._tokens(action)):
            self._delete(action, DELETE_TOKEN, id=token_id)

    def _tokens(self, action: str) -> list[dict[str, str]]:
        try:
            with self._api.reading(action):
                nodes = self._list(action, TOKENS, ("apiTokens",))
                return [{key: str(node[key]) for key in ("id", "name", "displayToken")} for node in nodes]
        except NotAuthorized as error:
            if error.stable_code == "provider.forbidden":
                error.hint = "only an account token, created with no workspace, can manage tokens"
            raise

    def _token_workspaces(self, action: str) -> tuple[Workspace, ...]:
        """Return the workspaces of a token that has no user."""
        try:
            data = self._api.graphql(PATH, action, SCOPE)
        except NotAuthorized:
            if not self._is_project_token(action):
                raise
            raise RefusedError(
                "cannot use a Railway project token",
                why="it reaches one environment, and cannot create the mesh's project",
                hint=f"create an account or workspace token at {self._api.provider.token_page}",
                code="provider.forbidden",
            ) from None
        with self._api.reading(action):
            return _workspaces(data["apiToken"])

    def _is_project_token(self, action: str) -> bool:
        api, headers = RailwayApi("railway", BASE_URL, None), {"Project-Access-Token": self._token()}
        api.hide(*headers.values())
        body = {"query": PROJECT_TOKEN, "variables": {}}
        reply = api.request("POST", PATH, action, body=body, headers=headers, accept=(400, 401, 403), repeatable=True)
        return reply.status == 200 and isinstance(reply.data, dict) and not reply.data.get("errors")

    def _workspace_id(self) -> str:
        if not self._workspace:
            workspaces = self.whoami().workspaces
            if not workspaces:
                hint = "run `freecloud auth login --provider railway`, and grant access to a workspace"
                raise UsageError("this Railway login reaches no workspace", hint=hint)
            self._workspace = workspaces[0].id
        return self._workspace

    def _run(self, action: str, document: str, *, repeatable: bool | None = None, **variables: Any) -> Any:
        """Run a document. After "Not Authorized", a check of the token tells a dead one from a missing permission."""
        try:
            return self._api.graphql(PATH, action, document, repeatable=repeatable, **variables)
        except NotAuthorized as error:
            self.whoami()
            hint = "check --workspace and your role there, or run `freecloud auth login --provider railway` again"
            raise NotAuthorized(error.what, why="permission denied", hint=hint, code="provider.forbidden") from None

    def _delete(self, action: str, document: str, **variables: Any) -> bool:
        """Run a deletion, and return whether its object existed.

        It is sent once, because Railway may answer "Not Authorized" about an object that is gone.
        """
        try:
            self._run(action, document, **variables)
        except MissingError:
            return False
        return True

    def _list(self, action: str, document: str, path: Sequence[str], **variables: Any) -> Iterator[Any]:
        """Yield the nodes of all pages of the Relay connection at `path`."""
        after = None
        for _ in self._api.pages(action):
            page = self._run(action, document, after=after, **variables)
            for key in path:
                page = page[key]
            yield from nodes_of(page)
            if not page["pageInfo"]["hasNextPage"]:
                return
            if page["pageInfo"]["endCursor"] in (None, after):
                raise self._api.bad_answer(action, "a page promises another, but has no new cursor")
            after = page["pageInfo"]["endCursor"]


def nodes_of(connection: Any) -> list[Any]:
    return [edge["node"] for edge in connection["edges"]]


def _workspaces(owner: Any) -> tuple[Workspace, ...]:
    return tuple(Workspace(str(workspace["id"]), str(workspace["name"])) for workspace in owner["workspaces"])


def _is_shown_as(secret: str, shown: str) -> bool:
    """Check a token against its masked form, such as "****-3f9a"."""
    parts = re.split(r"[*.\u2022\u2026]+", shown)
    start, end = parts[0].strip("-") if len(parts) > 1 else "", parts[-1].strip("-")
    return len(start + end) >= SHOWN_CHARS_MIN and secret.startswith(start) and secret.endswith(end)
