"""Runs nodes at Railway: one project for each mesh, and one service for each node.

A service has an image or a repository as its source, or has none and gets its code by upload, as with `railway up`.

Source: railwayapp/cli, src/controllers/upload.rs and src/commands/redeploy.rs.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Literal

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FailedError, MissingError, RefusedError, UsageError
from scheduler.providers import railway_queries as queries
from scheduler.providers.adapter import NODE_PORT, VISITOR_HEADER, Deployment, LogLine, NodeHost, Service, ServiceSpec
from scheduler.providers.api import PATIENT, segment
from scheduler.providers.railway_account import LINK_HINT, PEAK_HINT, NotAuthorized, RailwayAccount, nodes_of
from scheduler.providers.sources import branch_or_commit

PROJECT_MARK = "Hosted nodes of a freecloud mesh. freecloud deletes this project with its last service."
"""The description of our projects. A project without it is never deleted."""

NAME_CHARS_MAX = 32
GITHUB_REPO = re.compile(r"https://(?:www\.)?github\.com/([\w.-]+/[\w.-]+?)(?:\.git)?/?", re.IGNORECASE)

EDGE = {VISITOR_HEADER: "X-Real-IP"}
"""Railway's edge sets this header, and may put a public address of its own last in X-Forwarded-For."""

SETTINGS = {
    "healthcheckPath": "/.freecloud/health",
    "healthcheckTimeout": 300,
    "restartPolicyType": "ON_FAILURE",  # the free plan allows neither ALWAYS nor more retries
    "restartPolicyMaxRetries": 10,
    "drainingSeconds": 30,
}

STATES: dict[str, Literal["queued", "building", "starting", "live", "failed", "suspended"]] = {
    "BUILDING": "building",
    "DEPLOYING": "starting",
    "SUCCESS": "live",
    "SLEEPING": "live",  # the next request starts it
    "FAILED": "failed",
    "CRASHED": "failed",
    "SKIPPED": "failed",
    "REMOVING": "suspended",
    "REMOVED": "suspended",
}


@dataclass(frozen=True, slots=True)
class Project:
    id: str
    environment: str
    is_free: bool  # on the free plan, or on the trial that ends in it
    is_ours: bool


@dataclass(frozen=True, slots=True)
class Source:
    """An image, a repository, or neither for a service that gets its code by upload."""

    image: str = ""
    repo: str = ""  # OWNER/NAME at GitHub
    branch: str = ""
    commit: str = ""

    def location(self) -> dict[str, str]:
        return {key: value for key, value in (("image", self.image), ("repo", self.repo)) if value}


class Railway(RailwayAccount, NodeHost):
    poll_s_max = 30.0

    def __init__(self, token: Callable[[], str], workspace: str = "") -> None:
        super().__init__(token, workspace)
        self._project_of_service: dict[str, Project] = {}

    def check(self, spec: ServiceSpec) -> str:
        _source_of(spec)
        action = "read the workspace's plan"
        data = self._run(action, queries.PLAN, workspace=self._workspace_id(), withRegions=bool(spec.region))
        with self._api.reading(action):
            name, plan = self._api.clean(data["workspace"]["name"]), self._api.clean(data["workspace"]["plan"]).lower()
            regions = sorted({self._api.clean(region["name"]) for region in data.get("regions", ())})
        if spec.plan and spec.plan.lower() != plan:
            why = f"a plan belongs to a whole workspace, and {name} is on the {plan} plan"
            raise UsageError(f"cannot use the plan {spec.plan[:40]!r} at Railway", why=why, hint="leave out --plan")
        if spec.region and spec.region not in regions:
            raise UsageError(f"Railway has no region {spec.region[:40]!r}", hint=f"choose one of {', '.join(regions)}")
        if plan == "free":
            return ""
        return (
            f"Railway bills the workspace {name} ({plan} plan) by usage: about $1 a month for an idle node, and "
            "$10 a month for each GB of memory that its apps use, after the plan's included or trial credit."
        )

    def find(self, name: str) -> Service | None:
        action = "find the service"
        with self._api.reading(action):
            for project in self._projects(action, name):
                for service_id in self._services(action, project, name):
                    domains = self._instance(action, service_id)["domains"]["serviceDomains"]
                    return Service(service_id, name, _url(domains[0]) if domains else "")
        return None

    def create(self, spec: ServiceSpec) -> Service:
        action = "create the service"
        self._api.hide(*spec.variables.values())
        # The domain and the health check lead to PORT, which Railway would otherwise choose.
        variables = {**spec.variables, **EDGE, "PORT": str(NODE_PORT)}
        with self._api.reading(action):
            source = self._with_branch(_source_of(spec))
            service_id = spec.service_id
            if self._project_with(action, service_id) is None:
                service_id = self._ensure_service(action, spec.name, source, variables)
            project, instance = self._project(action, service_id), self._instance(action, service_id)
            ids: dict[str, Any] = {"service": service_id, "environment": project.environment}
            self._run(
                "configure the service",
                queries.CONFIGURE,
                repeatable=True,
                settings=self._settings(project, spec.region),
                variables=_upsert(project, service_id, variables),
                **ids,
            )
            url = self._ensure_domain(project, service_id, instance["domains"]["serviceDomains"])
            if not _is_connected(instance, source):
                self._connect(service_id, source)
                instance = self._instance(action, service_id)
            # A deployment that Railway started by itself lacks the domain and the settings. This one replaces it.
            if spec.context:
                self._upload(project, service_id, spec.context)
            elif source.branch and not source.commit:
                self._run("deploy the service", queries.DEPLOY_BRANCH, repeatable=True, **ids)
            else:
                self._run("deploy the service", queries.DEPLOY, repeatable=True, commit=source.commit or None, **ids)
            if nodes_of(instance["service"]["repoTriggers"]):
                off = {**_ids(project, service_id), "projectId": project.id, "enabled": False}
                self._run("turn off deployments on push", queries.SET_AUTO_DEPLOY, repeatable=True, input=off)
        return Service(service_id, spec.name, url)

    def deployment(self, service: Service) -> Deployment:
        action = "read the deployment"
        with self._api.reading(action):
            latest = self._latest(action, service)
            if latest is None:
                return Deployment("none")
            state, detail = STATES.get(latest["status"], "queued"), latest["status"].lower().replace("_", " ")
            if state == "failed":
                detail = self._failure(action, latest) or detail
            return Deployment(state, self._api.clean(detail))

    def set_env(self, service: Service, variables: Mapping[str, str]) -> None:
        action = "set the service's variables"
        self._api.hide(*variables.values())
        with self._api.reading(action):
            instance, project = self._existing(action, service), self._project(action, service.id)
            uploaded = "" if _has_source(instance) else _redeployable(service, instance["latestDeployment"])
        self._run(action, queries.SET_VARIABLES, repeatable=True, variables=_upsert(project, service.id, variables))
        if uploaded:  # only that deployment has the code
            self._run("restart the service", queries.REDEPLOY, repeatable=True, id=uploaded)
        else:  # without a commit, Railway deploys the one that the service has
            ids: dict[str, Any] = {"service": service.id, "environment": project.environment}
            self._run("restart the service", queries.DEPLOY, repeatable=True, **ids)

    def logs(self, service: Service, since_ms: int, *, build: bool = False) -> Sequence[LogLine]:
        action = "read the logs"
        with self._api.reading(action):
            latest = self._latest(action, service)
            if latest is None:
                return []
            since = datetime.fromtimestamp(since_ms / 1000, UTC).isoformat(timespec="milliseconds")
            try:
                data = self._run(action, queries.LOGS, id=latest["id"], since=since if since_ms else None, build=build)
            except FailedError as error:
                if "associated build" not in error.why:  # an image has none, nor has a refused deployment
                    raise
                return []
            lines = [
                LogLine(round(datetime.fromisoformat(line["timestamp"]).timestamp() * 1000), str(line["message"]))
                for line in data["buildLogs" if build else "deploymentLogs"]
            ]
        return sorted((line for line in lines if line.at_ms >= since_ms), key=lambda line: line.at_ms)[-100:]

    def delete(self, name: str, service_id: str = "") -> bool:
        action = "delete the service"
        with self._api.reading(action):
            found = {project: self._services(action, project, name) for project in self._projects(action, name)}
            is_found = any(service_id in ids for ids in found.values())
            if not is_found and (moved_to := self._project_with(action, service_id)):
                found.setdefault(moved_to, []).append(service_id)
            for project, service_ids in found.items():
                for each in service_ids:
                    self._delete(action, queries.DELETE_SERVICE, id=each)
                if project.is_ours and self._is_empty(action, project, service_ids):
                    self._delete_project(project)
        return any(found.values())

    def _project_with(self, action: str, service_id: str) -> Project | None:
        """Return the project of a service, or None if this login reaches no such service."""
        if not service_id:
            return None
        try:
            project = self._project(action, service_id)
            listed = self._list(action, queries.SERVICES, ("project", "services"), project=project.id)
            return project if any(node["id"] == service_id and not node["deletedAt"] for node in listed) else None
        except NotAuthorized, MissingError:  # Railway says either about an id that it does not know
            return None

    def _projects(self, action: str, name: str) -> list[Project]:
        """Return the mesh's projects. Two commands that ran at once may each have created one."""
        listed = self._list(action, queries.PROJECTS, ("projects",), workspace=self._workspace_id())
        return [_project(node) for node in listed if node["name"] == project_name(name) and not node["deletedAt"]]

    def _project(self, action: str, service_id: str) -> Project:
        if service_id not in self._project_of_service:
            data = self._run(action, queries.PROJECT_OF_SERVICE, id=service_id)
            self._project_of_service[service_id] = _project(data["service"]["project"])
        return self._project_of_service[service_id]

    def _services(self, action: str, project: Project, name: str) -> list[str]:
        listed = self._list(action, queries.SERVICES, ("project", "services"), project=project.id)
        found = [str(node["id"]) for node in listed if node["name"] == service_name(name) and not node["deletedAt"]]
        self._project_of_service.update(dict.fromkeys(found, project))
        return found

    def _instance(self, action: str, service_id: str) -> Any:
        environment = self._project(action, service_id).environment
        return self._run(action, queries.INSTANCE, service=service_id, environment=environment)["serviceInstance"]

    def _latest(self, action: str, service: Service) -> Any:
        """Return a service's newest deployment, or None. Raise MissingError if the service was deleted."""
        return self._existing(action, service)["latestDeployment"]

    def _existing(self, action: str, service: Service) -> Any:
        try:
            return self._instance(action, service.id)
        except NotAuthorized as error:  # Railway also says this about an id that it does not know
            found = self.find(service.name)
            if found and found.id == service.id:
                raise
            raise MissingError(error.what, why="the service does not exist", code="provider.not-found") from None

    def _with_branch(self, source: Source) -> Source:
        """Add the default branch. Railway's own client connects no repository without a branch."""
        if not source.repo or source.branch:
            return source
        try:
            data = self._run("find the default branch", queries.DEFAULT_BRANCH, repo=source.repo)
        except (MissingError, RefusedError) as error:
            if error.stable_code != "provider.unauthorized":
                error.hint = f"check that {source.repo} is public, or name a branch with --ref. {LINK_HINT}"
            raise
        return replace(source, branch=str(data["githubRepo"]["defaultBranch"]))

    def _connect(self, service_id: str, source: Source) -> None:
        if location := source.location():
            wanted = {**location, **({"branch": source.branch} if source.branch else {})}
            self._run("change the source", queries.CONNECT_SERVICE, repeatable=True, id=service_id, input=wanted)
        else:
            self._run("change the source", queries.DISCONNECT_SERVICE, repeatable=True, id=service_id)

    def _upload(self, project: Project, service_id: str, context: bytes) -> None:
        """Start a deployment of a build context. One that is sent twice replaces the first."""
        action = "upload the source"
        reply = self._api.request(
            "POST",
            f"/project/{segment(project.id)}/environment/{segment(project.environment)}/up",
            action,
            query={"serviceId": service_id},
            content=context,
            headers={"Content-Type": "application/gzip"},
            repeatable=True,
            retries=PATIENT,
        )
        if not isinstance(reply.data, dict) or not reply.data.get("deploymentId"):
            raise self._api.bad_answer(action, "it names no deployment")

    def _ensure_service(self, action: str, name: str, source: Source, variables: Mapping[str, str]) -> str:
        projects = self._projects(action, name)
        for project in projects:
            if found := self._services(action, project, name):
                return found[0]
        if not projects:
            new = {"name": project_name(name), "description": PROJECT_MARK, "workspaceId": self._workspace_id()}
            projects = [_project(self._run("create the project", queries.CREATE_PROJECT, input=new)["projectCreate"])]
        service = {
            "projectId": projects[0].id,
            "environmentId": projects[0].environment,
            "name": service_name(name),
            "variables": variables,
            **({"source": source.location()} if source.location() else {}),
            **({"branch": source.branch} if source.branch else {}),
        }
        service_id = str(self._run(action, queries.CREATE_SERVICE, input=service)["serviceCreate"]["id"])
        self._project_of_service[service_id] = projects[0]
        return service_id

    def _settings(self, project: Project, region: str) -> dict[str, Any]:
        # The free plan refuses a service that may not sleep. Railway stops only one that sends nothing, so a node
        # stays up while it has a link, and the next dial starts it again.
        settings: dict[str, Any] = {**SETTINGS, "sleepApplication": project.is_free}
        if region:
            # Railway merges this with the current regions, and null removes one.
            regions = self._run("list the regions", queries.REGIONS)["regions"]
            settings["multiRegionConfig"] = {**{each["name"]: None for each in regions}, region: {"numReplicas": 1}}
        return settings

    def _ensure_domain(self, project: Project, service_id: str, domains: Sequence[Any]) -> str:
        action, wanted = "give the service a domain", {**_ids(project, service_id), "targetPort": NODE_PORT}
        if not domains:
            return _url(self._run(action, queries.CREATE_DOMAIN, input=wanted)["serviceDomainCreate"])
        if domains[0]["targetPort"] not in (None, NODE_PORT):
            update = {**wanted, "serviceDomainId": domains[0]["id"], "domain": domains[0]["domain"]}
            self._run(action, queries.UPDATE_DOMAIN, repeatable=True, input=update)
        return _url(domains[0])

    def _failure(self, action: str, deployment: Any) -> str:
        """Return the reason for a failure. A deployment that Railway refused has one, but no logs."""
        reasons = (deployment["meta"] or {}).get("configErrors")
        if not reasons:
            events = nodes_of(self._run(action, queries.EVENTS, id=deployment["id"])["deploymentEvents"])
            reasons = [event["payload"]["error"] for event in events if event["payload"] and event["payload"]["error"]]
        reason = "; ".join(map(str, reasons))
        return f"{reason} ({PEAK_HINT})" if "peak hours" in reason.lower() else reason

    def _is_empty(self, action: str, project: Project, deleted: Sequence[str]) -> bool:
        """Check that a project holds nothing but the deleted services, which Railway may list a little longer."""
        contents = self._run(action, queries.CONTENTS, project=project.id)["project"]
        environments = nodes_of(contents["environments"])
        if len(environments) != 1 or nodes_of(contents["volumes"]) or nodes_of(contents["buckets"]):
            return False
        services, variables = contents["services"], environments[0]["variables"]
        return (
            not any(each["pageInfo"]["hasNextPage"] for each in (services, variables, contents["environments"]))
            and all(service["deletedAt"] or service["id"] in deleted for service in nodes_of(services))
            and all(variable["serviceId"] for variable in nodes_of(variables))  # a shared variable has no service
        )

    def _delete_project(self, project: Project) -> bool:
        """Delete an empty project. Only a workspace's admin may; for others it stays, and costs nothing."""
        try:
            return self._delete("delete the empty project", queries.DELETE_PROJECT, id=project.id)
        except NotAuthorized as error:
            if error.stable_code != "provider.forbidden":
                raise
            return False


ADAPTER = Railway


def project_name(name: str) -> str:
    """Return the project of a service, which is named after the mesh id in the service's name."""
    return f"freecloud-{name.removeprefix('fc-').partition('-')[0]}"


def service_name(name: str) -> str:
    """Shorten a name to Railway's limit, and keep different names apart."""
    if len(name) <= NAME_CHARS_MAX:
        return name
    return f"{name[: NAME_CHARS_MAX - 9].rstrip('-')}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def _source_of(spec: ServiceSpec) -> Source:
    if spec.image or spec.context:
        return Source(image=spec.image)
    if not (match := GITHUB_REPO.fullmatch(spec.repo)):
        why = "Railway builds only repositories at https://github.com"
        raise UsageError("cannot build this repository at Railway", why=why, hint=LINK_HINT)
    branch, commit = branch_or_commit(spec.ref, "Railway", commit_chars_min=7)
    return Source(repo=match[1], branch=branch, commit=commit)


def _has_source(instance: Any) -> bool:
    return any((instance["source"] or {}).values())


def _redeployable(service: Service, latest: Any) -> str:
    """Return the id of an uploaded service's newest deployment, if Railway can deploy its code again."""
    if latest and latest["canRedeploy"]:
        return str(latest["id"])
    what = f"cannot restart {service.name} at Railway"
    if latest and STATES.get(latest["status"], "queued") in ("queued", "building", "starting"):
        raise ConflictError(what, why="a deployment is under way", hint="try again later", code="provider.conflict")
    why, hint = "Railway no longer has its uploaded source", "remove the node and add it again"
    raise ConflictError(what, why=why, hint=hint, code="provider.conflict")


def _is_connected(instance: Any, source: Source) -> bool:
    current = instance["source"] or {}
    if not source.location():
        return not _has_source(instance)
    if source.image:
        return bool(current.get("image") == source.image)
    branches = [trigger["branch"] for trigger in nodes_of(instance["service"]["repoTriggers"])]
    branches = branches or [((instance["latestDeployment"] or {}).get("meta") or {}).get("branch")]
    is_same_branch = not source.branch or source.branch in branches or not any(branches)
    return (current.get("repo") or "").lower() == source.repo.lower() and is_same_branch


def _project(node: Any) -> Project:
    environment = node["primaryEnvironmentId"] or nodes_of(node["environments"])[0]["id"]
    is_free = node["subscriptionType"] in ("free", "trial")
    return Project(str(node["id"]), str(environment), is_free, node["description"] == PROJECT_MARK)


def _ids(project: Project, service_id: str) -> dict[str, str]:
    return {"environmentId": project.environment, "serviceId": service_id}


def _upsert(project: Project, service_id: str, variables: Mapping[str, str]) -> dict[str, Any]:
    return {**_ids(project, service_id), "projectId": project.id, "variables": dict(variables), "skipDeploys": True}


def _url(domain: Any) -> str:
    return "https://" + str(domain["domain"])
