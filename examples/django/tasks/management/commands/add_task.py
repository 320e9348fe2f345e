from argparse import ArgumentParser

from django.core.management.base import BaseCommand

from tasks.models import Task


class Command(BaseCommand):
    help = "Add a task for the worker."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("title")

    def handle(self, title: str, **options: object) -> None:
        task = Task.objects.create(title=title)
        self.stdout.write(f"added task {task.pk}")
