from django.db import models


class Product(models.Model):
    sku = models.TextField(primary_key=True)
    stock = models.IntegerField()
    price = models.IntegerField()
    fence = models.BigIntegerField(default=1)

    class Meta:
        db_table = "products"


class Order(models.Model):
    request_key = models.TextField(unique=True)
    receipt = models.TextField()

    class Meta:
        db_table = "orders"
