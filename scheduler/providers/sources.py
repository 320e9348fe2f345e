"""The Git references that providers accept, and the steps that give a provider a source when it has none."""

from __future__ import annotations

import re

from mesh.errors import UsageError

BRANCHES, TAGS = "refs/heads/", "refs/tags/"
COMMIT = re.compile(r"[0-9a-fA-F]{7,40}")
VERSION = re.compile(r"v?[0-9]+\.[0-9]+\.[0-9]+")

RENDER_STEPS = (
    "create an empty public repository at GitHub, GitLab or Bitbucket; in a clone of freecloud, run "
    "`git push URL HEAD:refs/heads/main`; then pass --repo URL --ref main. Or pass --image with a public image"
)
FLY_STEPS = (
    "choose an unused name for APP; in a clone of freecloud, run `fly apps create APP`, "
    "`echo 'app = \"APP\"' > fly.toml` and `fly deploy --build-only --push --image-label node`; "
    "then pass --image registry.fly.io/APP:node"
)


def branch_or_commit(ref: str, title: str, *, commit_chars_min: int) -> tuple[str, str]:
    """Return a reference as (branch, "") or ("", commit). Both are empty for the default branch.

    Raises:
        UsageError: It looks like a tag or like too short a commit, which the provider would take for a branch.
    """
    is_commit = bool(COMMIT.fullmatch(ref))
    if is_commit and len(ref) >= commit_chars_min:
        return "", ref.lower()
    if not (is_commit or ref.startswith(TAGS) or VERSION.fullmatch(ref)):
        return ref.removeprefix(BRANCHES), ""
    name = ref.removeprefix(TAGS)
    raise UsageError(
        f"cannot build {name} at {title}",
        why=f"it looks like {'a short commit' if is_commit else 'a tag'}, which no local clone resolves, and {title} "
        "takes only a branch or a whole commit",
        hint=f"pass --ref with the output of `git rev-list -1 {name}`, or with {BRANCHES}{name} for a branch",
    )
