"""The command line says what the page says."""

from __future__ import annotations

import re

from tests.integration.page.shop import Shop


def test_the_list_names_causes(shop: Shop) -> None:
    listed = shop.machine.funker.ok("ls").stdout
    said = {line.split()[0]: re.split(r"\s{3,}", line)[-1] for line in listed.splitlines()[1:]}
    assert said["checkout"] == "Slow, because price is"
    assert said["price"] == "Slow since version 3"
    assert said["report"] == "Never called"
    known = {each["name"]: each["recent"] for each in shop.machine.funker.ok("ls", "--json").json}
    assert known["price"]["calls"] > 50, "most of them ended before this router began"
    assert 0.2 < known["price"]["median_s"] < 0.5


def test_the_tree_of_a_call_leads_to_the_slow_function(shop: Shop) -> None:
    funker = shop.machine.funker
    (slowest,) = funker.ok("calls", "checkout", "--sort", "duration", "-n1", "--json").json

    def tree() -> str:
        return funker.ok("calls", "--tree", slowest["id"]).stdout

    shop.machine.until(lambda: "price" in tree(), "the last record")
    drawn = tree()
    lines = drawn.splitlines()
    assert [re.findall(r"[a-z]+", line)[0] for line in lines[:3]] == ["checkout", "stock", "price"]
    for text in ("input:", '"items": 2', "answer:", '"currency":"EUR"', "output:", "2 item(s)"):
        assert text in drawn


def test_minutes_are_counted(shop: Shop) -> None:
    funker = shop.machine.funker
    minutes = funker.ok("calls", "price", "--by-minute", "--json", "-n", "60").json
    assert len(minutes) >= 50
    assert minutes == sorted(minutes, key=lambda each: -each["at"])
    broken = [each["median_ms"] for each in minutes if each["calls"] > 10][:5]
    assert all(200 < median < 500 for median in broken)
    table = funker.ok("calls", "price", "--by-minute", "-n", "2").stdout.splitlines()
    assert table[0].split() == ["TIME", "CALLS", "ERRORS", "MEDIAN", "95%"]
    assert len(table) == 3
    assert "missing" in funker("calls", "--by-minute").stderr
    assert 'no function "nix"' in funker("calls", "nix", "--by-minute").stderr


def test_the_parameters_of_a_handler_are_known(shop: Shop) -> None:
    (details,) = shop.machine.funker.ok("inspect", "checkout", "--json").json
    signature = details["signature"]
    assert signature["doc"] == "Turn a cart into an order, and say what it costs."
    cart, items = signature["parameters"]
    assert cart == {"name": "cart", "type": "str", "default": None, "required": True}
    assert items == {"name": "items", "type": "int", "default": 1, "required": False}
