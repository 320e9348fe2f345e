"""Keeps the old name `daemon.node` importable, because `nodes add --ssh` imports it to test a new installation."""

from daemon.startup.node import Node as Node
