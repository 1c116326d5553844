# Publishes the gateway's HTTP port on its node:
#
#     FUNKER_HTTP=PORT docker stack deploy -c compose.yaml -c compose.http.yaml funker
#
# `funker up --http PORT` does the same.

services:
  gateway:
    ports:
      - target: 8080
        published: ${FUNKER_HTTP:-8080}
        protocol: tcp
        # Swarm's routing mesh would require a virtual IP.
        mode: host
