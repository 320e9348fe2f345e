"""JupyterLab's settings."""

import os
from pathlib import Path

from jupyter_server.auth import passwd

c = get_config()  # noqa: F821

c.ServerApp.ip = "127.0.0.1"
c.ServerApp.port = int(os.environ["PORT"])
c.ServerApp.port_retries = 0
c.ServerApp.root_dir = str(Path.home() / "notebooks")
c.ServerApp.open_browser = False

# Requests come through the ingress, under any of the app's names.
c.ServerApp.allow_remote_access = True
c.ServerApp.trust_xheaders = True

c.PasswordIdentityProvider.hashed_password = passwd(os.environ.pop("ADMIN_PASSWORD"))
c.PasswordIdentityProvider.allow_password_change = False

# The sandbox closes loopback ports, so kernels use Unix sockets.
c.KernelManager.transport = "ipc"

# Fetch no news, updates or lists of extensions.
c.LabApp.news_url = None
c.LabApp.check_for_updates_class = "jupyterlab.NeverCheckForUpdate"
c.LabApp.extension_manager = "readonly"
