"""The entry point for deploys on a trusted node. The code for Git, projects and the catalog loads at first use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.deploys.apps import Deployment, accept_deployment
from daemon.deploys.job_records import JobRecords
from daemon.deploys.jobs import DeployJob, DeployJobs
from daemon.deploys.settings import SettingsChange, accept_change

if TYPE_CHECKING:
    from daemon.apps.git.follower import Deployer
    from daemon.deploys.caller import Caller
    from daemon.deploys.catalog.requests import CatalogRequest
    from daemon.deploys.checkpoints.clones import CloneRequest
    from daemon.deploys.checkpoints.pending import RestoreRequest
    from daemon.deploys.components import AppComponents
    from daemon.deploys.git import GitDeployment
    from daemon.deploys.projects.requests import ProjectDeployment
    from daemon.deploys.projects.switching import Action
    from daemon.documents.apps import DeployLine
    from daemon.documents.catalog import CatalogLine
    from daemon.documents.projects import ProjectLine
    from daemon.web.auth import Principal
    from mesh.job import Job, Jobs


class DeployService:
    """Starts deploys as jobs of this node.

    Each method checks its request, and raises a mistake before anything has changed. It then returns a running job:

        job = await deploys.deploy_app(Caller(OWNER), Deployment(AppYaml("name: cache\\nimage: valkey/valkey\\n")))
        last_line = await job.result()
    """

    def __init__(self, services: AppComponents, listed: Jobs) -> None:
        self._services = services
        self._listed = listed
        self._records = JobRecords(services)
        self._jobs = DeployJobs(services, listed, self._records)

    async def run(self) -> None:
        """Report the deploys that ended with their node, until cancelled."""
        await self._records.watch()

    async def deploy_app(self, caller: Caller, deployment: Deployment) -> DeployJob[DeployLine]:
        """Deploy an app from a bundle on this node, or from an image."""
        return self._jobs.start(caller, await accept_deployment(self._services, caller, deployment))

    async def change_settings(self, caller: Caller, change: SettingsChange) -> DeployJob[DeployLine]:
        """Create a release with the current source and other settings or secrets."""
        return self._jobs.start(caller, await accept_change(self._services, caller, change))

    async def deploy_repository(self, caller: Caller, deployment: GitDeployment) -> DeployJob[DeployLine]:
        """Fetch a Git repository, and deploy the app in it."""
        from daemon.deploys.git import accept_repository

        return self._jobs.start(caller, await accept_repository(self._services, caller, deployment))

    async def deploy_project(self, caller: Caller, deployment: ProjectDeployment) -> DeployJob[ProjectLine]:
        """Deploy the services of a compose project."""
        from daemon.deploys.projects.deploys import accept_project

        return self._jobs.start(caller, await accept_project(self._services, caller, deployment))

    async def restore(self, caller: Caller, request: RestoreRequest) -> DeployJob[ProjectLine]:
        """Return an app or a project to a checkpoint."""
        from daemon.deploys.checkpoints.restores import accept_restore

        return self._jobs.start(caller, await accept_restore(self._services, request))

    async def clone(self, caller: Caller, request: CloneRequest) -> DeployJob[ProjectLine]:
        """Copy an app or a project with its data."""
        from daemon.deploys.checkpoints.clones import accept_clone

        return self._jobs.start(caller, await accept_clone(self._services, request))

    async def rename(self, caller: Caller, group: str, name: str) -> DeployJob[ProjectLine]:
        """Give an app or a project another name."""
        from daemon.deploys.checkpoints.renames import accept_rename

        return self._jobs.start(caller, await accept_rename(self._services, group, name))

    async def take_checkpoint(self, caller: Caller, group: str) -> DeployJob[ProjectLine]:
        """Save the present state of an app or a project."""
        from daemon.deploys.checkpoints.triggers import accept_checkpoint

        return self._jobs.start(caller, accept_checkpoint(self._services, group))

    async def switch_project(self, caller: Caller, project: str, action: Action) -> DeployJob[ProjectLine]:
        """Stop, start or restart all services of a project."""
        from daemon.deploys.projects.switching import accept_switch

        return self._jobs.start(caller, await accept_switch(self._services, project, action))

    async def install_program(self, caller: Caller, request: CatalogRequest) -> DeployJob[CatalogLine]:
        """Install a program from an entry of the catalog."""
        from daemon.deploys.catalog.installs import accept_install

        return self._jobs.start(caller, await accept_install(self._services, caller, request))

    async def update_program(self, caller: Caller, request: CatalogRequest) -> DeployJob[CatalogLine]:
        """Save the data of an installed program, and update it."""
        from daemon.deploys.catalog.updates import accept_update

        return self._jobs.start(caller, await accept_update(self._services, caller, request))

    def cancel(self, principal: Principal, job_id: str) -> Job:
        """Cancel a job. Raises MissingError if the principal has none with this id to cancel."""
        return self._jobs.cancel(principal, job_id)

    def branch_deployer(self) -> Deployer:
        """Return the deployer for the loop that follows branches."""
        from daemon.deploys.git import BranchDeployer

        return BranchDeployer(self._services, self._listed)
