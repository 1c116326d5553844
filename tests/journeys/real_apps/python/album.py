"""A Django site in one file: a person logs in, and uploads a file."""

import django
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.template import RequestContext, Template
from django.urls import path

PARTS = ("admin", "auth", "contenttypes", "sessions", "messages")
settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="only for tests",
    ALLOWED_HOSTS=[".localhost"],
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    LOGIN_URL="/admin/login/",
    STATIC_URL="/static/",
    INSTALLED_APPS=[f"django.contrib.{part}" for part in PARTS],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "album.sqlite3"}},
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}],
)
django.setup()
call_command("migrate", verbosity=0)

from django.contrib import admin  # noqa: E402
from django.contrib.auth.decorators import login_required  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402

FORM = Template("""<form method="post" enctype="multipart/form-data">{% csrf_token %}
<input type="file" name="photo"><button>Upload</button></form>""")


@login_required
def upload(request):
    if photo := request.FILES.get("photo"):
        return HttpResponse(f"{request.user} has uploaded {photo.size} bytes")
    return HttpResponse(FORM.render(RequestContext(request)))


if not User.objects.exists():
    User.objects.create_superuser("ada", password="lovelace")
urlpatterns = [path("", upload), path("admin/", admin.site.urls)]
app = get_wsgi_application()
