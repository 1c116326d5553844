"""The parts of a user's Dockerfile that the classic builder would ignore."""

import pytest

from funker.images.dockerfiles.buildkit_features import (
    empty_platform_arguments,
    unsupported_feature,
)


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("text", "line", "name"),
    [
        ("COPY --exclude=.env . /app", 2, "COPY --exclude"),
        ("add\t--chown=1 --exclude='a b' . /app", 2, "ADD --exclude"),
        ('COPY --chown="a b" --parents ["a/b", "/app"]', 2, "COPY --parents"),
        ("COPY --link \\\n  # why\n\n  --exclude=.env . /app", 2, "COPY --exclude"),
        ("COPY --exc\\\nlude=.env . /app \\", 2, "COPY --exclude"),
        ("RUN a \\\n b\nADD --checksum=sha256:00 https://a.test/b /b", 4, "ADD --checksum"),
        ("ADD --unpack https://a.test/b.tar /b", 2, "ADD --unpack"),
        ("ADD --unpack=false b.tar /b", 2, "ADD --unpack"),
        ("COPY --chmod=700 a /a", 2, "COPY --chmod"),
        ("COPY --from-the-future a /a", 2, "COPY --from-the-future"),
        ("RUN --network=none true", 2, "RUN --network"),
        ("RUN --mount=type=cache,target=/x true", 2, "RUN --mount"),
        ("ADD https://a.test/b.git#main /b", 2, "git repository"),
        ("ADD --keep-git-dir git@a.test:b/c /b", 2, "git repository"),
        ("ONBUILD COPY --exclude=.env . /app\nFROM first", 2, "COPY --exclude"),
        ("FROM --platform=$BUILDPLATFORM b", 2, "--platform=$BUILDPLATFORM"),
        ("RUN cat <<EOF > /x\nhello\nEOF\nRUN true", 2, "here-document"),
        ("RUN true\ncopy <<-'END' /x\n\thello\n\tEND\n", 3, "here-document"),
        ("RUN true && \\\n  cat <<EOF\nEOF", 2, "here-document"),
    ],
)
def test_a_feature_of_buildkit_is_found_with_its_line(text, line, name, line_end):
    feature = unsupported_feature(f"FROM a AS first\n{text}".replace("\n", line_end))
    assert feature.line == line
    assert name in feature.name


def test_the_escape_directive_changes_how_lines_continue():
    text = "# check=skip=all\n# escape=`\nFROM a\nRUN dir c:\\\nCOPY `\n --exclude=a . /b"
    assert unsupported_feature(text).line == 5


@pytest.mark.parametrize(
    "text",
    [
        "COPY --from=build --chown=1:1 --link /a /b",
        "ADD --link --chown=1 --keep-git-dir=false https://a.test/b.github.tar /b",
        "COPY --parents=false a/b /c",
        "ADD --unpack=true b.tar /b",
        "ADD --unpack=false https://a.test/b.tar /b",
        "RUN tar --exclude=.env -cf a.tar . && cp --parents a/b /c",
        "RUN echo \\\n  COPY --exclude=a b c",
        "# COPY --exclude=.env . .",
        'COPY ["--exclude", "/a"]',
        "COPY -- --exclude /a",
        "HEALTHCHECK --interval=5s CMD true",
        "ONBUILD COPY --exclude=.env . /app",
        "FROM --platform=linux/amd64 b",
        "FROM --platform=${BUILDPLATFORM:-linux/amd64} b",
        "ARG TARGETARCH\nRUN GOARCH=$TARGETARCH go build",
        "RUN echo $((1<<2))",
        "RUN cat <<<word\n# RUN <<EOF",
        "COPY\n\\\n",
    ],
)
def test_what_the_classic_builder_does_correctly_is_accepted(text):
    assert unsupported_feature(f"FROM a\n{text}") is None


def test_a_platform_argument_with_a_default_is_accepted():
    text = "ARG BUILDPLATFORM=linux/amd64\nFROM --platform=$BUILDPLATFORM a\nARG BUILDPLATFORM"
    assert unsupported_feature(text) is None
    assert empty_platform_arguments(text) == []


def test_each_platform_argument_without_a_default_is_reported_once():
    text = "FROM a\nARG TARGETOS TARGETARCH VERSION\nFROM b\nARG TARGETARCH"
    reported = [(feature.line, feature.name) for feature in empty_platform_arguments(text)]
    assert reported == [(2, "TARGETOS"), (2, "TARGETARCH")]
