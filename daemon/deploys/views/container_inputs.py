"""Lists the paths that a container needs from its source, for clients that cannot parse a Dockerfile."""

from __future__ import annotations

from daemon.apps.images.building_stages import plan_build
from daemon.apps.images.building_syntax import parse_script
from daemon.documents.apps import ContainerInputs
from scheduler.manifest.container_spec import ARCHITECTURES, Container


def container_inputs(container: Container, dockerfile_text: str | None) -> ContainerInputs:
    """Describe the inputs. Blocks, and raises UsageError if the Dockerfile is not valid."""
    inputs: ContainerInputs = {"files": [source for _, source in container.files]}
    if (build := container.dockerfile) is None:
        return inputs
    inputs["dockerfile"], inputs["context"] = build.path, build.context
    if (dockerfile_text := build.text or dockerfile_text) is not None:
        script = parse_script(build.path, dockerfile_text.encode())
        recipes = [plan_build(script, build.target, dict(build.args), each) for each in ARCHITECTURES.values()]
        inputs["sources"] = sorted({source for recipe in recipes for source in recipe.sources})
    return inputs
