import time

from django.db import models


class Product(models.Model):
    sku = models.TextField(primary_key=True)
    stock = models.IntegerField()

    def save(self, **options):
        time.sleep(0.005)  # makes buyers overlap unless they hold the lock
        super().save(**options)


class Order(models.Model):
    """The recipes import this."""


class Payment(models.Model):
    message_id = models.TextField()
    amount = models.IntegerField(default=0)

    def book(self, amount):
        self.amount = int(amount)
        self.save()
