"""`funker dev` as a development server: stable URLs, reloads, and deployed copies."""

import json
import re
import socket
import sys

import pytest

from tests.engine_guard import NO_ENGINE
from tests.integration.local.dev_process import dev_processes, request
from tests.ports import free_port
from tests.waiting import until

GREET = "import os\ndef handle(): return os.environ.get('GREETING', 'unset')\n"
CART = "import funker\ndef handle(): return 'cart: ' + funker.call('greet')\n"
TOKEN = "import os\ndef handle(): return open(os.environ['TOKEN_FILE']).read()\n"
SERVER = f"command: sh -c 'exec {sys.executable} -m http.server -b 127.0.0.1 $$PORT'\n"


@pytest.fixture
def dev(machine):
    with dev_processes(machine.environ, machine.sources) as start:
        yield start


@pytest.fixture
def shop(machine):
    """Writes files into a project's directory, which is `shop.root`."""

    def write(files):
        for name, text in files.items():
            file = write.root / name
            file.parent.mkdir(parents=True, exist_ok=True)
            draft = machine.sources / "draft"  # as editors save
            draft.write_text(text)
            draft.replace(file)

    write.root = machine.sources / "shop"
    return write


def project(**functions):
    entries = "".join(f"  {name}: {{source: {name}, {text}}}\n" for name, text in functions.items())
    return f"name: shop\nfunctions:\n{entries}"


def test_a_web_app_keeps_its_url_and_stays_private(shop, dev):
    shop({"index.html": "one", "funker.yaml": f"{SERVER}port: {free_port()}\n"})
    server = dev(cwd=shop.root, log=shop.root / "dev.log")  # its own log causes no reload
    url = server.url_of("shop")
    assert re.fullmatch(r"http://shop\.localhost:\d+", url)
    assert (server.call("shop"), request(url)[0]) == ("one", 401)

    with server.printing("shop is up again"):
        shop({"index.html": "two"})
    assert server.call("shop") == "two"

    shop({".index.html.swp": "an editor's", ".#index.html": "files"})
    server.wait_for("Dashboard: ")
    dashboard, code = re.search(r"Dashboard: (\S+)/#/sign-in/(\S+)", server.output).groups()
    assert request(dashboard, headers={"Accept": "text/html"})[0] == 200
    sign_in = json.dumps({"do": "sign_in", "code": code})
    headers = {"Content-Type": "application/json"}
    assert request(f"{dashboard}/function/funker.sign-in", sign_in, headers=headers)[0] == 200
    assert (server.stop(), server.output.count("is up again")) == (130, 1)


def test_each_kind_of_settings_file_reloads_the_function(shop, dev):
    secrets = "secrets: {token: {file: keys/token}}\ndefaults: {dev: {inherit: [GREETING, token]}}"
    settings = {"greet": "env: {GREETING: '${GREETING:-a}'}", "pay": "secrets: [token]"}
    shop({"greet/handler.py": GREET, "pay/handler.py": TOKEN, "keys/token": "first"})
    shop({"funker.yaml": project(**settings) + secrets})
    server = dev(cwd=shop.root)
    assert (server.call("greet"), server.call("pay")) == ("a", "first")

    for files, expected in [
        ({".env": "GREETING=b\n"}, "b"),  # a new file
        ({".env": "GREETING=c\n"}, "c"),
        ({"funker.yaml": project(**settings | {"greet": "env: {GREETING: d}"}) + secrets}, "d"),
        (
            {
                "vars/greet.env": "GREETING=e\n",
                "funker.yaml": project(**settings | {"greet": "env_file: vars/greet.env"})
                + secrets,
            },
            "e",
        ),
        ({"vars/greet.env": "GREETING=f\n"}, "f"),
    ]:
        with server.printing("greet is up again"):
            shop(files)
        assert server.call("greet") == expected, files
    assert "pay is up again" not in server.output

    with server.printing("pay is up again"):
        shop({"keys/token": "second"})
    assert server.call("pay") == "second"


def test_functions_can_be_added_and_removed_and_a_broken_project_file_stops_none(shop, dev):
    shop({"greet/handler.py": GREET, "cart/handler.py": CART, "funker.yaml": project(greet="")})
    server = dev(cwd=shop.root)
    url = server.url_of("greet")

    with server.printing("the last valid settings stay in effect"):
        shop({"funker.yaml": project(greet="timeout: soon")})
    assert "error: funker.yaml:3:" in server.output
    with server.printing("has no handler.py"):
        shop({"funker.yaml": ""})
    assert server.call("greet") == "unset"

    shop({"funker.yaml": project(greet="", cart="")})
    assert server.call("cart") == "cart: unset"
    with server.printing("cart is up again"):  # the new directory is watched
        shop({"cart/handler.py": "def handle(): return 'alone'\n"})

    with server.printing("greet is removed"):
        shop({"funker.yaml": project(cart="")})
    assert request(url, token=server.token_of("greet"))[0] == 404
    assert server.call("cart") == "alone"


def test_dev_runs_beside_the_deployed_functions_and_leaves_them_alone(machine, shop, dev):
    port = free_port()
    machine.backend.up({"FUNKER_HTTP": str(port)})
    greet = "env: {GREETING: deployed}, triggers: {schedule: '@yearly'}"
    cart = "public: true, http_host: shop.example.com"
    shop({"greet/handler.py": GREET, "cart/handler.py": CART})
    shop({"funker.yaml": project(greet=greet, cart=cart)})
    machine.funker.ok("deploy", cwd=shop.root)
    before = (machine.backend.deployed(), machine.backend.keys())

    server = dev("-e", "GREETING=edited", cwd=shop.root)
    assert server.url_of("cart-dev") == f"http://cart-dev.localhost:{port}"
    assert server.call("cart-dev") == "cart: edited"
    assert request(f"http://shop.example.com:{port}") == (200, "cart: deployed")
    assert not machine.backend.deployed()["greet-dev"].triggers.schedule
    production = f"http://127.0.0.1:{port}/function/greet"
    assert request(production, token=server.token_of("greet-dev"))[0] in (401, 403)

    second = dev("cart", "--may-call", "greet", cwd=shop.root)
    assert second.call("cart-dev2") == "cart: deployed"

    machine.funker.ok("deploy", "--prune", cwd=shop.root)
    assert server.call("cart-dev") == "cart: edited"
    assert (server.stop(), second.stop()) == (130, 130)
    assert (machine.backend.deployed(), machine.backend.keys()) == before


@pytest.mark.parametrize("is_noticed", [True, False])
def test_a_deploy_during_dev_is_neither_overwritten_nor_removed(machine, shop, dev, is_noticed):
    machine.backend.up({"FUNKER_HTTP": str(free_port())})
    shop({"handler.py": GREET})
    server = dev(".", cwd=shop.root)
    assert server.call("shop") == "unset"

    machine.funker.ok("deploy", shop.root, "-e", "GREETING=deployed")
    if is_noticed:
        server.wait_for("shop-dev is up")
        with server.printing("shop-dev is up again"):
            shop({"handler.py": "def handle(): return 'edited'\n"})
        assert server.call("shop-dev") == "edited"
    server.stop()

    assert [*machine.backend.deployed()] == ["shop"]
    assert machine.call("shop") == "deployed"
    assert [version.spec.env for version in machine.backend.versions("shop")] == [
        {"GREETING": "deployed"}
    ]


@pytest.mark.parametrize("is_controller_up", [True, False])
def test_the_controller_removes_the_functions_of_a_killed_dev(machine, shop, dev, is_controller_up):
    machine.up()
    shop({"greet/handler.py": GREET})
    server = dev("greet", "--public", cwd=shop.root)
    server.wait_for("greet is up")
    machine.funker.ok("init", cwd=shop.root)
    assert "public" not in (shop.root / "funker.yaml").read_text()

    if not is_controller_up:
        machine.down()
    server.process.kill()
    server.process.wait()
    machine.up()

    until(lambda: not machine.backend.deployed())


def test_a_port_that_is_in_use_is_an_error_only_if_the_option_names_it(machine, shop, dev):
    shop({"handler.py": GREET})
    temporary = {"TMPDIR": str(machine.sources)}
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        refused = machine.funker("dev", shop.root, "--http", port)
        server = dev(".", cwd=shop.root, FUNKER_HTTP=port, **temporary)
        assert server.call("shop") == "unset"
        elsewhere = machine.funker("call", "shop", env=temporary | {"DOCKER_HOST": NO_ENGINE})
    assert elsewhere.stderr.count("To reach the running `funker dev`, set FUNKER_STATE_DIR=") == 1
    assert refused.code == 125
    assert f"can't listen at 127.0.0.1:{port}: Address already in use" in refused.stderr


def test_other_commands_reach_the_temporary_controller(machine, shop, dev):
    shop({"handler.py": GREET, "funker.yaml": "dev: {secrets: ['GREETING,type=env']}\n"})
    machine.funker.ok("--backend", "local", "secret", "create", "GREETING", stdin=b"Hello")
    temporary = {"TMPDIR": str(machine.sources)}
    dev(".", cwd=shop.root, **temporary).wait_for("shop is up")
    for words, expected in ((["call", "shop"], "Hello"), (["ls"], "shop"), (["logs", "shop"], "")):
        done = machine.funker.ok(*words, env=temporary | {"FUNKER_BACKEND": "local"})
        assert expected in done.stdout
        assert f"using the temporary controller of `funker dev` in {shop.root}" in done.stderr


def test_production_s_settings_and_the_user_s_secrets_work_without_a_controller(machine, shop):
    settings = "secrets: [token]\nlimit_memory: 256m\ndev: {inherit: [token]}\n"
    shop({"handler.py": TOKEN, "funker.yaml": settings})
    missing = machine.funker("run", shop.root, "--call", "{}")
    assert "hint: Create it: `funker --backend local secret create token FILE`" in missing.stderr

    machine.funker.ok("--backend", "local", "secret", "create", "token", "-", stdin=b"s3cret")
    done = machine.funker.ok("run", shop.root, "--call", "{}")
    assert done.stdout.strip() == "s3cret"
    assert "warning: shop runs without limit_memory" in done.stderr
