# Stores jobs in PostgreSQL instead of a volume, so that the job service can run on any node and with
# several replicas. The secret funker-store holds the database URL:
#
#     printf %s postgresql://USER:PASSWORD@HOST/DATABASE | docker secret create funker-store -
#     export FUNKER_JOBS_NODES=node.platform.os==linux
#     docker stack deploy -c compose.yaml -c compose.postgresql.yaml funker
#
# `funker up` adds this file if the secret exists, and creates the secret from FUNKER_STORE.

services:
  jobs:
    environment:
      FUNKER_STORE_FILE: /run/secrets/funker-store
      # This file exists, so the service creates no tables in a database that was emptied. `funker up`
      # or the reconciler creates them, once for each URL.
      FUNKER_STORE_MARKER: /run/secrets/funker-store
    secrets: [funker-store]
    deploy:
      replicas: ${FUNKER_JOBS_REPLICAS:-1}

secrets:
  funker-store:
    external: true
