"""The images that the stages of a Dockerfile need."""

import pytest

from funker.images.dockerfiles.stages import BaseImage, argument_names, inputs_of, stage_names

STAGES = "FROM a AS one\nFROM b AS Two\nCOPY --from=one / /\nFROM c\n"


def inputs(dockerfile, target="", **args):
    return inputs_of(dockerfile, target=target, args=args, platform="linux/amd64")


@pytest.mark.parametrize(
    ("dockerfile", "options", "expected"),
    [
        ("from node:22 as web", {}, ["node:22"]),
        ("FROM node AS node\nFROM node", {}, ["node"]),
        ("FROM scratch\nCOPY --from=ghcr.io/me/uv:1 /uv /bin/", {}, ["ghcr.io/me/uv:1"]),
        ("FROM a\nRUN --mount=from=uv,source=/uv,target=/uv true", {}, ["a", "uv"]),
        ("FROM a\nFROM b\nCOPY --from=0 / /", {}, ["a", "b"]),
        (STAGES, {}, ["c"]),
        (STAGES, {"target": "two"}, ["a", "b"]),
        ('ARG V="3.13" N=python\nFROM $N:${V}-slim', {}, ["python:3.13-slim"]),
        ("ARG V=1\nARG I=a:$V\nFROM $I", {"V": "2"}, ["a:2"]),
        ("ARG V\nFROM a:${V:-1}\nARG V=2", {}, ["a:1"]),
        ("FROM a:${V:-1}", {"V": "2"}, ["a:1"]),
        ("FROM a AS on-amd64\nFROM b AS on-arm64\nFROM on-$TARGETARCH", {}, ["a"]),
        ("FROM --platform=$BUILDPLATFORM a", {}, ["a"]),
        ("FROM a\nRUN <<-'EOF' cat <<END\nfrom os import path\n\tEOF\nFROM b\nEND", {}, ["a"]),
        ("FROM a\r\nRUN echo $((1<<N))\r\nFROM b\r\n", {}, ["b"]),
        ("FROM a\nADD --checksum=sha256:0 https://example.com/a /", {}, ["a"]),
    ],
)
def test_only_the_images_of_needed_stages_count(dockerfile, options, expected):
    assert inputs(dockerfile, **options) == (tuple(map(BaseImage, expected)), True)


def test_an_image_of_another_platform_has_that_platform():
    assert inputs("FROM --platform=linux/arm64 a").images == (BaseImage("a", "linux/arm64"),)


@pytest.mark.parametrize(
    "dockerfile",
    [
        "",
        "ARG V=1.2\nFROM a:${V%.*}",
        "FROM a\nADD https://example.com/a /",
        "FROM a\nADD git@example.com:me/a.git /",
        "FROM a\nADD $URL /",
    ],
)
def test_downloads_and_unknown_names_make_the_inputs_incomplete(dockerfile):
    assert not inputs(dockerfile).is_complete


def test_the_names_of_stages_and_arguments():
    assert stage_names(STAGES) == ["one", "two"]
    assert argument_names('ARG A\nFROM a\nARG B="x y" C=1') == {"A", "B", "C"}
