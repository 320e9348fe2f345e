"""Builds the API's descriptions of nodes, from the cluster state and from gossip, and of jobs.

Responses give the age and source of observed data, and the Raft log index of committed data.
"""

from __future__ import annotations

from typing import Literal

from consensus.ledger.records import Member, MemberStatus
from daemon.api.cluster.link_views import link_document
from daemon.api.cluster.upgrade import reported_level
from daemon.api.services import Services
from daemon.cluster.member_status import observed, state_of
from daemon.documents.nodes import Node
from daemon.documents.system import Job
from daemon.edge.quota.documents import traffic_document
from daemon.edge.sleep.documents import sleep_document
from daemon.edge.standalone.state import bucket_document
from mesh.job import Job as RunningJob
from mesh.transports.address import is_url, public_url_of


def role(services: Services, member: Member) -> Literal["leader", "voter", "observer", "guest"]:
    """What a member is to the ledger."""
    node_id = member.node_id
    if not member.trusted:
        return "guest"
    if services.ledger.leader == node_id:
        return "leader"
    return "voter" if node_id in services.ledger.quorum().voters else "observer"


def node_document(services: Services, member: Member) -> Node:
    """One member, for `nodes list` and `nodes show`."""
    seen = observed(services, member.node_id)
    state = services.ledger.state
    record = seen.record
    is_linked = services.peers.transport_of(member.node_id) is not None
    mesh_addresses = record.mesh_addresses if record else member.addresses
    document: Node = {
        "id": member.node_id,
        "name": member.name,
        "state": state_of(services, member),
        "self": member.node_id == services.identity.node_id,
        "role": role(services, member),
        "zone": member.zone,
        "provider": member.provider,
        "labels": dict(member.labels),
        "trusted": member.trusted,
        "part_time": member.is_part_time,
        "hosted": member.node_id in state.hosted,
        "asleep": services.sleep.is_resting(member.node_id),
        "sleep": sleep_document(state, services.sleep, member.node_id),
        "traffic": traffic_document(state, member.node_id),
        "url": next((public_url_of(each) for each in member.addresses if is_url(each)), None),
        "addresses": {
            "mesh": mesh_addresses[0] if mesh_addresses else None,
            "http": record.api_address if record else None,
            "ingress": record.ingress_address if record else None,
        },
        "api_url": (record.api_url or None) if record else None,
        "link": link_document(services.peers.path_status(member.node_id), state.members) if is_linked else None,
        "version": record.program_version if record else None,
        "feature_level": reported_level(state, member),
        "sandbox": record.sandbox if record else None,
        "architecture": (record.architecture or None) if record else None,
        "why_no_containers": record.why_no_containers if record and record.architecture else None,
        "takes_apps": record.takes_apps if record else None,
        "cpus": record.cpus if record else None,
        "memory_bytes": record.memory_bytes if record else None,
        "disk_free_bytes": record.disk_free_bytes if record else None,
        "load_percent": record.load_percent if record else None,
        "draining": member.status is MemberStatus.DRAINING,
        "out": member.node_id in state.outs,
        "replicas": sum(assignment.node == member.node_id for assignment in state.assignments.values()),
        "age_s": seen.age_s,
        "heard_s": seen.heard_s,
        "direct": seen.direct,
        "source": "itself" if member.node_id == services.identity.node_id else "gossip" if member.trusted else "link",
    }
    if member.node_id in state.standalone.nodes:
        document["standalone"] = bucket_document(services, member.node_id)
    return document


def job_document(job: RunningJob) -> Job:
    document: Job = {"name": job.name, "state": "running", "progress": job.progress, "text": job.text}
    if job.id:
        document["id"] = job.id
    return document
