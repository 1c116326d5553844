ARG FUNKER_BASE
FROM ${FUNKER_BASE}
# pg_dump refuses a server whose major version is newer than its own.
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates postgresql-client restic \
 && rm -rf /var/lib/apt/lists/*
COPY handler.py /app/
