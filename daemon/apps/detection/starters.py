"""The manifests to start from that `freecloud init` writes for Ruby, PHP, Java and Rust."""

from __future__ import annotations

import re

from daemon.apps.detection.config_files import at, items, read_toml, string
from daemon.apps.detection.project import Draft, Project

LANGUAGES = {"Gemfile": "Ruby", "composer.json": "PHP", "Cargo.toml": "Rust", "pom.xml": "Java"}
LANGUAGES |= {"build.gradle": "Java", "build.gradle.kts": "Java", "index.php": "PHP", "public/index.php": "PHP"}

JAVA_VERSIONS = (8, 11, 17, 21, 25)
"""The releases with long-term support."""


def detect_starter(project: Project, draft: Draft) -> None:
    """Fill in the draft with the language's usual packages and commands."""
    file = project.first(*LANGUAGES)
    title = LANGUAGES[file]
    draft.summary = f"a {title} app"
    draft.reserve("512Mi", f"enough for a small {title} app")
    packages, build, command = {"Ruby": _ruby, "PHP": _php, "Rust": _rust, "Java": _java}[title](project, draft)
    draft.choose("packages", packages, f"the project has {file}; nodes get these from conda-forge")
    if build:
        draft.choose("build", build, f"the usual build of a {title} app")
    if not draft.given_command:
        draft.choose("command", command, "it must listen on $PORT")
    draft.warnings.append(
        f"the settings for {title} are a starting point; check `build` and `command` before you deploy"
    )


def _ruby(project: Project, draft: Draft) -> tuple[list[str], str, str]:
    project.need(["Gemfile", ".ruby-version", ".tool-versions"])
    gemfile = project.text("Gemfile")
    texts = f"ruby {project.text('.ruby-version')}\n{project.text('.tool-versions')}\n{gemfile}"
    version = re.search(r"""^ruby[ ("'~>=]++(?:ruby-)?(\d\.\d+)""", texts, re.MULTILINE)
    gems = re.findall(r"""^[ \t]*+gem[ (]+["']([\w-]+)""", gemfile, re.MULTILINE)
    packages = [f"ruby={version[1] if version else '3.3'}", "c-compiler", "cxx-compiler", "make", "pkg-config"]
    env = {"BUNDLE_PATH": "vendor/bundle", "BUNDLE_WITHOUT": "development:test", "RACK_ENV": "production"}
    build, command = "bundle install", "bundle exec rackup --host 127.0.0.1 --port $PORT"
    draft.dependencies = gems
    if "pg" in gems:
        packages.append("libpq")
        draft.add_database("the app installs pg; it gets DATABASE_URL")
    if "rails" in gems:
        env |= {"RAILS_ENV": "production", "RAILS_LOG_TO_STDOUT": "1", "RAILS_SERVE_STATIC_FILES": "1"}
        draft.extend("generated_secrets", ["SECRET_KEY_BASE"], "Rails signs cookies with it")
        command = "bundle exec rails server --binding 127.0.0.1 --port $PORT"
        if {"propshaft", "sprockets-rails"} & {*gems}:
            build += " && bundle exec rails assets:precompile"
        if draft.has_database:
            draft.choose("release_command", "bundle exec rails db:migrate", "it migrates the database")
    elif "config.ru" not in project.paths:
        command = f"bundle exec ruby {project.first('server.rb', 'main.rb', 'web.rb') or 'app.rb'}"
    elif "puma" in gems:
        command = "bundle exec puma --bind tcp://127.0.0.1:$PORT"
    draft.extend("env", env, "the gems are installed into the app's folder")
    return packages, build, command


def _php(project: Project, draft: Draft) -> tuple[list[str], str, str]:
    if "composer.json" in project.paths and "vendor/autoload.php" not in project.paths:
        draft.warnings.append(
            "conda-forge has no Composer; run `composer install --no-dev` here, and remove vendor/ from .gitignore"
        )
    if draft.given_command.startswith(("heroku-php-", "vendor/bin/heroku-php-")):  # only Heroku has these
        draft.given_command = ""
    root = project.first("public/index.php", "web/index.php").removesuffix("/index.php") or "."
    return ["php"], "", f"php -S 127.0.0.1:$PORT -t {root}"


def _rust(project: Project, draft: Draft) -> tuple[list[str], str, str]:
    document = read_toml(project, "Cargo.toml")
    names = (string(at(table, "name")) for table in (*items(document.get("bin")), document.get("package")))
    name = next((name for name in names if re.fullmatch(r"[\w-]+", name)), "app")
    build = f"cargo build --release && mkdir -p bin && cp target/release/{name} bin/ && rm -r target"
    return ["rust"], "cargo build --release" if draft.given_command else build, f"bin/{name}"


def _java(project: Project, draft: Draft) -> tuple[list[str], str, str]:
    file = project.first("pom.xml", "build.gradle", "build.gradle.kts")
    named = re.search(
        r"(?:java\.runtime\.version *=|<java\.version>|<maven\.compiler\.(?:release|source)>|JavaLanguageVersion\.of\(|"
        r"VERSION_) *(?:1[._])?(\d{1,2})\b",
        project.text("system.properties") + project.text(file),
    )
    version = next((one for one in JAVA_VERSIONS if named and one >= int(named[1])), 21)
    java = "java -Xmx320m -Dserver.port=$PORT -jar"
    if file == "pom.xml":
        return [f"openjdk={version}", "maven"], "mvn --batch-mode -DskipTests package", f"{java} target/*.jar"
    tool, packages = ("sh gradlew", []) if "gradlew" in project.paths else ("gradle", ["gradle"])
    jar = "$(ls build/libs/*.jar | grep -v plain)"
    return [f"openjdk={version}", *packages], f"{tool} --no-daemon assemble", f"{java} {jar}"
