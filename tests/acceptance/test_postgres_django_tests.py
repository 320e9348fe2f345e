"""Django's own test runner works in a deployed app that may have scratch databases."""

import re
import shutil

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster
from tests.e2e.managed_postgres import PATH
from tests.e2e.reference.commands import run
from tests.tools.docs import ROOT
from tests.tools.package_cache import package_cache
from tests.tools.postgres_mirror import mirror_environment

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

MANIFEST = """
name: tasks
install: requirements.txt
release_command: python manage.py migrate
command: gunicorn project.wsgi
database: {engine: postgres, scratch_databases: 3}
generated_secrets: [DJANGO_SECRET_KEY]
"""

TESTS = """
from django.db import connection
from django.test import TestCase, TransactionTestCase

from tasks.models import Task


class Checks:
    def test_it_has_a_database_of_its_own(self):
        Task.objects.create(title="in a test")
        self.assertEqual(Task.objects.count(), 1)
        with connection.cursor() as cursor:
            cursor.execute("SELECT current_database()")
            self.assertRegex(cursor.fetchone()[0], "^test_tasks")


class WithRollback(Checks, TestCase):
    pass


class WithCommits(Checks, TransactionTestCase):
    pass
"""


def test_manage_py_test_creates_clones_and_drops_its_databases():
    environment = mirror_environment()
    with scratch() as folder, package_cache() as cache, cluster(folder) as mesh:
        mesh.environment |= cache.environment | environment
        (node,) = mesh.start(1)
        source = folder / "tasks"
        shutil.copytree(ROOT / "examples/django", source, ignore=shutil.ignore_patterns("*.yaml", "__pycache__"))
        (source / "app.yaml").write_text(MANIFEST)
        # Django 5.2's parallel runner hangs with forkserver, the default start method since Python 3.14.
        requirements = source / "requirements.txt"
        requirements.write_text(re.sub(r"(?m)^django\b.*", "django>=6.1", requirements.read_text()))
        (source / "tasks/tests.py").write_text(TESTS)
        run(node, "deploy", source)

        def manage(*words):
            done = node.run("apps", "exec", "tasks", "--", "python", "manage.py", *words)
            assert done.status == 0, done.out + done.err
            return done.out + done.err

        def scratch_names():
            (database,) = node.client.get(f"{PATH}/databases")["databases"]
            return [each["name"] for each in database["scratch_databases"]]

        manage("add_task", "in production")
        for flags, left in (((), []), (("--keepdb",), ["test_tasks"]), (("--parallel=2", "--noinput"), [])):
            output = manage("test", *flags)
            assert "Ran 2 tests" in output and "RuntimeWarning" not in output
            assert scratch_names() == left
        assert "Cloning test database" in output
        titles = node.run("db", "query", "--database", "tasks", "SELECT title FROM tasks_task", "--csv")
        assert titles.out.splitlines() == ["title", "in production"]
