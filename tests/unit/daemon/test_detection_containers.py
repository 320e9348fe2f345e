"""Detection keeps every process app as it is, and uses a compose file or a Dockerfile only for other projects."""

from __future__ import annotations

import json
from typing import Any, cast

import pytest

from daemon.apps.detection.container_app import AUTO, PROCESS_APP, ComposeFound, Source
from daemon.apps.detection.existing_app import source_of
from daemon.apps.detection.image_app import detect_image, image_id
from mesh.errors import UsageError
from scheduler.manifest.container_spec import Container, Dockerfile
from scheduler.manifest.manifest import DETECTED, AppKind
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_detection import FLASK, detected, manifest

DOCKERFILE = {"Dockerfile": "FROM scratch"}
COMPOSE = {"compose.yaml": "services: {}"}
PYTHON = {"requirements.txt": "flask\ngunicorn", "app.py": FLASK}


def container(files: dict[str, str], **options: Any) -> Container:
    found = manifest(files, **options).container
    assert found is not None
    return found


def refusal(files: dict[str, str], **options: Any) -> UsageError:
    with pytest.raises(UsageError) as raised:
        detected(files, **options)
    return raised.value


def blueprint(*services: dict[str, Any]) -> dict[str, str]:
    return {"render.yaml": json.dumps({"services": services, "databases": [{"name": "db"}]})}


@pytest.mark.parametrize("files", [PYTHON, {"index.html": ""}, {"Procfile": "web: ./serve"}])
def test_a_process_app_is_detected_whatever_else_the_project_has(files: dict[str, str]) -> None:
    assert detected(files | DOCKERFILE | COMPOSE) == detected(files)


@pytest.mark.parametrize("others", [{}, {"requirements.txt": "requests"}, {"Gemfile": ""}])
def test_any_other_project_uses_its_compose_file_or_else_its_dockerfile(others: dict[str, str]) -> None:
    assert isinstance(refusal(others | DOCKERFILE | COMPOSE), ComposeFound)
    assert container(others | DOCKERFILE).dockerfile == Dockerfile()
    assert container(others | DOCKERFILE, arguments=None).dockerfile == Dockerfile()  # as `init` asks
    assert container(others | {"Containerfile": ""}).dockerfile == Dockerfile("Containerfile")
    assert "--image REF" in refusal(others).hint


def test_a_mistake_in_a_file_is_reported_and_does_not_switch_to_the_dockerfile() -> None:
    files = {"package.json": "{", **DOCKERFILE}
    error = refusal(files)
    assert (error.stable_code, "Dockerfile with --dockerfile" in error.hint) == ("detect.invalid", True)
    assert container(files, source=Source("dockerfile")).dockerfile == Dockerfile()


def test_a_deployed_app_changes_its_kind_only_on_request() -> None:
    running = {"settings": [], "state": "stable", "previous_stable": None, "healthy": 1}
    assert source_of(cast(Any, running)) == PROCESS_APP
    assert source_of(cast(Any, running | {"state": "failed", "healthy": 0})) == source_of(None) == AUTO
    assert "--dockerfile" in refusal(DOCKERFILE, source=PROCESS_APP).hint
    kept = source_of(cast(Any, running | {"container": {"dockerfile": "docker/prod"}}))
    assert container(PYTHON | DOCKERFILE | {"docker/prod": ""}, source=kept).dockerfile == Dockerfile("docker/prod")
    assert "--detect" in refusal(PYTHON | DOCKERFILE, source=kept).hint


def test_a_docker_service_of_render_gives_its_paths_and_settings() -> None:
    from_database = [
        {"key": key, "fromDatabase": {"name": "db", "property": part}}
        for key, part in (("DATABASE_URL", "connectionString"), ("DB_HOST", "host"))
    ]
    service = {"type": "web", "runtime": "docker", "rootDir": "api", "dockerfilePath": "./ops/Dockerfile"}
    service |= {"dockerCommand": "serve --fast", "preDeployCommand": "migrate", "healthCheckPath": "/up"}
    variables = [{"key": "PORT", "value": "10000"}, {"key": "MODE", "value": "live"}, *from_database]
    disk = {"mountPath": "/var/data", "sizeGB": 2}
    files = {"api/ops/Dockerfile": "", **blueprint({**service, "envVars": variables, "disk": disk})}
    found = manifest(files)
    assert container(files).dockerfile == Dockerfile("api/ops/Dockerfile", "api")
    assert (found.command, found.release_command, found.network.port) == ("serve --fast", "migrate", 10000)
    assert (found.env, found.uses_postgres, found.volumes[0].path) == ((("MODE", "live"),), True, "/var/data")
    warnings = "\n".join(detected(files)["warnings"])
    assert ("no value for DB_HOST" in warnings, "PORT" in warnings) == (True, False)
    assert not manifest(files, postgres_obstacle="it has tables").uses_postgres
    assert "render.yaml names it" in refusal({"api/x": "", **blueprint(service)}).why


def test_image_services_of_render_become_apps() -> None:
    web = {"type": "web", "name": "site", "runtime": "image", "image": {"url": "nginx:1", "creds": {}}}
    files = blueprint(web, {"type": "worker", "name": "jobs", "runtime": "image", "image": {"url": "acme/jobs"}})
    assert (container(files).image, detected(files)["processes"]) == ("nginx:1", ["web", "jobs"])
    assert "registry login" in " ".join(detected(files)["warnings"])
    worker = manifest(files, process="jobs")
    assert (worker.name, worker.kind) == ("my-shop-jobs", AppKind.WORKER)
    assert "names no image" in refusal(blueprint({"type": "web", "runtime": "image"})).what


@pytest.mark.parametrize(
    ("image", "name"),
    [("redis:7", "redis"), ("localhost:5000/team/my_app.v2:1", "my-app-v2"), (f"acme/x@sha256:{'a' * 64}", "x")],
)
def test_an_image_gives_a_detected_manifest_with_the_last_part_of_its_name(image: str, name: str) -> None:
    text = detect_image(image, "")["manifest"] or ""
    found = parse(text)
    assert (found.name, found.container and found.container.image) == (name, image)
    assert DETECTED.findall(text) == [image_id(image)]


def test_the_id_of_an_image_is_that_of_its_repository() -> None:
    assert image_id("redis:7") == image_id("docker.io/library/redis:8") != image_id("acme/redis:7")
    with pytest.raises(UsageError) as raised:
        image_id("me:hunter2@registry.test/app")
    assert "hunter2" not in str(raised.value)
