# The controller's image with router and gateway compiled, for `scripts/release`. Compiling takes
# minutes, so `funker up` in a clone doesn't.
ARG SOURCE
FROM ${SOURCE} AS compiler
USER root
COPY constraints.txt scripts/compile /tmp/
# Official images of Python have the headers. Debian has them in a package.
RUN apt-get update \
    && apt-get install -y --no-install-recommends gcc libc6-dev \
        $(command -v python3-config > /dev/null || echo python3-dev) \
    && python3 -m pip install --constraint /tmp/constraints.txt --target /tmp/tools mypy setuptools \
    && PYTHONPATH=/tmp/tools python3 /tmp/compile /opt/funker

FROM ${SOURCE}
COPY --from=compiler /opt/funker/funker/ /opt/funker/funker/
