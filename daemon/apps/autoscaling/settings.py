"""An app's autoscaling settings as the API shows them."""

from __future__ import annotations

from daemon.documents.apps import AutoscaleSettings
from scheduler.manifest.manifest import Autoscaling


def autoscale_settings(settings: Autoscaling) -> AutoscaleSettings:
    return {
        "min": settings.min,
        "max": settings.max,
        "requests": settings.requests or None,
        "cpu_percent": settings.cpu_percent or None,
        "memory_percent": settings.memory_percent or None,
        "cooldown_s": settings.cooldown_s,
    }
