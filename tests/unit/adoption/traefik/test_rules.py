"""The hosts and paths that Traefik rules can match."""

from __future__ import annotations

import pytest

from funker.adoption.traefik.rules import parse_rule


@pytest.mark.parametrize(
    ("rule", "hosts", "is_anchored"),
    [
        ("Host(`Wiki.Example.`)", ("wiki.example",), True),
        ('host("a") || HostHeader(`b`)', ("a", "b"), True),
        ("Host(`a`, `b`)", ("a", "b"), True),
        ("(Host(`a`) || Host(`b`)) && !PathPrefix(`/admin`)", ("a", "b"), True),
        ("Method(`GET`) && Host(`a`) && Header(`X`, `Host(b) || `)", ("a",), True),
        ("Host(`a`) && Path(`/x`) || Path(`/y`)", ("a",), False),
        ("!Host(`a`)", (), False),
        ("Host(`*.example`)", (), False),
        ("HostRegexp(`.+`)", (), False),
        ("Host(`a`", (), False),
        ("Host(`a`) Host(`b`)", (), False),
        ("Host()", (), False),
        ("", (), False),
        pytest.param("(" * 5000 + "Host(`a`)" + ")" * 5000, (), False, id="deep"),
    ],
)
def test_a_rule_is_anchored_if_each_alternative_names_a_host(rule, hosts, is_anchored):
    parsed = parse_rule(rule)
    assert (parsed.hosts, parsed.is_anchored) == (hosts, is_anchored)


@pytest.mark.parametrize(
    ("left", "right", "overlap"),
    [
        ("Host(`a`)", "Host(`b`)", False),
        ("Host(`a`)", "Host(`b`) || Host(`A`)", True),
        ("Host(`a`)", "HostRegexp(`.+`)", True),
        ("Host(`a`)", "PathPrefix(`/api`)", True),
        ("Host(`a`) && PathPrefix(`/api`)", "Host(`a`) && PathPrefix(`/docs`)", False),
        ("PathPrefix(`/api`)", "PathPrefix(`/apis`)", True),
        ("Path(`/api`)", "PathPrefix(`/apis`)", False),
        ("Path(`/api`)", "Path(`/api`)", True),
        ("Path(`/{name}/x`)", "Path(`/api/x`)", True),
        ("!PathPrefix(`/a`)", "PathPrefix(`/b`)", True),
    ],
)
def test_rules_overlap_unless_their_hosts_or_paths_differ(left, right, overlap):
    assert parse_rule(left).overlaps(parse_rule(right)) == overlap
    assert parse_rule(right).overlaps(parse_rule(left)) == overlap
