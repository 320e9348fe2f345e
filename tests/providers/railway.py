"""A double of Railway's GraphQL API, and of its services."""

from __future__ import annotations

import io
import secrets
import tarfile
import time
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cache, partial
from typing import Any

from graphql import GraphQLError

from tests.providers.containers import Container
from tests.providers.double import Cloud, Double, Refusal, Request, route
from tests.providers.resolvers import page_of, resolvers

BUILD_ERROR = "failed to solve: the planned build failure"
SERVERLESS_ERROR = "Free plan deployments must be serverless."
PEAK_ERROR = "Free-tier deploys to this region are not available during peak hours."
REGIONS = ("us-west2", "us-east4-eqdc4a", "europe-west4-drams3a", "asia-southeast1-eqsg3a")
ENDED = ("SUCCESS", "SLEEPING", "FAILED", "CRASHED")
STATUS = {"none": "QUEUED", "starting": "DEPLOYING", "live": "SUCCESS", "failed": "CRASHED"}


def new_id() -> str:
    return str(uuid.uuid4())


@dataclass
class RailwayProject:
    name: str
    workspace: str
    description: str | None = None
    id: str = field(default_factory=new_id)
    environments: list[str] = field(default_factory=lambda: [new_id()])
    volumes: list[str] = field(default_factory=list)
    buckets: list[str] = field(default_factory=list)
    shared_variables: list[str] = field(default_factory=list)


@dataclass
class RailwayService:
    name: str
    project: RailwayProject
    id: str = field(default_factory=new_id)
    container: Container | None = None
    source: dict[str, str] = field(default_factory=dict)
    branch: str | None = None
    commit: str | None = None
    deploys_on_push: bool = False
    variables: dict[str, str] = field(default_factory=dict)
    settings: dict[str, Any] = field(default_factory=dict)
    regions: dict[str, Any] = field(default_factory=lambda: {REGIONS[0]: {"numReplicas": 1}})
    domains: list[dict[str, Any]] = field(default_factory=list)
    deployments: list[dict[str, Any]] = field(default_factory=list)  # newest first
    build_log: list[tuple[float, str]] = field(default_factory=list)


class RailwayDouble(Double):
    """`token` is an account token. A token that `accepts` admits is an OAuth token, which cannot manage tokens."""

    provider = "railway"
    graphql_file = "railway/railway-graphql-introspection.json"

    def __init__(self, cloud: Cloud) -> None:
        super().__init__(cloud)
        self.workspaces = [{"id": new_id(), "name": "My Projects", "plan": "FREE"}]
        self.issued = {self.token: {"id": new_id(), "name": "first", "workspaceId": None}}
        self.project_tokens: set[str] = set()
        self.projects: dict[str, RailwayProject] = {}
        self.services: dict[str, RailwayService] = {}
        self.denied: set[str] = set()  # the fields that the user's role does not allow
        self.is_peak_time = False
        self.has_github = True  # the account is linked to one at GitHub
        self.uploads: list[bytes] = []
        self.build: Callable[[bytes], Sequence[str]] | None = None
        """Installs an upload and returns its command. Without it, containers run this checkout."""
        self._root = resolvers(self, self._authorize)

    @property
    def container(self) -> Container:
        """Return the container of the only service."""
        (container,) = [service.container for service in self.services.values() if service.container]
        return container

    def error_body(self, status: int, message: str) -> Any:
        return {"errors": [{"message": message}]}

    def resources(self) -> list[str]:
        domains = [f"the domain of {service.name}" for service in self.services.values() for _ in service.domains]
        return sorted([*domains, *(each.name for each in (*self.projects.values(), *self.services.values()))])

    def add_strangers(self, name: str, count: int) -> None:
        for number in range(count):
            project = RailwayProject(f"freecloud-{name}-{number}", self.workspaces[0]["id"])
            service = RailwayService(f"{name}-{number}", [project, *self.projects.values()][-1])
            self.projects = {project.id: project, **self.projects}
            self.services = {service.id: service, **self.services}

    def add_token(self, name: str, workspace: str | None = None) -> str:
        """Issue an account token, or a workspace's."""
        secret = new_id()
        self.tokens.add(secret)
        self.issued[secret] = {"id": new_id(), "name": name, "workspaceId": workspace}
        return secret

    @route("POST", "/graphql/v2", public=True, in_schema=False)
    def graphql(self, request: Request) -> Any:
        return self.execute(request, self._root)

    @route("POST", "/project/{project}/environment/{environment}/up", in_schema=False)
    def upload(self, request: Request, project: str, environment: str) -> Any:
        """Deploy a build context, as for `railway up`. Without a service's id, Railway would create a service."""
        assert request.headers["Content-Type"] == "application/gzip"
        try:
            ids = {"projectId": project, "environmentId": environment, "serviceId": request.query["serviceId"]}
            service = self._service(request, ids)
        except GraphQLError as error:
            raise Refusal(404, body={"message": error.message}) from None
        if self.is_peak_time and self._is_free(request, service):
            raise Refusal(400, body={"message": PEAK_ERROR})
        with tarfile.open(fileobj=io.BytesIO(request.content), mode="r:gz") as tar:
            assert "./Dockerfile" in tar.getnames(), "Railway would guess how to build this"
        self.uploads.append(request.content)
        if self.build:
            service.container.build = cache(partial(self.build, request.content))
        self._queue(service, upload=len(self.uploads))
        self._start(request, service)
        urls = dict.fromkeys(("url", "logsUrl"), "https://railway.invalid")
        return {"deploymentId": service.deployments[0]["id"], "deploymentDomain": service.container.host, **urls}

    def on_me(self, request: Request, _: Any) -> Any:
        return {"email": "owner@example.com", "name": "Owner", "workspaces": self.workspaces}

    def on_api_token(self, request: Request, _: Any) -> Any:
        return {"workspaces": self._reached(request)}

    def on_project_token(self, request: Request, _: Any) -> Any:
        return {"projectId": new_id(), "environmentId": new_id()}

    def on_api_tokens(self, request: Request, arguments: Any) -> Any:
        live = {secret: token for secret, token in self.issued.items() if secret in self.tokens}
        shown = [token | {"displayToken": f"****-{secret[-4:]}"} for secret, token in live.items()]
        return page_of(shown, self.page_size, **arguments)

    def on_api_token_create(self, request: Request, arguments: Any) -> Any:
        return self.add_token(arguments["input"]["name"], arguments["input"].get("workspaceId"))

    def on_api_token_delete(self, request: Request, arguments: Any) -> Any:
        found = {secret for secret, token in self.issued.items() if token["id"] == arguments["id"]} & self.tokens
        if not found:
            raise GraphQLError("Not Authorized")
        self.tokens -= found
        return True

    def on_workspace(self, request: Request, arguments: Any) -> Any:
        return self._workspace(request, arguments["workspaceId"])

    def on_regions(self, request: Request, _: Any) -> Any:
        return [{"name": name} for name in REGIONS]

    def on_github_repo(self, request: Request, arguments: Any) -> Any:
        if "private" in arguments["fullRepoName"]:
            raise GraphQLError("Repository not found")
        return {"defaultBranch": "trunk"}

    def on_projects(self, request: Request, arguments: Any) -> Any:
        workspace = self._workspace(request, arguments["workspaceId"])["id"]
        found = [self._document(request, each) for each in self.projects.values() if each.workspace == workspace]
        return page_of(found, self.page_size, **arguments)

    def on_project(self, request: Request, arguments: Any) -> Any:
        return self._document(request, self._project(request, arguments["id"]))

    def on_project_create(self, request: Request, arguments: Any) -> Any:
        given = arguments["input"]
        workspace = self._workspace(request, given.get("workspaceId"))["id"]
        project = RailwayProject(given["name"], workspace, given.get("description"))
        self.projects[project.id] = project
        return self._document(request, project)

    def on_project_delete(self, request: Request, arguments: Any) -> Any:
        project = self._project(request, arguments["id"])
        for service in self._services_of(project):
            self.on_service_delete(request, {"id": service.id})
        del self.projects[project.id]
        return True

    def on_service(self, request: Request, arguments: Any) -> Any:
        return {"project": self._document(request, self._service(request, {"serviceId": arguments["id"]}).project)}

    def on_service_create(self, request: Request, arguments: Any) -> Any:
        given = arguments["input"]
        name, project = given["name"], self._project(request, given["projectId"])
        if len(name) > 32:
            raise GraphQLError("Invalid service name")
        if name in [service.name for service in self._services_of(project)]:
            raise GraphQLError(f'A service named "{name}" already exists in this project')
        service = RailwayService(name, project, variables=_variables(given.get("variables", {})))
        service.settings["sleepApplication"] = self._is_free(request, service)
        if given.get("source"):
            self._connect(service, given["source"] | {"branch": given.get("branch")})
        service.container = self.cloud.containers.add(name)
        self.services[service.id] = service
        return {"id": service.id}

    def on_service_connect(self, request: Request, arguments: Any) -> Any:
        self._connect(self._service(request, {"serviceId": arguments["id"]}), arguments["input"])
        return {"id": arguments["id"]}

    def on_service_disconnect(self, request: Request, arguments: Any) -> Any:
        service = self._service(request, {"serviceId": arguments["id"]})
        service.source, service.branch, service.commit, service.deploys_on_push = {}, None, None, False
        return {"id": service.id}

    def on_service_delete(self, request: Request, arguments: Any) -> Any:
        if container := self._service(request, {"serviceId": arguments["id"]}).container:
            container.close()
        del self.services[arguments["id"]]
        return True

    def on_service_instance(self, request: Request, arguments: Any) -> Any:
        service = self._service(request, arguments)
        latest = service.deployments[0] if service.deployments else None
        if latest and latest["status"] == "QUEUED":
            latest["status"] = "BUILDING"
        elif latest and latest["status"] == "BUILDING":
            self._start(request, service)
        if latest and latest["status"] == "DEPLOYING":
            latest["status"] = STATUS[service.container.state]
        triggers = [{"branch": service.branch}] if service.deploys_on_push else []
        return {
            "source": service.source or None,
            "domains": {"serviceDomains": service.domains},
            "latestDeployment": latest and latest | {"canRedeploy": latest["status"] in ENDED},
            "service": {"repoTriggers": self._connection(triggers)},
        }

    def on_service_instance_update(self, request: Request, arguments: Any) -> Any:
        service, given = self._service(request, arguments), dict(arguments["input"])
        if self._is_free(request, service) and (
            given.get("restartPolicyType") == "ALWAYS" or given.get("restartPolicyMaxRetries", 0) > 10
        ):
            raise GraphQLError("This restart policy is not available on your plan")
        regions = service.regions | given.pop("multiRegionConfig", {})
        service.regions = {name: config for name, config in regions.items() if config is not None}
        service.settings |= given
        return True

    def on_service_instance_auto_deploy_update(self, request: Request, arguments: Any) -> Any:
        self._service(request, arguments["input"]).deploys_on_push = arguments["input"]["enabled"]
        return {"enabled": arguments["input"]["enabled"]}

    def on_variable_collection_upsert(self, request: Request, arguments: Any) -> Any:
        given = arguments["input"]
        service = self._service(request, given)
        service.variables = ({} if given.get("replace") else service.variables) | _variables(given["variables"])
        if not given.get("skipDeploys"):
            self._queue(service)
        return True

    def on_service_domain_create(self, request: Request, arguments: Any) -> Any:
        service = self._service(request, arguments["input"])
        port = arguments["input"].get("targetPort")
        service.domains.append({"id": new_id(), "domain": service.container.host, "targetPort": port})
        return service.domains[-1]

    def on_service_domain_update(self, request: Request, arguments: Any) -> Any:
        given = arguments["input"]
        (domain,) = [each for each in self._service(request, given).domains if each["id"] == given["serviceDomainId"]]
        domain["targetPort"] = given["targetPort"]
        return True

    def on_service_instance_deploy(self, request: Request, arguments: Any) -> Any:
        return bool(self.on_service_instance_deploy_v2(request, arguments))

    def on_service_instance_deploy_v2(self, request: Request, arguments: Any) -> Any:
        service = self._service(request, arguments)
        if self.is_peak_time and self._is_free(request, service):
            raise GraphQLError(PEAK_ERROR)
        if not service.source:
            raise GraphQLError("The service has no source")
        if arguments.get("commitSha") and "repo" not in service.source:
            raise GraphQLError("Commit not found")
        latest = secrets.token_hex(20) if arguments.get("latestCommit") else service.commit
        service.commit = arguments.get("commitSha") or latest
        self._queue(service)
        self._start(request, service)
        return service.deployments[0]["id"]

    def on_deployment_redeploy(self, request: Request, arguments: Any) -> Any:
        """Deploy the same code with the current variables."""
        service, earlier = self._deployment(arguments["id"])
        if self.is_peak_time and self._is_free(request, service):
            raise GraphQLError(PEAK_ERROR)
        if earlier["status"] not in ENDED:
            raise GraphQLError("The deployment cannot be redeployed")
        self._queue(service, upload=earlier["upload"])
        self._start(request, service)
        return service.deployments[0]

    def on_deployment_events(self, request: Request, arguments: Any) -> Any:
        error = self._deployment(arguments["id"])[1].get("error")
        return page_of([{"payload": None}, {"payload": {"error": error}}], 100)

    def on_build_logs(self, request: Request, arguments: Any) -> Any:
        service, deployment = self._deployment(arguments["deploymentId"])
        if "repo" not in service.source and not deployment["upload"]:
            raise GraphQLError("Deployment does not have an associated build")
        return _lines(service.build_log, arguments)

    def on_deployment_logs(self, request: Request, arguments: Any) -> Any:
        return _lines(self._deployment(arguments["deploymentId"])[0].container.logs, arguments)

    def _authorize(self, request: Request, name: str) -> None:
        if name == "projectToken":
            is_allowed = request.headers.get("Project-Access-Token") in self.project_tokens
        elif name in ("apiTokens", "apiTokenCreate", "apiTokenDelete"):
            is_allowed = request.token in self.tokens and not self._scope(request)
        else:
            is_allowed = self.is_valid(request.token) and not (name == "me" and self._scope(request))
        if not is_allowed or name in self.denied:
            raise GraphQLError("Not Authorized")

    def _scope(self, request: Request) -> str | None:
        return self.issued.get(request.token, {}).get("workspaceId")

    def _reached(self, request: Request) -> list[dict[str, str]]:
        return [workspace for workspace in self.workspaces if self._scope(request) in (None, workspace["id"])]

    def _workspace(self, request: Request, workspace_id: str) -> dict[str, str]:
        for workspace in self._reached(request):
            if workspace["id"] == workspace_id:
                return workspace
        raise GraphQLError("Not Authorized")

    def _project(self, request: Request, project_id: str) -> RailwayProject:
        if project_id not in self.projects:
            raise GraphQLError("Project not found")
        self._workspace(request, self.projects[project_id].workspace)
        return self.projects[project_id]

    def _service(self, request: Request, ids: Any) -> RailwayService:
        if (service := self.services.get(ids["serviceId"])) is None:
            raise GraphQLError("Not Authorized")
        project = self._project(request, ids.get("projectId", service.project.id))
        if project is not service.project or ids.get("environmentId") not in (None, project.environments[0]):
            raise GraphQLError("ServiceInstance not found")
        return service

    def _services_of(self, project: RailwayProject) -> list[RailwayService]:
        return [service for service in self.services.values() if service.project is project]

    def _deployment(self, deployment_id: str) -> tuple[RailwayService, dict[str, Any]]:
        for service in self.services.values():
            for deployment in service.deployments:
                if deployment["id"] == deployment_id:
                    return service, deployment
        raise GraphQLError("Deployment not found")

    def _is_free(self, request: Request, service: RailwayService) -> bool:
        return self._workspace(request, service.project.workspace)["plan"] == "FREE"

    def _connection(self, items: list[Any]) -> Callable[..., Any]:
        return lambda info, **arguments: page_of(items, self.page_size, **arguments)

    def _document(self, request: Request, project: RailwayProject) -> dict[str, Any]:
        services = self._services_of(project)
        variables = [{"serviceId": None} for _ in project.shared_variables]
        variables += [{"serviceId": service.id} for service in services for _ in service.variables]
        environments = [{"id": each, "variables": self._connection(variables)} for each in project.environments]
        return {
            "id": project.id,
            "name": project.name,
            "description": project.description,
            "subscriptionType": self._workspace(request, project.workspace)["plan"].lower(),
            "primaryEnvironmentId": project.environments[0],
            "environments": self._connection(environments),
            "services": self._connection(services),
            "volumes": self._connection([{"id": each} for each in project.volumes]),
            "buckets": self._connection([{"id": each} for each in project.buckets]),
        }

    def _connect(self, service: RailwayService, given: dict[str, Any]) -> None:
        """Set a service's source. Railway then deploys by itself, and again on each push to the branch."""
        if "repo" in given and ("private" in given["repo"] or not self.has_github):
            raise GraphQLError("User does not have access to the repo")
        assert "repo" not in given or given.get("branch"), "Railway's own client always names a branch"
        service.source = {key: given[key] for key in ("image", "repo") if key in given}
        service.branch, service.commit = given.get("branch"), None
        service.deploys_on_push = bool(service.branch)
        self._queue(service)

    def _queue(self, service: RailwayService, upload: int = 0) -> None:
        """Add a deployment that starts when it has been read twice, unless a newer one replaces it.

        `upload` counts `uploads` from 1, and is 0 for a deployment of the service's source.
        """
        meta = {"branch": service.branch, "commitHash": service.commit}
        service.deployments.insert(0, {"id": new_id(), "status": "QUEUED", "meta": meta, "upload": upload})

    def _start(self, request: Request, service: RailwayService) -> None:
        deployment = service.deployments[0]
        if self._is_free(request, service) and not service.settings["sleepApplication"]:
            deployment |= {"status": "FAILED", "meta": {"configErrors": [SERVERLESS_ERROR]}}
        elif self.fail_builds:
            deployment |= {"status": "FAILED", "error": "Failed to build an image. Please check the build logs."}
            service.build_log += [(time.time(), "Using Detected Dockerfile"), (time.time(), BUILD_ERROR)]
        else:
            deployment["status"] = "DEPLOYING"
            own = {"PORT": "7431", "RAILWAY_SERVICE_ID": service.id, "RAILWAY_PROJECT_ID": service.project.id}
            own |= {"RAILWAY_PUBLIC_DOMAIN": service.domains[0]["domain"]} if service.domains else {}
            variables = own | service.variables
            ports = [domain["targetPort"] for domain in service.domains if domain["targetPort"]]
            service.container.deploy(variables, ports[0] if ports else int(variables["PORT"]))


def _variables(given: Any) -> dict[str, str]:
    """Check the scalar EnvironmentVariables, which the schema leaves open."""
    if not isinstance(given, dict) or not all(isinstance(text, str) and len(text) <= 32768 for text in given.values()):
        raise GraphQLError("Invalid variables")
    return dict(given)


def _lines(log: list[tuple[float, str]], arguments: Any) -> list[dict[str, str]]:
    since = datetime.fromisoformat(arguments["startDate"]).timestamp() if arguments.get("startDate") else 0
    lines = [(datetime.fromtimestamp(at, UTC), text) for at, text in log if at >= since][-arguments["limit"] :]
    return [{"timestamp": f"{at:%Y-%m-%dT%H:%M:%S.%f}000Z", "message": text} for at, text in lines]
