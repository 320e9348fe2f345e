"""The URLs, refs and paths of deploys from Git, and the record of a followed branch."""

from dataclasses import replace
from pathlib import Path

import pytest

from daemon.apps.git import following
from daemon.apps.git.credentials import choose_scope, scope_of
from daemon.apps.git.following import Attempt, Follow
from daemon.apps.git.source import GitSource, Target, check_source, find_target, parse_remote
from daemon.apps.source.checkout_paths import remove_escaping_links, stays_inside
from mesh.errors import UsageError

URL = "https://git.example/team/shop.git"
A, B = "a" * 40, "b" * 40
FOLLOW = Follow(GitSource(URL, "main"), 60, "mesh", "key")


@pytest.mark.parametrize(
    ("url", "scope", "name"),
    [
        (URL, "https://git.example/team/shop", "shop"),
        ("HTTPS://Git.Example:443/Team/shop/", "https://git.example/team/shop", "shop"),
        ("http://[::1]:3000/team/my%20shop", "http://[::1]:3000/team/my%20shop", "my%20shop"),
        ("git@git.example:team/shop.git", "ssh://git.example/team/shop", "shop"),
        ("ssh://git@git.example:2222/team/.shop", "ssh://git.example:2222/team/.shop", "shop"),
    ],
)
def test_a_url_selects_its_credential(url, scope, name):
    remote = parse_remote(url)
    assert (scope_of(remote), remote.name) == (scope, name)


@pytest.mark.parametrize(
    ("url", "scope"),
    [
        ("https://git.example/team/shop.git", "https://git.example/team/shop"),
        ("https://git.example/TEAM/wiki", "https://git.example/team"),
        ("https://git.example/team/shop2", "https://git.example/team"),
        ("https://git.example/team/group/shop", "https://git.example/team"),
        ("https://git.example/teammate/shop", "https://git.example"),
        ("https://git.example:8443/team/shop", None),
        ("https://git.example.org/team/shop", None),
        ("http://git.example/team/shop", None),
        ("git@git.example:team/shop.git", "ssh://git.example/team/shop"),
        ("git@git.example:team/shop/inner.git", None),
    ],
)
def test_the_token_with_the_longest_path_is_chosen(url, scope):
    stored = [f"https://git.example{path}" for path in ("/team", "/team/shop", "")] + ["ssh://git.example/team/shop"]
    assert choose_scope(parse_remote(url), stored) == scope


@pytest.mark.parametrize(
    "url",
    [
        *("--upload-pack=id", "ext::sh -c id", "file:///srv/shop", "/srv/shop", "./shop", "git://git.example/shop"),
        *("ssh://git@-oProxyCommand=id/shop", "-o@git.example:shop", "git@git.example:-shop", "git@git.example:a;id"),
        *("https://git.example", "https://git.example:0/shop", "https://git.example/a/../b", URL + "\n", URL + '"'),
        *("https://hunter2@git.example/shop", "ssh://git:hunter2@git.example/shop", URL + "?token=hunter2"),
        URL + "a" * 500,
    ],
)
def test_a_url_cannot_be_an_option_a_command_or_a_local_path(url):
    with pytest.raises(UsageError) as refused:
        parse_remote(url)
    assert refused.value.stable_code == "git.url" and "hunter2" not in str(refused.value)


@pytest.mark.parametrize("ref", ["--upload-pack=id", "+main", "main:other", "a b", "*", "a..b", "@{1}", "main\n", "a^"])
def test_a_ref_cannot_be_an_option_or_a_refspec(ref):
    with pytest.raises(UsageError, match="invalid ref"):
        check_source(GitSource(URL, ref))


@pytest.mark.parametrize("path", ["/etc", "..", "web/../..", ".git", "a\0b"])
def test_a_path_is_inside_the_repository(path):
    for source in (GitSource(URL, path=path), GitSource(URL, dockerfile=path)):
        with pytest.raises(UsageError, match="invalid path"):
            check_source(source)


def test_a_ref_is_a_branch_before_it_is_a_tag():
    listing = f"ref: refs/heads/été\tHEAD\n{A}\tHEAD\n{B}\trefs/tags/v1\n{A}\trefs/heads/v1\n{B}\trefs/tags/v2\n"
    assert find_target("", listing) == Target("refs/heads/été", A)
    assert find_target("v1", listing).branch == "v1"
    assert find_target("v2", listing) == Target("refs/tags/v2", B)
    assert find_target("v3", listing) is None
    assert find_target("", f"ref: refs/heads/a:b\tHEAD\n{A}\tHEAD\n") == Target("HEAD", A)


def test_links_that_leave_the_checkout_at_any_step_are_removed(tmp_path):
    (top := tmp_path / "top").mkdir()
    (top / "sub").mkdir()
    links = {"near": "sub/../file", "here": ".", "sub/up": "..", "dangling": "absent"}
    escaping = {"far": "here/..", "back": "../top/sub", "whole": str(top), "loop": "loop", "config": ".git/config"}
    for name, target in (links | escaping).items():
        (top / name).symlink_to(target)
    assert stays_inside(top, "sub/up/sub") and not stays_inside(top, "sub/up/..")
    assert {str(path) for path in remove_escaping_links(top)} == set(escaping)
    assert all((top / name).is_symlink() for name in links)


def test_a_link_whose_absolute_path_is_too_long_to_examine_counts_as_outside(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (deep := Path(*["d" * 200] * 20)).mkdir(parents=True)
    (hidden := deep / ("l" * 70)).symlink_to("/etc")
    Path("source").symlink_to(hidden)
    assert not stays_inside(tmp_path, "source")
    with pytest.raises(OSError, match="too long"):
        remove_escaping_links(tmp_path)


def test_a_failure_is_a_problem_until_a_later_release_is_stable():
    failed = following.with_attempt(FOLLOW, Attempt(A, "failed", 0, 4, 4, "no luck" * 1000, ["line"] * 100))
    assert following.encode(following.decode(following.encode(failed))) == following.encode(failed)
    assert (len(failed.attempt.message), len(failed.attempt.log)) == (1000, 20)
    assert following.problem_of(failed, "shop", 3).startswith("commit aaaaaaaaaaaa of shop is not deployed: no luck")
    assert following.problem_of(failed, "shop", 5) == ""


def test_a_commit_that_keeps_interrupting_leaders_fails():
    follow = FOLLOW
    for expected in ("cancelled", "cancelled", "failed"):
        assert A not in follow.claimed
        follow = following.interrupted(following.with_attempt(follow, Attempt(A, "deploying", 0, 1)))
        assert follow.attempt.state == expected
    assert (follow.claimed, follow.tip, follow.interruptions) == ([A], A, 0)


def test_a_pause_withdraws_the_claim_and_a_restored_record_is_paused():
    paused = following.paused(following.with_attempt(FOLLOW, Attempt(A, "deploying", 0, 1)), "why")
    assert (paused.is_deploying, paused.claimed, following.why_paused(paused, "mesh")) == (False, [], "why")
    assert "restored" in following.why_paused(replace(paused, paused=""), "copy")
    assert following.why_paused(following.resumed(paused, "copy"), "copy") == ""
