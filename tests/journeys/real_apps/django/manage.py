"""A Django site in one file, whose page lists the columns of its table."""

import os
import sys

from django.conf import settings
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="only for tests",
    ALLOWED_HOSTS=[".test"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    INSTALLED_APPS=["books"],
    DATABASES={
        "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{os.environ['DATA']}/db"}
    },
)


def columns(_):
    table = connection.introspection.get_table_description(connection.cursor(), "book")
    return HttpResponse(f"{os.environ['VERSION']}: {' '.join(column.name for column in table)}")


urlpatterns = [path("", columns)]
app = get_wsgi_application()
if __name__ == "__main__":
    execute_from_command_line(sys.argv)
