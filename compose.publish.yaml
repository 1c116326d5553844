# Publishes the router's port on its node, for callers outside the network:
#
#     FUNKER_PUBLISH=PORT docker stack deploy -c compose.yaml -c compose.publish.yaml funker
#
# `funker up --publish PORT` does the same. Callers need a key from `funker keys create`.

services:
  router:
    ports:
      - target: 5571
        published: ${FUNKER_PUBLISH:-5571}
        protocol: tcp
        # Swarm's routing mesh would require a virtual IP.
        mode: host
