"""Releases an app and its processes as one. The leader finishes a release that was interrupted."""
