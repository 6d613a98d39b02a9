import os
from datetime import datetime
from urllib.request import urlopen

from django.db import connection, transaction


def call(service):
    urlopen(f"{os.environ['SERVICES_URL']}/{service}").close()


def create_shipment(event):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO shipments VALUES (%s)", [event["id"]])
    if "AMQP_URL" in os.environ:  # lets the test kill this process between the commit and the acknowledgment
        transaction.on_commit(lambda: call("shipping"))
    else:
        call("shipping")


def send_email(event, idempotency_key):
    call(f"email?key={idempotency_key}")
    return {"sent": datetime.now()}  # which JSON cannot represent
