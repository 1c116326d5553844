"""The first hour of a new user, with the commands of the docs."""

from __future__ import annotations

import json
import re

import pytest

from tests.journeys.conftest import Home

ADD = """
import os

def handle(x, y):
    return f"{os.environ.get('GREETING', '')}{x + y}"
"""


@pytest.mark.release(on="swarm")
def test_a_second_deploy_says_what_it_takes_away_or_keeps_it(home: Home) -> None:
    source = home.write(ADD)
    given = ("--public", "--min", "0", "-e", "GREETING=hello ", "-e", "OTHER=1", "--timeout", "5s")
    home.funker.ok("deploy", *given, source)
    sum_of = ("/function/add", json.dumps({"x": 1, "y": 2}), "application/json")
    assert home.ask(*sum_of) == (200, "hello 3")

    kept = home.funker.ok("deploy", "--keep", "--replicas", "2", "-e", "OTHER=2", source)
    assert "add loses options of its last deploy: --min 0. " in kept.stderr
    assert home.ask(*sum_of) == (200, "hello 3")
    add = home.backend.find("add")
    assert (add.env, add.wanted) == ({"GREETING": "hello ", "OTHER": "2"}, 2)

    again = home.funker.ok("deploy", "--timeout", "6s", source)
    said = "add loses options of its last deploy: --env GREETING, --env OTHER, --public"
    assert said in again.stderr
    assert home.ask(*sum_of)[0] == 401
    assert "loses" not in home.funker.ok("deploy", "--timeout", "6s", "--public", source).stderr
    assert home.ask(*sum_of) == (200, "3")
    assert "loses" not in home.funker.ok("deploy", "--keep", "--no-public", source).stderr
    assert home.ask(*sum_of)[0] == 401


@pytest.mark.release(on="swarm")
@pytest.mark.smoke
def test_whatever_curl_sends_is_the_handlers_argument(home: Home) -> None:
    hello = 'def handle(name="world"): return f"Hello, {name}!"'
    shop = "def handle(title, photo): return [title, photo.name, len(photo)]"
    home.funker.ok("deploy", "--public", home.write(hello, "hello"))
    home.funker.ok("deploy", "--public", home.write(shop, "shop"))
    url = "/function/hello"
    assert home.ask(url) == (200, "Hello, world!")
    assert home.ask(f"{url}?name=Jos%C3%A9") == (200, "Hello, José!")
    assert home.ask(url, "name=Ada") == (200, "Hello, Ada!")
    assert home.ask(url, '\n {"name": "Ada"}') == (200, "Hello, Ada!")
    form = (
        '--x\r\nContent-Disposition: form-data; name="title"\r\n\r\nSunset\r\n--x\r\n'
        'Content-Disposition: form-data; name="photo"; filename="sun.jpg"\r\n\r\n12345\r\n--x--\r\n'
    )
    status, said = home.ask("/function/shop", form, "multipart/form-data; boundary=x")
    assert (status, json.loads(said)) == (200, ["Sunset", "sun.jpg", 5])


ORDER = """
import funker

def handle(net):
    price = funker.call("price", net=net)
    return [price, funker.submit("mail", text=f"you pay {price}").result(60)]
"""


@pytest.mark.release(on="swarm")
@pytest.mark.smoke
def test_a_front_calls_functions_that_call_others_and_promises_a_job(home: Home) -> None:
    functions = {
        "vat": ("def handle(net): return net * 19 // 100", "process"),
        "price": (
            "import funker\ndef handle(net): return net + funker.call('vat', net=net)",
            "process",
        ),
        "mail": ("def handle(text): return text.upper()", "container"),
        "order": (ORDER, "container"),
    }
    for name, (code, isolation) in functions.items():
        home.funker.ok("deploy", "--public", "--isolation", isolation, home.write(code, name))
    status, said = home.ask("/function/order", "net=100")
    assert (status, json.loads(said)) == (200, [119, "YOU PAY 119"])
    listed = {row["name"]: row for row in home.funker.ok("ls", "--json").json}
    assert {listed[name]["recent"]["errors"] for name in functions} == {0}


@pytest.mark.release(on="swarm")
@pytest.mark.smoke
def test_a_release_that_fails_is_noticed_and_one_that_cant_load_never_serves(home: Home) -> None:
    home.funker.ok("deploy", "--public", home.write("def handle(): return 'good'", "page"))
    broken = home.funker("deploy", "--public", home.write("import nothing_like_it", "page"))
    assert (broken.code, "nothing_like_it" in broken.stderr) == (1, True)
    assert home.ask("/function/page") == (200, "good")
    home.funker.ok("deploy", "--public", home.write("def handle(): return {}['x']", "page"))
    for _ in range(3):
        assert home.ask("/function/page")[0] == 500
    # The call of the previous version may still count.
    said = r"(Every call fails|75 % fail)( since version \d)?: KeyError: 'x'"
    assert re.search(said, home.funker.ok("ls").stdout)


@pytest.mark.release(on="swarm")
@pytest.mark.smoke
def test_a_colleague_has_a_key_for_one_function(home: Home) -> None:
    for name in ("invoice", "salary"):
        home.funker.ok("deploy", home.write(f"def handle(): return '{name}'", name))
    assert home.ask("/function/invoice")[0] == 401
    key = home.funker.ok("keys", "create", "ann", "--call", "invoice", "-o", "json").json
    assert home.ask("/function/invoice", token=key["token"]) == (200, "invoice")
    assert home.ask("/function/salary", token=key["token"])[0] == 403
    home.funker.ok("keys", "rm", "ann")
    assert home.ask("/function/invoice", token=key["token"])[0] == 403


@pytest.mark.release
def test_each_function_has_the_versions_that_it_asks_for(home: Home) -> None:
    code = "import six\ndef handle(): return six.__version__"
    versions = {"old": "1.16.0", "new": "1.17.0"}
    for name, version in versions.items():
        source = home.write(code, name, requirements_txt=f"six=={version}\n")
        home.funker.ok("deploy", "--public", source)
    found = {name: home.ask(f"/function/{name}") for name in versions}
    assert found == {name: (200, version) for name, version in versions.items()}
