"""Well-known apps that need more than a port: locks, migrations and sticky sessions."""

from __future__ import annotations

import base64
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.conda_forge import conda_program
from tests.journeys.website import Website
from tests.ports import free_port
from tests.waiting import until

APPS = Path(__file__).parent / "real_apps"
GITEA = "gitea=1.25.5"
INSTALL_TIMEOUT_S = 900

MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = {dependencies}
    operations = [migrations.RunSQL({sql!r})]
"""


def site_of(platform, name: str) -> Website:
    host, _, port = platform.url.removeprefix("http://").partition(":")
    return Website(name, (host, int(port)), Path(os.devnull))


@pytest.fixture
def gitea(tmp_path: Path) -> str:
    return conda_program("gitea", GITEA, tmp_path)


def test_a_private_gitea_is_updated_twice_and_takes_a_push(local_platform, gitea, tmp_path):
    funker, site = local_platform.funker, site_of(local_platform, "forge")
    source = shutil.copytree(APPS / "gitea", local_platform.sources / "forge")
    data, clone = tmp_path / "data", tmp_path / "clone"
    data.mkdir()
    authority = f"forge.localhost:{site.address[1]}"
    admin = (
        "--username ada --password lovelace --email ada@example.com --must-change-password=false"
    )
    migrate = f"./gitea.sh migrate && (./gitea.sh admin user create {admin} || true)"

    def deploy(version: int, *options: str):
        (source / "version").write_text(str(version))
        variables = {
            "GITEA": gitea,
            "DATA": data,
            "URL": f"http://{authority}/",
            "VERSION": version,
        }
        return funker(
            *(
                "deploy",
                "--reset",
                source,
                "--port",
                str(free_port()),
                "--command",
                "./gitea.sh web",
            ),
            *("--health-path", "/api/healthz", *options),
            *(f"--env={name}={value}" for name, value in variables.items()),
        )

    def git(*words: str) -> subprocess.CompletedProcess[str]:
        identity = ("-c", "user.name=Ada", "-c", "user.email=ada@example.com")
        command = ["git", "-C", clone, *identity, *words]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    assert deploy(1, "--max", "1", "--release-command", migrate).code == 0
    beside = deploy(2, "--max", "1")
    assert (beside.code, "--update-order stop-first" in beside.stderr) == (1, True), beside

    token = funker.ok("keys", "create", "ada", "--call", "forge", "--json").json["token"]
    header = ("-c", f"http.extraHeader=Funker-Authorization: Bearer {token}")
    push = ("push", f"http://ada:lovelace@{authority}/ada/shop.git", "HEAD:refs/heads/main")
    login = {
        "Host": authority,
        "Funker_Authorization": f"Bearer {token}",
        "Authorization": f"Basic {base64.b64encode(b'ada:lovelace').decode()}",
    }

    def list_commits():
        """Gitea processes pushes in the background, and reports an empty repository until then."""
        response = site.request("GET", "/api/v1/repos/ada/shop/commits?sha=main", **login)
        assert response.status in (200, 409), response
        return response.status == 200 and json.loads(response.body)

    clone.mkdir()
    git("init")
    for version in (2, 3):
        updated = deploy(version, "--update-order", "stop-first", "--release-command", migrate)
        assert updated.code == 0, updated
        assert b"Version %d" % version in site.request("GET", "/", **login).body
        git("commit", "--allow-empty", "-m", f"commit {version}")
        assert git(*push).returncode != 0, "Gitea's password alone doesn't open the app"
        pushed = git(*header, *push)
        assert pushed.returncode == 0, pushed.stderr
        # Only the first push marks the repository as not empty, and a stop can discard that work.
        commits = until(list_commits, "Gitea's list of commits")
    assert [commit["commit"]["message"] for commit in commits] == ["commit 3\n", "commit 2\n"]


def test_django_migrates_before_it_serves_and_a_failed_migration_stops_the_deploy(platform):
    site = site_of(platform, "books")
    source = shutil.copytree(APPS / "django", platform.sources / "books")
    migrations, data = source / "books/migrations", platform.sources / "books-data"
    migrations.mkdir(parents=True)
    for package in (migrations, migrations.parent):
        (package / "__init__.py").touch()
    data.mkdir()
    storage = ("-e", f"DATA={data}")

    def deploy(version: int, sql: str):
        dependencies = [("books", f"{version - 1:04}")] if version > 1 else []
        text = MIGRATION.format(dependencies=dependencies, sql=sql)
        (migrations / f"{version:04}.py").write_text(text)
        return platform.funker(
            *("deploy", source, "--public", "--port", "8000", "--http-host", site.host, *storage),
            *("--command", "sh -c 'exec gunicorn manage:app --bind 127.0.0.1:$PORT'"),
            *("--release-command", "python3 manage.py migrate", "-e", f"VERSION={version}"),
            *("--health-path", f"{site.host}/"),
            timeout=INSTALL_TIMEOUT_S,
        )

    first = deploy(1, "CREATE TABLE book (title TEXT)")
    assert first.code == 0, first
    until(lambda: site.request("GET", "/").body == b"1: title")
    second = deploy(2, "ALTER TABLE book ADD price INTEGER")
    assert (second.code, "Applying books.0002... OK" in second.stderr) == (0, True), second
    assert site.request("GET", "/").body == b"2: title price"
    failed = deploy(3, "ALTER TABLE shelf ADD size INTEGER")
    assert (failed.code, "no such table: shelf" in failed.stderr) == (1, True), failed
    assert site.request("GET", "/").body == b"2: title price"


def test_nicegui_works_on_two_replicas_while_one_is_replaced(local_platform, chromium):
    source = shutil.copytree(APPS / "nicegui", local_platform.sources / "counter")
    local_platform.funker.ok(
        *("deploy", source, "--public", "--port", str(free_port()), "--sticky", "--replicas", "2"),
        *("--command", "python3 main.py"),
        timeout=INSTALL_TIMEOUT_S,
    )
    url = local_platform.url.replace("127.0.0.1", "counter.localhost")
    pages: dict[str, Page] = {}

    def add_one(page: Page) -> None:
        page.wait_for_function("window.socket?.connected && window.did_handshake")
        count = int(page.locator(".count").inner_text())
        page.get_by_role("button", name="Add").click()
        expect(page.locator(".count")).to_have_text(str(count + 1))

    def has_pages_on_both_replicas() -> bool:
        page = chromium.new_context().new_page()
        page.goto(url)
        add_one(page)
        if pages.setdefault(page.locator(".server").inner_text(), page) is not page:
            page.context.close()
        return len(pages) == 2

    until(has_pages_on_both_replicas, within=120)
    (lost, moving), (kept, staying) = pages.items()
    os.kill(int(lost), signal.SIGKILL)
    for _ in range(3):
        add_one(staying)
    expect(moving.locator(".server")).not_to_have_text(lost, timeout=60_000)  # it reloads itself
    for page in (moving, staying):
        add_one(page)
    assert staying.locator(".server").inner_text() == kept
    expect(staying.locator(".count")).to_have_text("5")
    for page in pages.values():
        page.context.close()
