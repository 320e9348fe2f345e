"""Validates a request to add a node at a hosting provider, and fills in the node's name and default settings."""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from daemon.documents.hosted import NodeService, NodeServices
from daemon.providers.source import Source, given_source, installed_source, local_clone, resolved_ref
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, UsageError
from mesh.security.validation import check_labels, check_name, check_text, labels_of
from scheduler.providers.catalog import PROVIDERS, find_provider
from scheduler.providers.sources import FLY_STEPS, RENDER_STEPS

IMAGES_ONLY = frozenset({"fly"})
"""Providers whose API cannot build a repository."""

UPLOADS = frozenset({"railway"})
"""Providers that build an uploaded source."""


@dataclass(frozen=True, slots=True)
class NodeRequest:
    """The options for adding a node at a hosting provider.

    An empty field takes its default, or its value from an unfinished attempt to add the same node.
    """

    provider: str
    name: str = ""
    image: str = ""
    repo: str = ""
    ref: str = ""
    region: str = ""
    plan: str = ""
    zone: str = ""
    labels: Sequence[str] = ()  # each K=V

    @property
    def source(self) -> Source:
        return Source(self.image, self.repo, self.ref)


def checked(request: NodeRequest) -> NodeRequest:
    """Return the request in its normal form, or raise UsageError."""
    source = given_source(request.image, request.repo, request.ref)
    labels = labels_of(list(request.labels))
    check_labels(({"hosted": "true"} | dict(labels)).items())
    region, plan = request.region.strip().lower(), request.plan.strip().lower()
    for flag, value in (("region", region), ("plan", plan)):
        if not re.fullmatch(r"[a-z0-9_.:-]{0,64}", value):
            raise UsageError(f"invalid --{flag} {value[:64]!r}", hint=f"give the provider's short name of the {flag}")
    return NodeRequest(
        provider=find_provider(request.provider, "nodes").name,
        name=request.name and check_name(request.name),
        image=source.image,
        repo=source.repo,
        ref=source.ref,
        region=region,
        plan=plan,
        zone=check_text("zone", request.zone),
        labels=tuple(f"{key}={value}" for key, value in sorted(labels.items())),
    )


def earlier_add(request: NodeRequest, known: NodeServices) -> NodeService | None:
    """Return the record of the node that this request stands for, if it was made before."""
    for record in known["services"]:
        is_same_provider = record["provider"] == request.provider
        if request.name in (record["name"], record["service_name"].removeprefix(known["prefix"])):
            if not is_same_provider:
                what = f"a node named {request.name} already exists at {PROVIDERS[record['provider']].title}"
                raise ConflictError(what, hint="choose another --name", code="hosted.exists")
            return record
        if not request.name and is_same_provider and (not record["name_given"] or record["name"] == request.provider):
            return record
    return None


def free_name(provider: str, known: NodeServices, members: Collection[str]) -> str:
    """Return the provider's name, with a number if a node has that name."""
    taken = {*members, *(each["name"] for each in known["services"])}
    taken |= {each["service_name"].removeprefix(known["prefix"]) for each in known["services"]}
    names = itertools.chain([provider], (f"{provider}-{number}" for number in itertools.count(2)))
    return next(name for name in names if name not in taken)


def completed(request: NodeRequest, known: NodeServices, members: Collection[str]) -> NodeRequest:
    """Fill in the name, the source, and the settings of an unfinished add. An empty source stands for an upload.

    Raises:
        ConflictError: Another node has the name.
        UsageError: No source is known; its code is `service.no-source`.
    """
    record = earlier_add(request, known)
    if record is None and request.name in members:
        what = f"a node named {request.name} already exists"
        raise ConflictError(what, hint="choose another --name", code="hosted.exists")
    source = _source(request, known, record)
    ref = resolved_ref(source.repo, source.ref, local_clone())
    request = replace(request, image=source.image, repo=source.repo, ref=ref)
    if record is None:
        return replace(request, name=request.name or free_name(request.provider, known, members))
    return replace(
        request,
        name=record["name"],
        region=request.region or record["region"],
        plan=request.plan or record["plan"],
        zone=request.zone or record["zone"],
        labels=request.labels or tuple(record["labels"]),
    )


def changed_flags(request: NodeRequest, record: NodeService) -> list[str]:
    """Return the flags whose values in the request differ from the record's."""
    recorded: Mapping[str, object] = {**record, **record["source"], "label": sorted(record["labels"])}
    flags = ("image", "repo", "ref", "region", "plan", "zone")
    given = {flag: getattr(request, flag) for flag in flags} | {"label": sorted(request.labels)}
    if request.ref != recorded["ref"]:
        given["ref"] = resolved_ref(record["source"]["repo"], request.ref, local_clone())
    return [f"--{flag}" for flag, value in given.items() if value and value != recorded[flag]]


def _source(request: NodeRequest, known: NodeServices, record: NodeService | None) -> Source:
    if request.image or request.repo:
        return request.source
    earlier = Source(**record["source"]) if record and any(record["source"].values()) else None
    chosen = earlier if record and record["source_given"] else None
    if request.provider in UPLOADS and not request.ref and chosen is None:
        return Source()
    for source in (chosen, *(Source(**each) for each in known["sources"]), installed_source(), earlier):
        if source is None or (source.repo and request.provider in IMAGES_ONLY) or (source.image and request.ref):
            continue
        return replace(source, ref=request.ref or source.ref)
    title = PROVIDERS[request.provider].title
    why = "this copy of freecloud was not installed from a public Git repository"
    hint = RENDER_STEPS
    if request.provider in IMAGES_ONLY:
        why, hint = f"{title} runs only images", FLY_STEPS
    elif request.provider in UPLOADS:
        hint = (
            "leave out --ref to upload this copy, or pass "
            "--repo https://github.com/OWNER/NAME or --image REGISTRY/NAME:TAG"
        )
    raise UsageError(f"cannot tell which code to run at {title}", why=why, hint=hint, code="service.no-source")
