import time

from django.core.management.base import BaseCommand

from tasks.models import Task


class Command(BaseCommand):
    help = "Complete open tasks as they arrive."

    def handle(self, **options: object) -> None:
        while True:
            for task in Task.objects.filter(done=False)[:100]:
                # The condition keeps two workers from taking the same task.
                if Task.objects.filter(pk=task.pk, done=False).update(done=True):
                    self.stdout.write(f"completed task {task.pk}")
            time.sleep(1)
