"""Parsing and validation of app.yaml."""
