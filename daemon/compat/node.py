"""The module that `nodes add --ssh` of any version imports to test an installation."""

from daemon.startup.node import Node as Node
