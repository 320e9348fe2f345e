import os

from django.db import models


class Entry(models.Model):
    key = models.IntegerField(db_index=True)  # not unique, so that a repeated request would show
    value = models.TextField()


class Tick(models.Model):
    run = models.TextField()
    node = models.TextField()


def tick() -> None:
    Tick.objects.create(run=os.environ["FREECLOUD_REPLICA"], node=os.environ["FREECLOUD_NODE"])
