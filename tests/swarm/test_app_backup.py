"""The database guide's dumps, with restic, PostgreSQL and an S3 server."""

from __future__ import annotations

import contextlib
import io
import os
import re
import shutil

import pytest

from funker.backends.labelled_store import ALERTS_LABEL
from funker.notifications.alerts import FIRING_DELAY_S
from tests.image_names import local_image
from tests.notification_servers import address_for_containers, webhook
from tests.s3_server import LOGIN, s3_server
from tests.waiting import WAIT_TIMEOUT_S, until

PASSWORD = "pass:word"
POSTGRESQL = f"""
ARG BASE
FROM $BASE
RUN apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qqy \
    --no-install-recommends -o Dpkg::Options::=--force-unsafe-io postgresql \
 && cd /etc/postgresql/*/main \
 && echo 'host all all samenet scram-sha-256' >> pg_hba.conf \
 && echo "listen_addresses = '*'" >> postgresql.conf \
 && echo "CREATE USER shop PASSWORD '{PASSWORD}'; CREATE DATABASE shop OWNER shop;" > /setup.sql
CMD service postgresql start && su postgres -c "psql -f /setup.sql" && exec sleep infinity
"""
CREATE_READER = "su postgres -c 'createuser reader'"
BUILD_TIMEOUT_S = 600


class Server:
    """A container that runs PostgreSQL."""

    def __init__(self, container):
        self._container = container
        until(lambda: b"CREATE DATABASE" in container.logs(), "PostgreSQL")

    def shell(self, script):
        result = self._container.exec_run(["sh", "-c", script])
        assert result.exit_code == 0, result.output
        return result.output.decode()

    def sql(self, statement):
        psql = f"PGPASSWORD='{PASSWORD}' psql -h localhost -U shop -At"
        return self.shell(f'{psql} -c "{statement}"').strip()


@pytest.fixture
def channel(funker, engine):
    """The webhook of a controller that runs during the test."""
    with webhook(address_for_containers(engine)) as server:
        funker.ok("up", "--reset", "--notify", server.url)
        yield server
        funker.ok("up", "--reset")
        funker.ok("down", "-y")
        for config in engine.configs.list(filters={"label": ALERTS_LABEL}):
            config.remove()


@pytest.fixture
def bucket(engine):
    with s3_server(address_for_containers(engine)) as server:
        yield server.url("shop-data")


def test_a_database_is_restored_and_a_failed_backup_is_reported(
    funker, engine, channel, bucket, names, examples, tmp_path
):
    own = {
        name: names(name.replace("_", "-"))
        for name in (
            *("shop-backup", "shop-restore", "shop_default", "shop_db"),
            *("db_password", "restic_password", "s3_login"),
        )
    }
    own |= {"https://s3.example.com/bucket/shop-data": bucket}
    backup, restore = own["shop-backup"], own["shop-restore"]
    project = shutil.copytree(examples / "backup", tmp_path / "backup")
    for file in (project / "funker.yaml", project / "handler.py"):
        file.write_text(re.sub("|".join(own), lambda name: own[name[0]], file.read_text()))
    engine.networks.create(own["shop_default"], driver="overlay", attachable=True)
    image = local_image("postgresql")
    dockerfile = io.BytesIO(POSTGRESQL.encode())
    base = {"BASE": os.environ["FUNKER_BASE"]}
    engine.images.build(fileobj=dockerfile, tag=image, buildargs=base, rm=True)

    @contextlib.contextmanager
    def new_server():
        container = engine.containers.run(
            image,
            name=own["shop_db"],
            network=own["shop_default"],
            detach=True,
        )
        try:
            yield Server(container)
        finally:
            container.remove(force=True)

    def error_of(*words):
        result = funker("call", *words)
        assert result.code == 1, result
        return result.stderr

    key_id, _, key = LOGIN.partition(":")
    login = f"[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {key}\n"
    secrets = {"db_password": f"{PASSWORD}\n", "restic_password": "key\n", "s3_login": login}
    for name, value in secrets.items():
        funker.ok("secret", "create", own[name], "-", stdin=value.encode())
    funker.ok("deploy", cwd=project, timeout=BUILD_TIMEOUT_S)
    try:
        with new_server() as server:
            server.sql("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
            assert "restic has failed" in error_of(backup), "it creates no repository by itself"
            funker.ok("call", backup, "init=true")
            server.shell(CREATE_READER)
            server.sql("INSERT INTO orders VALUES (1001); GRANT SELECT ON orders TO reader")
            job = funker.ok("jobs", "run", backup).stdout.strip()
            assert "complete" in funker.ok("jobs", "result", job).stdout

        funker.ok("jobs", "run", backup)
        within = FIRING_DELAY_S + WAIT_TIMEOUT_S
        until(lambda: "1 failed job" in "".join(channel.messages), "a message", within=within)
        assert "pg_dump has failed" in "".join(channel.messages)
        assert PASSWORD not in "".join(channel.messages)

        with new_server() as server:
            server.sql("CREATE TABLE new_orders (id int)")
            assert "the database has tables" in error_of(restore)
            server.sql("DROP TABLE new_orders")
            assert 'role "reader" does not exist' in error_of(restore)
            server.shell(CREATE_READER)
            assert "restored the database" in funker.ok("call", restore).stdout
            assert server.sql("SELECT count(*) FROM orders") == "1001"
    finally:
        funker("rm", "-y", backup, restore)
