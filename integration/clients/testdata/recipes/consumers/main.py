"""The program around the Python recipes in docs/guides/consumers.md. See ../../../consumers_test.go."""

import os
import sys

import django
from django.conf import settings

DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(DATABASES={"default": DATABASE}, INSTALLED_APPS=["shop"], LOGGING_CONFIG=None)
django.setup()

# The models can be imported only now.
from shop import consumer, handlers  # noqa: E402

kind = sys.argv[1]
handle = getattr(handlers, f"handle_{kind}")
if "AMQP_URL" in os.environ:
    consumer.consume(kind, handle)
handle({"id": sys.argv[2]})
print("acknowledged")
