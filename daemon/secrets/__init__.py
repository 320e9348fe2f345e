"""Encryption keys and app secrets."""
