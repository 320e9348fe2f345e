"""Judges a node for `freecloud upgrade`: whether it works, and whether it can stop."""

from __future__ import annotations

import http.client
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from cli.ssh.remote.daemons import ASK_S, Daemon

STOP_CHECK_S = 30.0
WORKING_MEMBER = ("serving", "streaming", "copying", "installing")


def problems(daemon: Daemon, status: Mapping[str, Any]) -> dict[str, str]:
    """Return what does not work on a node, by a subject that stays the same across versions."""
    node, found = status["node"], {}
    for name in node.get("failed_tasks", ()):
        found[f"task {name}"] = f"its task '{name}' has failed"
    if status["database"]["failures"]:
        found["sql"] = "its SQL process has crashed"
    if node["addresses"]["ingress"] and (why := _why_no_ingress(node["addresses"]["ingress"])):
        found["ingress"] = f"its ingress does not answer: {why}"
    if not node["trusted"]:
        return found | ({} if status["links"] else {"links": "it is connected to no other node"})
    if not status["quorum"]["has_quorum"]:
        return found | {"quorum": "it has no quorum"}
    for replica in daemon.get(f"/v1/nodes/{quote(node['id'])}/replicas")["replicas"]:
        if replica["health"] != "healthy":
            found[f"app {replica['app']}"] = f"its replica of {replica['app']} is {replica['health']}"
    for member in daemon.get("/v1/db/postgres")["members"] if status.get("postgres") else ():
        if member["node"] == node["name"] and member["state"] not in WORKING_MEMBER:
            found["postgres"] = f"its PostgreSQL is {member['state']}: {member['problem'] or ''}".removesuffix(": ")
    return found | _store_problems(daemon, status)


def _store_problems(daemon: Daemon, status: Mapping[str, Any]) -> dict[str, str]:
    if not status.get("tolerance", {}).get("volumes"):
        return {}
    found = {}
    for volume in daemon.get("/v1/volumes")["volumes"]:
        for copy in volume.get("replication", {}).get("copies", ()):
            if copy["node"] == status["node"]["name"] and copy["state"] == "failed":
                found[f"store {volume['app']}"] = f"its store of {volume['app']} has failed: {copy['problem']}"
    return found


def working_parts(daemon: Daemon) -> list[str]:
    """Return the subjects of the apps and the PostgreSQL member that work on a node now."""
    status = daemon.get("/v1/status")
    if not status["node"]["trusted"]:
        return []
    replicas = daemon.get(f"/v1/nodes/{quote(status['node']['id'])}/replicas")["replicas"]
    return sorted({"postgres", *(f"app {each['app']}" for each in replicas)} - problems(daemon, status).keys())


def _why_no_ingress(address: str) -> str:
    host, _, port = address.rpartition(":")
    host = "127.0.0.1" if host in ("0.0.0.0", "[::]") else host.strip("[]")  # noqa: S104
    connection = http.client.HTTPConnection(host, int(port), timeout=ASK_S)
    try:
        connection.request("GET", "/.freecloud/health")
        connection.getresponse()
    except (OSError, http.client.HTTPException) as error:
        return str(error)
    finally:
        connection.close()
    return ""


def stop_check(daemon: Daemon) -> dict[str, list[str]]:
    """Return the obstacles to stopping a node now, and what a restart of its daemon costs. Its apps keep running."""
    check = daemon.get("/v1/daemon/can-stop", STOP_CHECK_S)
    obstacles = [each["message"] for each in (*check["dangers"], *check["waiting_for"])]
    costs = [each["message"] for each in check["costs"] if each["kind"] not in ("volume", "replica")]
    return {"obstacles": obstacles, "costs": costs}
