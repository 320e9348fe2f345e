# Generated from daemon/apps/detection/starters.py by `make docs`. Do not edit.
"""The manifests to start from that `freecloud init` writes for Ruby, PHP, Java and Rust."""

from __future__ import annotations

LANGUAGES = {"Gemfile": "Ruby", "composer.json": "PHP", "Cargo.toml": "Rust", "pom.xml": "Java"}
LANGUAGES |= {"build.gradle": "Java", "build.gradle.kts": "Java", "index.php": "PHP", "public/index.php": "PHP"}
