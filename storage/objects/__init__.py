"""Uploading, reading, versioning and sharing objects."""
