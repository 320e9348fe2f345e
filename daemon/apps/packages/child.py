"""The child process that resolves and installs conda-forge packages with py-rattler, which needs asyncio and 200 MB.

It uses the messages of `daemon.base.child_job`:

    daemon   {"task": "resolve" or "install", "mirror": URL or "", ...the arguments of that function}
    process  {"progress": TEXT}, any number of times; then {"result": ...} or {"error": ...}

It runs no code from a package.
"""

from __future__ import annotations

import asyncio
import os
import re
import warnings
from typing import Any

from daemon.apps.packages.errors import CONFLICT, DAMAGED, UNREACHABLE
from daemon.base.child_job import progress, run_job
from mesh.errors import FailedError, FreecloudError, UnavailableError, UsageError

CAUSE_CHARACTERS_MAX = 600


def explain(error: Exception, source: str) -> FreecloudError:
    """Translate an error of py-rattler. URLs are left out, because a mirror's may hold a password."""
    lines = (re.sub(r"\w+://\S*/([^\s/)']*)", r"\1", line).strip(" :") for line in str(error).splitlines())
    lines = (re.sub(r"^(\d+: |[│├└─\s]+)", "", line) for line in lines)
    cause = ": ".join(dict.fromkeys(line for line in lines if line and line != "Caused by"))
    cause = cause if len(cause) <= CAUSE_CHARACTERS_MAX else f"{cause[: CAUSE_CHARACTERS_MAX - 3]}..."
    if type(error).__name__ == "SolverError":
        hint = "allow other versions in `packages` or `versions`"
        return UsageError("the packages cannot be installed together", why=cause, hint=hint, code=CONFLICT)
    if "no space left" in cause.lower():
        return FailedError("cannot install the packages", why="this node's disk is full", hint="see `freecloud disk`")
    archive = re.search(r"[\w.+!=-]+\.(?:conda|tar\.bz2)", cause)
    if re.search(r"hash|sha256|checksum", cause, re.IGNORECASE):
        what = f"the download of {archive[0] if archive else 'a package'} does not match its hash"
        return FailedError(what, why=f"{source} sent other bytes than its index lists", code=DAMAGED)
    if type(error).__name__ == "GatewayError" or "fetch" in cause:
        subject = archive[0] if archive else "the package index"
        hint = "check the node's network, or name a mirror with `freecloud up --package-mirror URL`"
        why = cause.rpartition(": ")[2]
        return UnavailableError(f"cannot download {subject} from {source}", why=why, hint=hint, code=UNREACHABLE)
    return FailedError("cannot install the packages", why=cause)


async def work(request: dict[str, Any]) -> object:
    from rattler import Channel

    from daemon.apps.packages import installing, resolving

    mirror = request.pop("mirror")
    channel = Channel(mirror or "conda-forge")
    if request.pop("task") == "resolve":
        return await resolving.resolve(channel, **request)
    return await installing.install(channel, progress, **request)


def run(job: dict[str, Any]) -> dict[str, Any]:
    warnings.simplefilter("ignore")  # standard error is discarded, and standard output belongs to the protocol
    os.umask(0o022)
    source = "the package mirror" if job["mirror"] else "conda-forge"
    try:
        return {"result": asyncio.run(work(job))}
    except FreecloudError:
        raise
    except Exception as error:
        raise explain(error, source) from error


if __name__ == "__main__":
    run_job(run, "the package installer")
