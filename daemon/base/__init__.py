"""Helpers that all features share: clocks, the change signal, background tasks and child processes.

This package imports no other package of `daemon`.
"""
