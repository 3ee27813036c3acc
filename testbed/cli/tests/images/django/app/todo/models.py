from django.db import models


class Item(models.Model):
    n = models.BigIntegerField()
    done = models.BooleanField(default=False)
