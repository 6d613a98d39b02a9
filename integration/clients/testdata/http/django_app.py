"""$VIEW selects the kind of view: function, async, rest or ninja."""

import os
from types import SimpleNamespace
from uuid import uuid4

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.exceptions import PermissionDenied
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import FileResponse, Http404, HttpResponse, HttpResponseRedirect, JsonResponse, StreamingHttpResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin
from work import ROUTES, broken_stream, with_headers, work

import holdfast
from holdfast.django import current_run, idempotent

DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "ATOMIC_REQUESTS": True}
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": DATABASE},
    LOGGING_CONFIG=None,
    MIDDLEWARE=[f"{__name__}.OuterMiddleware", "holdfast.django.IdempotencyMiddleware"],
    REST_FRAMEWORK={"UNAUTHENTICATED_USER": None},
    ROOT_URLCONF=__name__,
)
django.setup()
locks = holdfast.Client()


def user_of(request):
    return SimpleNamespace(pk=request.headers.get("X-User") or None)


class OuterMiddleware(MiddlewareMixin):
    def process_view(self, request, *_):
        if os.environ["VIEW"] != "rest":  # which checks the caller inside the view
            request.user = user_of(request)
            if "X-Revoked" in request.headers:
                raise PermissionDenied

    def process_response(self, request, response):
        response.setdefault("X-Request", request.headers.get("X-Request", ""))
        return response


def pay(request):
    run = current_run(request) if request.headers.get("Idempotency-Key") and request.path != "/plain" else None
    action, status, body = work(run, request.FILES["file"].read() if request.FILES else "")
    match action:
        case "throw":
            raise Http404
        case "break-stream":
            return StreamingHttpResponse(broken_stream(body), status=status)
        case "json":
            return JsonResponse({"price": "5 €"}, status=status)
        case "empty":
            return HttpResponse(status=status)
        case "redirect":
            return HttpResponseRedirect("/payments/7", status=status)
        case "stream":
            return with_headers(StreamingHttpResponse(iter([body, body]), status=status))
        case "file":
            return FileResponse(open(__file__, "rb"), as_attachment=True)
        case "unusual-headers":
            response = HttpResponse(body, status=status, reason="Paid")
            del response["Content-Type"]
            return response
        case "await-loss":
            run.lease.wait_lost()
        case "fail-commit":
            with connection.cursor() as cursor:
                cursor.execute("CREATE TEMPORARY TABLE paid (id int UNIQUE INITIALLY DEFERRED)")
                cursor.execute("INSERT INTO paid VALUES (1), (1)")
    return with_headers(HttpResponse(body, status=status))


def function_view(protect):
    return protect(pay)


def async_view(protect):
    @transaction.non_atomic_requests
    @protect
    async def view(request):
        return await sync_to_async(transaction.atomic(pay))(request)

    return view


def rest_view(protect):
    # These read the settings.
    from rest_framework.authentication import BaseAuthentication
    from rest_framework.permissions import BasePermission
    from rest_framework.views import APIView

    class Authentication(BaseAuthentication):
        def authenticate(self, request):
            return user_of(request), None

    class Permission(BasePermission):
        def has_permission(self, request, view):
            return "X-Revoked" not in request.headers and "admin" not in request.data  # consumes the body

    class Payments(APIView):
        authentication_classes = (Authentication,)
        permission_classes = (Permission,)

        @protect
        def post(self, request):
            return pay(request)

    return Payments.as_view()


def ninja_view(protect):
    from ninja import NinjaAPI  # this reads the settings

    api = NinjaAPI(urls_namespace=str(uuid4()), openapi_url=None)

    @api.post("")
    @protect
    def view(request):
        return pay(request)

    return api.urls


make_view = {"function": function_view, "async": async_view, "rest": rest_view, "ninja": ninja_view}[os.environ["VIEW"]]
urlpatterns = [path(name, make_view(idempotent(locks, **options))) for name, options in ROUTES.items()]
urlpatterns.append(path("plain", make_view(lambda view: view)))
wsgi = get_wsgi_application()
asgi = get_asgi_application()
