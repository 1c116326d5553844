"""Finding the services that another one connects to by name."""

from __future__ import annotations

import pytest

from funker.adoption.dependencies import Dependencies
from funker.adoption.service import ServiceDescription


def service(stack, name, *, network="shared", **fields):
    return ServiceDescription(
        name=f"{stack}_{name}", stack=stack, aliases=(name,), networks=(network,), **fields
    )


def callees(caller, *others):
    return [*Dependencies([caller, *others], ()).callees(caller.name)]


@pytest.mark.parametrize(
    ("name", "value", "is_found"),
    [
        ("DB_HOST", "db", True),
        ("DB_HOSTS", "other, tasks.db", True),
        ("DB_URL", "db", True),
        ("DSN", "postgres://app:p@ssword@db/app", True),
        ("DSN", "user=app host=db port=5432", True),
        ("DSN", "Server=db;Database=app", True),
        ("DSN", "app:secret@tcp(db:3306)/app", True),
        ("DB_HOST", '{{ index .Service.Labels "com.docker.stack.namespace" }}_db', True),
        ("CONFIG", "database:\n  host: db\n  port: 5432", True),
        ("DB_NAME", "db", False),
        ("DSN", "postgres://db:secret@example.com/db", False),
        ("DB_HOST", "db.example.com", False),
    ],
)
def test_a_host_is_found_in_a_variable(name, value, is_found):
    caller = service("shop", "web", environment={name: value})
    assert callees(caller, service("shop", "db")) == ["shop_db"] * is_found


@pytest.mark.parametrize(
    ("command", "is_found"),
    [
        ("pg_dump -h db app", True),
        ("serve --db-host db", True),
        ("serve --host=db", True),
        ("manage.py db upgrade", False),
    ],
)
def test_a_host_is_found_in_a_command(command, is_found):
    caller = service("shop", "web", arguments=tuple(command.split()))
    assert callees(caller, service("shop", "db")) == ["shop_db"] * is_found


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([service("infra", "db")], ["infra_db"]),
        ([service("infra", "db", network="private")], []),
        ([service("infra", "db"), service("shop", "db")], ["shop_db"]),
    ],
)
def test_a_short_name_reaches_another_stack_on_the_same_network(others, expected):
    assert callees(service("shop", "web", environment={"DB_HOST": "db"}), *others) == expected
