"""Reading stack files as people write and save them."""

from __future__ import annotations

import pytest

from funker.adoption.advice import advise
from funker.adoption.service import DataMount
from funker.project.stack_files import read_stack_files
from funker.project.yaml_document import FileError
from tests.stack_files import WIKI, stack_of, web


@pytest.fixture
def read(tmp_path):
    def read(*contents, **environ):
        paths = [tmp_path / f"{index}.yml" for index in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content.encode() if isinstance(content, str) else content)
        return read_stack_files([*map(str, paths)], environ)

    return read


def first(files):
    return files.inventory.items[0].description


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(WIKI.encode("utf-8-sig"), id="BOM"),
        pytest.param(WIKI.replace("\n", "\r\n"), id="CRLF"),
        pytest.param(WIKI.replace("\n", "\r\n").encode("utf-16"), id="UTF-16"),
        pytest.param(WIKI.replace("replicas: 2", "replicas:\t2\t# two"), id="tabs as separators"),
        pytest.param(f"---\nx-unused: &a [1]\nx-again: &a {{b: 2}}\n{WIKI}", id="extensions"),
    ],
)
def test_the_way_a_file_is_saved_makes_no_difference(read, content):
    assert read(content) == read(WIKI)


@pytest.mark.parametrize(
    ("fields", "attribute", "expected"),
    [
        ("deploy: {labels: {a: true, b: 0, c: }}", "labels", {"a": "true", "b": "0", "c": ""}),
        ("deploy: {labels: [a=b=c, d, e=$$f]}", "labels", {"a": "b=c", "d": "", "e": "$f"}),
        ("labels: [a=b]", "container_labels", {"a": "b"}),
        ("environment: [SET, 'B=${NO:-b}']", "environment", {"SET": "yes", "B": "b"}),
        ("command: sh -c 'a b'", "arguments", ("sh", "-c", "a b")),
        ("ports: [80, '[::1]:1:81/udp', '2-3:82-83']", "published_ports", (80, 81, 82)),
        ("ports: [{target: 80, mode: host}, '${NO}:81']", "published_ports", (80, 81)),
        ("image: a", "networks", ("STACK_default",)),
        ("networks: [named, outside, old, host]", "networks", ("legacy", "outside", "real")),
        ("networks: {named: {aliases: [b]}}", "aliases", ("a", "b")),
        ("configs: [a, {source: b, target: /etc/b}]", "files", ("/a", "/etc/b")),
        ("secrets: [a, {source: b, target: c}]", "files", ("/run/secrets/a", "/run/secrets/c")),
        ("deploy: {mode: global}", "is_replicated", False),
        ("<<: *base", "replicas", 2),
    ],
)
def test_short_and_long_syntaxes_are_read(read, fields, attribute, expected):
    text = f"""
x-base: &base {{deploy: {{replicas: 2}}}}
services:
  a:
    {fields}
networks:
  named: {{name: real}}
  outside: {{external: true}}
  old: {{external: {{name: legacy}}}}
  host: {{external: true}}
"""
    assert getattr(first(read(text, SET="yes")), attribute) == expected


@pytest.mark.parametrize(
    ("volume", "mounts"),
    [
        ("/d", [DataMount("/d")]),
        ("data:/d:z,ro", [DataMount("/d", "STACK_data", is_read_only=True)]),
        ("${NO}data:/d", [DataMount("/d", "STACK_data")]),
        ("${NO}:/d", [DataMount("/d", "NO", is_bind=True)]),
        ("./here:/d", [DataMount("/d", "./here", is_bind=True)]),
        (r"C:\data:/d", [DataMount("/d", r"C:\data", is_bind=True)]),
        ("{type: volume, source: nfs, target: /d}", [DataMount("/d", "nas")]),
        ("{type: tmpfs, target: /d}", []),
    ],
)
def test_volumes_are_read(read, volume, mounts):
    text = f"services:\n  a:\n    volumes:\n      - {volume}\n"
    text += "volumes:\n  nfs: {name: nas, driver_opts: {device: ':/export'}}\n"
    assert [*first(read(text)).mounts] == mounts


def test_files_are_merged_as_by_docker(read):
    base = {
        "command": ["a", "b"],
        "volumes": ["a:/d", "b:/e"],
        "deploy": {"labels": ["a=1", "b=1"]},
    }
    override = {"command": ["c"], "volumes": ["c:/d"], "deploy": {"labels": {"b": 2}}}
    service = first(read(stack_of(a=base), stack_of(a=override)))
    assert service.arguments == ("c",)
    assert [mount.source for mount in service.mounts] == ["STACK_c", "STACK_b"]
    assert service.labels == {"a": "1", "b": "2"}


def test_an_env_file_is_read_and_a_missing_one_is_a_warning(read, tmp_path):
    (tmp_path / "a.env").write_text("# comment\r\nA=1\r\nB=1\r\n", "utf-8-sig")
    files = read(stack_of(a={"env_file": ["a.env", "gone.env"], "environment": ["B=2"]}))
    assert first(files).environment == {"A": "1", "B": "2"}
    assert "gone.env" in files.warnings[0]


@pytest.mark.parametrize("variable", ["${NO}", "$NO", "${NO?Set it}", "${NO:?}"])
@pytest.mark.parametrize(
    "replaced",
    [
        "true\n        - t",
        "wiki.example.com",
        "Host(`wiki.example.com`)",
        "80",
        "2",
        "256M",
        "wiki.",
    ],
)
def test_an_unset_variable_is_named_and_is_no_obstacle(read, replaced, variable):
    head, _, tail = WIKI.partition("    deploy:")
    suffix = {"wiki.": ".", "true\n        - t": "\n        - t"}.get(replaced, "")
    files = read(f"{head}    deploy:{tail.replace(replaced, variable + suffix, 1)}")
    assert files.unset_variables == ["NO"]
    assert all(service.can_sleep for service in advise(files.inventory).services)


@pytest.mark.parametrize("secret", ["ada:$apr1$SALT$HASH", "pa$SWORD", "${SECRET", "${SEC RET}"])
def test_a_dollar_sign_in_a_password_is_not_reported_as_a_variable(read, secret):
    files = read(stack_of(a=web(environment={"PASSWORD": secret})))
    (warning,) = files.warnings
    assert files.unset_variables == []
    assert warning.endswith("PASSWORD: Docker takes `$` for a variable; write `$$` to keep it")


@pytest.mark.parametrize(
    ("text", "message", "hint"),
    [
        ("services:\n\ta:\n", "0.yml:2:1: invalid YAML", "Indent with spaces"),
        ("services:\n  a: b: c\n", "0.yml:2:7: invalid YAML", "Quote"),
        ("services:\n  a:\n    image: *s3cret\n", "0.yml:3:12: invalid YAML", "Define the anchor"),
        ("services:\n{% if a %}\n  a:\n{% endif %}\n", "0.yml:2: this is a template", "Render"),
        ("services:\n  a:\n    image: {{ a }}\n", "0.yml:3: this is a template", "Render"),
        ("services:\n  a:\n    ports: s3cret\n", "3:12: services.a.ports: expected a list", "`- `"),
        ("services:\n  a:\n    labels:\n    - a: s3cret\n", "4:7: services.a.labels.0", "Quote"),
        ("services:\n  a:\n    deploy: {replicas: x}\n", "expected a number", "`2`"),
        ("services: [a]\n", "services: expected a mapping", "name: value"),
        ("s3cret\n", "0.yml:1:1: expected a mapping", "name: value"),
        ("", "0.yml: there are no services", "docker stack deploy"),
    ],
)
def test_an_invalid_file_is_an_error_with_its_line(read, text, message, hint):
    with pytest.raises(FileError) as raised:
        read(text)
    assert message in raised.value.message
    assert hint in raised.value.hint
    assert "s3cret" not in raised.value.message
