"""`freecloud git`: manage the branches that apps follow, and the credentials for private repositories."""

from __future__ import annotations

import argparse
import getpass
import sys
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.app_settings import COMMIT_DIGITS
from cli.commands.deploy_progress import follow_rollout
from cli.commands.secrets import piped_value
from cli.consent import add_detach_flag
from cli.options import Run, about, client_of, duration_ms, verb, verbs
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.git import FollowedBranch, GitCredential, GitCredentialRemoved, GitOverview, Unfollowed

CREDENTIALS = "/v1/git/credentials"


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud git list")
    verb(place, "list", "list followed branches and stored credentials", list_all, "freecloud git list")
    _for_app(place, "show", "show an app's branch, its last commit and its webhook", show)
    now = _for_app(place, "deploy", "deploy the newest commit of an app's branch now, with your own rights", deploy)
    add_detach_flag(now)
    _for_app(place, "pause", "stop deploying new commits for now", lambda options: _change(options, paused=True))
    _for_app(place, "resume", "deploy new commits again", lambda options: _change(options, paused=False))
    change = _for_app(place, "set", "change the interval or the webhook's secret", set_options, " --every 5m")
    change.add_argument("--every", metavar="TIME", help="time between two checks, from 5s to 1d")
    secret = change.add_mutually_exclusive_group()
    secret.add_argument("--new-secret", action="store_true", help="replace the webhook's secret")
    summary = "use GitLab's signing token as the secret, from a prompt or stdin"
    secret.add_argument("--signing-token", action="store_true", help=summary)
    _for_app(place, "unfollow", "stop following an app's branch; the app keeps running", unfollow)
    summary = "store a token for a Git server or a path on it, from a prompt or stdin"
    login = verb(place, "login", summary, log_in, "freecloud git login github.com < token")
    place_help = "the server, with an owner or a repository if the token is only for that; http://... without TLS"
    login.add_argument("host", metavar="HOST[/PATH]", help=place_help)
    login.add_argument("-u", "--username", metavar="NAME", help="user name, if the server needs one with the token")
    summary = "print the deploy key of an SSH repository, generating it the first time"
    key = verb(place, "key", summary, print_key, "freecloud git key git@github.com:OWNER/NAME.git")
    key.add_argument("url", metavar="URL", help="the repository's SSH URL")
    logout = verb(place, "logout", "remove a token or a deploy key", log_out, "freecloud git logout github.com")
    logout.add_argument("url", metavar="URL", help="a token or a deploy key, as `freecloud git list` names it")


def _for_app(place: Any, name: str, summary: str, run: Run, flags: str = "") -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, f"freecloud git {name} web{flags}")
    about(parser, "app", "app", help="app name (see `freecloud git list`)")
    return parser


def _path(options: argparse.Namespace) -> str:
    return f"/v1/apps/{segment(options.app)}/follow"


def list_all(options: argparse.Namespace) -> int:
    answer: GitOverview = client_of(options).get("/v1/git")
    if options.json:
        output.result(answer)
        return 0
    rows = [[each["app"], each["url"], each["branch"], state_of(each), _last(each)] for each in answer["follows"]]
    empty = "no app follows a branch; start with `freecloud deploy URL --follow`"
    output.table(["app", "repository", "branch", "state", "last commit"], rows, empty=empty)
    if answer["credentials"]:
        output.line("")
        rows = [[each["url"], each["kind"], each["updated_at"]] for each in answer["credentials"]]
        output.table(["credential for", "kind", "updated"], rows)
    return 0


def state_of(branch: FollowedBranch) -> str:
    return f"paused ({branch['paused']})" if branch["paused"] else "failing" if branch["problem"] else "following"


def _last(branch: FollowedBranch) -> str:
    return f"{last['commit'][:COMMIT_DIGITS]} {last['state']}" if (last := branch["last"]) else "-"


def show(options: argparse.Namespace) -> int:
    return _print(options, client_of(options).get(_path(options)))


def _print(options: argparse.Namespace, branch: FollowedBranch) -> int:
    if options.json:
        output.result(branch)
        return 0
    last = branch["last"]
    fields = {"repository": branch["url"], "branch": branch["branch"], "path": branch["path"]}
    fields |= {"state": state_of(branch), "checked": f"every {branch['poll_s']} s", "last commit": _last(branch)}
    if last is not None:
        fields["last commit"] += f" at {last['at']}" + (f" (release {last['release']})" if last["release"] else "")
    if webhook := branch.get("webhook"):
        fields |= {"webhook URL": webhook["url"], "webhook secret": webhook["secret"]}
    output.fields(fields | {"last webhook": branch["last_webhook_at"] or "-"})
    if branch["problem"]:
        output.warn(branch["problem"])
        for line in last["log"] if last else ():
            output.note(f"  | {line}", as_is=True)
    return 0


def deploy(options: argparse.Namespace) -> int:
    client = client_of(options)
    branch: FollowedBranch = client.get(_path(options))
    request = {name: branch.get(name) for name in ("url", "path", "process", "dockerfile")}
    request |= {"ref": f"refs/heads/{branch['branch']}", "name": options.app, "follow": not branch["paused"]}
    return follow_rollout(options, client, "/v1/git/deploys", request)


def set_options(options: argparse.Namespace) -> int:
    if options.every is None and not options.new_secret and not options.signing_token:
        raise UsageError("nothing to change", hint="give --every, --new-secret or --signing-token")
    poll_s = None if options.every is None else duration_ms(options.every) // 1000
    request: dict[str, object] = {"poll_s": poll_s, "new_webhook_secret": options.new_secret}
    if options.signing_token:
        request["signing_token"] = _read_token()
    return _print(options, client_of(options).post(_path(options), request))


def _change(options: argparse.Namespace, *, paused: bool) -> int:
    branch: FollowedBranch = client_of(options).post(_path(options), {"paused": paused})
    if options.json:
        output.result(branch)
    elif paused:
        output.line(f"{options.app} deploys no new commits until `freecloud git resume {options.app}`")
    else:
        output.line(f"{options.app} deploys the new commits of {branch['branch']}")
        output.note(
            f"a commit that was rolled back is not deployed again; run `freecloud git deploy {options.app}` for that"
        )
    return 0


def unfollow(options: argparse.Namespace) -> int:
    answer: Unfollowed = client_of(options).delete(_path(options))
    if options.json:
        output.result(answer)
    else:
        output.line(f"{options.app} follows no branch now, and keeps its current release")
    return 0


def _read_token() -> str:
    token = (getpass.getpass("Token: ") if sys.stdin.isatty() else piped_value()).strip()
    if not token:
        raise UsageError("the token is empty", hint="pipe it to stdin, or type it at the prompt")
    return token


def log_in(options: argparse.Namespace) -> int:
    client = client_of(options)
    token = _read_token()
    answer: GitCredential = client.post(
        CREDENTIALS, {"url": options.host, "username": options.username, "token": token}
    )
    if answer["url"].startswith("http:"):
        output.warn(f"{answer['url']} does not use TLS, so each fetch sends the token unencrypted")
    if options.json:
        output.result(answer)
    else:
        output.note(f"stored the token for {answer['url']}")
    return 0


def print_key(options: argparse.Namespace) -> int:
    answer: GitCredential = client_of(options).post(CREDENTIALS, {"url": options.url})
    if options.json:
        output.result(answer)
    else:
        output.note("add this key to the repository's deploy keys; it needs no write access")
        output.line(answer["public_key"] or "")
    return 0


def log_out(options: argparse.Namespace) -> int:
    answer: GitCredentialRemoved = client_of(options).delete(CREDENTIALS, url=options.url)
    if options.json:
        output.result(answer)
    else:
        output.note(f"removed the credential for {answer['url']}; revoke it at the server too")
    return 0
