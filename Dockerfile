# The controller's image, for the services in compose.yaml and the `funker` command. `funker up`
# builds it in a clone, and pulls it for a released version. To build it manually:
#
#     docker build -t funker .
#
# --build-arg BASE=IMAGE selects another base image, which needs pip and Python 3.15 or later.
# --build-arg COMMIT=$(git rev-parse HEAD) sets the commit that `funker --version` shows.
ARG BASE=python:3.15-slim
FROM ${BASE}
USER root
RUN python3 -c 'import sys; sys.exit(sys.version_info < (3, 15) and \
    "the controller needs Python 3.15: run funker up with --base python:3.15-slim")'
# Debian's Python installs packages only with PIP_BREAK_SYSTEM_PACKAGES.
ENV PYTHONUNBUFFERED=1 PIP_BREAK_SYSTEM_PACKAGES=1 PIP_ROOT_USER_ACTION=ignore \
    PYTHONPATH=/opt/funker:/opt/funker/runtime/python
# Official Python images have no .pyc files, and startup takes three times as long without them.
# `unchecked-hash` skips the freshness check, which is safe because the image is read-only.
COPY constraints.txt /tmp/
RUN python3 -m pip install --no-cache-dir --no-compile --disable-pip-version-check \
        --constraint /tmp/constraints.txt \
        apprise cronsim cryptography docker h11 httptools jsonschema-rs obstore \
        opentelemetry-exporter-otlp-proto-http opentelemetry-sdk pathspec prometheus-client \
        'psycopg[binary]' pydantic pyrage pyzmq rich ruamel.yaml sqlalchemy starlette typer urllib3 \
        uvloop watchfiles webencodings \
    && python3 -m compileall -q --invalidation-mode unchecked-hash \
        -x '/(ensurepip|idlelib|lib2to3|test|tests|tkinter|turtledemo)/' \
        "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" \
        "$(python3 -c 'import sysconfig; print(sysconfig.get_path("platlib"))')" \
    && rm /tmp/constraints.txt \
    && echo 'funker:x:10001:' >> /etc/group \
    && echo 'funker:x:10001:10001:funker:/tmp:/usr/sbin/nologin' >> /etc/passwd \
    && install -d -o 10001 -g 10001 /var/lib/funker \
    && printf '#!/bin/sh\nexec python3 -m funker.cli.main "$@"\n' > /usr/local/bin/funker \
    && chmod 755 /usr/local/bin/funker
# Use the same layout as a clone, so that `funker.packaged` finds the files at the root.
COPY compose.yaml compose.publish.yaml compose.http.yaml compose.https.yaml \
     compose.https-nodes.yaml compose.postgresql.yaml compose.registry.yaml /opt/funker/
COPY runtime/ /opt/funker/runtime/
COPY funker/ /opt/funker/funker/
ARG COMMIT
RUN python3 -m compileall -q --invalidation-mode unchecked-hash /opt/funker \
    && if [ -n "$COMMIT" ]; then echo "$COMMIT" > /opt/funker/funker/packaged/commit.txt; fi
WORKDIR /tmp
USER 10001:10001
ENTRYPOINT ["funker"]
