"""The GraphQL documents for Railway's projects and services.

The free plan allows 100 requests an hour, so a document asks for all that its step needs.
"""

from __future__ import annotations

from scheduler.providers.railway_account import PAGE

PLAN = """
query Plan($workspace: String!, $withRegions: Boolean!) {
  workspace(workspaceId: $workspace) { name plan }
  regions @include(if: $withRegions) { name }
}"""

REGIONS = "query Regions { regions { name } }"

DEFAULT_BRANCH = "query DefaultBranch($repo: String!) { githubRepo(fullRepoName: $repo) { defaultBranch } }"

_PROJECT = "id description subscriptionType primaryEnvironmentId environments(first: 1) { edges { node { id } } }"

PROJECTS = f"""
query Projects($workspace: String!, $after: String) {{
  projects(workspaceId: $workspace, first: 100, after: $after) {{
    edges {{ node {{ name deletedAt {_PROJECT} }} }} {PAGE}
  }}
}}"""

CREATE_PROJECT = f"""
mutation CreateProject($input: ProjectCreateInput!) {{ projectCreate(input: $input) {{ {_PROJECT} }} }}"""

PROJECT_OF_SERVICE = f"query ProjectOfService($id: String!) {{ service(id: $id) {{ project {{ {_PROJECT} }} }} }}"

SERVICES = f"""
query Services($project: String!, $after: String) {{
  project(id: $project) {{ services(first: 100, after: $after) {{ edges {{ node {{ id name deletedAt }} }} {PAGE} }} }}
}}"""

CONTENTS = f"""
query Contents($project: String!) {{
  project(id: $project) {{
    services(first: 100) {{ edges {{ node {{ id deletedAt }} }} {PAGE} }}
    volumes(first: 1) {{ edges {{ node {{ id }} }} }}
    buckets(first: 1) {{ edges {{ node {{ id }} }} }}
    environments(first: 2) {{
      edges {{ node {{ variables(first: 100) {{ edges {{ node {{ serviceId }} }} {PAGE} }} }} }} {PAGE}
    }}
  }}
}}"""

DELETE_PROJECT = "mutation DeleteProject($id: String!) { projectDelete(id: $id) }"

CREATE_SERVICE = "mutation CreateService($input: ServiceCreateInput!) { serviceCreate(input: $input) { id } }"

CONNECT_SERVICE = """
mutation ConnectService($id: String!, $input: ServiceConnectInput!) { serviceConnect(id: $id, input: $input) { id } }"""

DISCONNECT_SERVICE = "mutation DisconnectService($id: String!) { serviceDisconnect(id: $id) { id } }"

DELETE_SERVICE = "mutation DeleteService($id: String!) { serviceDelete(id: $id) }"

INSTANCE = """
query Instance($service: String!, $environment: String!) {
  serviceInstance(serviceId: $service, environmentId: $environment) {
    source { image repo }
    domains { serviceDomains { id domain targetPort } }
    latestDeployment { id status meta canRedeploy }
    service { repoTriggers(first: 1) { edges { node { branch } } } }
  }
}"""

CONFIGURE = """
mutation Configure(
  $service: String!, $environment: String!, $settings: ServiceInstanceUpdateInput!,
  $variables: VariableCollectionUpsertInput!
) {
  serviceInstanceUpdate(serviceId: $service, environmentId: $environment, input: $settings)
  variableCollectionUpsert(input: $variables)
}"""

SET_VARIABLES = """
mutation SetVariables($variables: VariableCollectionUpsertInput!) { variableCollectionUpsert(input: $variables) }"""

CREATE_DOMAIN = """
mutation CreateDomain($input: ServiceDomainCreateInput!) { serviceDomainCreate(input: $input) { domain } }"""

UPDATE_DOMAIN = "mutation UpdateDomain($input: ServiceDomainUpdateInput!) { serviceDomainUpdate(input: $input) }"

DEPLOY = """
mutation Deploy($service: String!, $environment: String!, $commit: String) {
  serviceInstanceDeployV2(serviceId: $service, environmentId: $environment, commitSha: $commit)
}"""

DEPLOY_BRANCH = """
mutation DeployBranch($service: String!, $environment: String!) {
  serviceInstanceDeploy(serviceId: $service, environmentId: $environment, latestCommit: true)
}"""

REDEPLOY = "mutation Redeploy($id: String!) { deploymentRedeploy(id: $id) { id } }"

SET_AUTO_DEPLOY = """
mutation SetAutoDeploy($input: ServiceInstanceAutoDeployUpdateInput!) {
  serviceInstanceAutoDeployUpdate(input: $input) { enabled }
}"""

EVENTS = "query Events($id: String!) { deploymentEvents(id: $id, last: 20) { edges { node { payload { error } } } } }"

LOGS = """
query Logs($id: String!, $since: DateTime, $build: Boolean!) {
  buildLogs(deploymentId: $id, startDate: $since, limit: 100) @include(if: $build) { timestamp message }
  deploymentLogs(deploymentId: $id, startDate: $since, limit: 100) @skip(if: $build) { timestamp message }
}"""
