import os
import time

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import transaction

settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "ATOMIC_REQUESTS": True}},
    INSTALLED_APPS=["shop"],
    LOGGING_CONFIG=None,
    ROOT_URLCONF=__name__,
)
application = get_wsgi_application()

# The models can be imported only now.
from django.http import HttpResponse  # noqa: E402
from django.urls import path  # noqa: E402

from . import views  # noqa: E402
from .models import Product  # noqa: E402

NAME = os.environ["LOCK_NAME"]

with views.locks.lock(NAME + "/migration"):  # in the master, if the server loads the application before it forks
    pass


def query(request):
    return HttpResponse(Product.objects.count())


@transaction.non_atomic_requests
def query_under_lock(request):
    with views.locks.lock(NAME, wait=30, ttl=5) as lease:
        # Wait for a renewal, which moves the deadline.
        deadline = time.monotonic() + lease.remaining if "renew" in request.GET else 0
        while deadline and time.monotonic() + lease.remaining < deadline + 1:
            time.sleep(0.1)
            lease.check()
        return query(request)


urlpatterns = [
    path("query", query),
    path("query-under-lock", query_under_lock),
    path("orders/<sku>", views.buy),
    path("webhooks", views.payment_webhook),
]
