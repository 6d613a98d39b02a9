import os
from types import SimpleNamespace

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import transaction
from django.http import JsonResponse


def authenticate(get_response):
    def middleware(request):
        request.user = SimpleNamespace(pk=request.headers.get("X-User") or None)
        return get_response(request)

    return middleware


@transaction.non_atomic_requests
def pay(request):
    """Stands in for a framework that has no adapter."""
    if request.content_type != "application/json":
        return JsonResponse({}, status=415)
    body, status, headers = payments.pay(request.user.pk, request.headers.get("Idempotency-Key", ""), request.body)
    return JsonResponse(body, status=status, headers=headers, safe=False)


DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "ATOMIC_REQUESTS": True}
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": DATABASE},
    INSTALLED_APPS=["shop"],
    LOGGING_CONFIG=None,
    MIDDLEWARE=["shop.wsgi.authenticate", "holdfast.django.IdempotencyMiddleware"],
    ROOT_URLCONF=__name__,
)
application = get_wsgi_application()

# The models can be imported only now.
from django.urls import path  # noqa: E402

from . import payments, views  # noqa: E402

urlpatterns = [
    path("orders/<sku>", views.buy),
    path("exports/<account_id>", views.export),
    path("webhooks/payment", views.payment_webhook),
    path("payments", pay),
    path("checkout", views.checkout),
    path("invoices/<invoice_id>", views.invoice),
    path("prices/<sku>", views.refresh_price),
    path("previews/<document_id>", views.preview),
]
