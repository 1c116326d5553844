# The controller as a stack. `funker up` creates the image and the keys, and deploys this file. With
# Docker's own commands:
#
#     docker build -t funker .          # on every node, or push the image and set FUNKER_IMAGE
#     funker keys init                  # once for each swarm
#     docker stack deploy -c compose.yaml funker
#
# This file opens no ports. Add compose.publish.yaml to open a port of the router, and
# compose.http.yaml to open a port of the gateway.
#
# Each service is a process of the controller. `funker up --backend local` reads this file, too, and
# runs the same processes on one machine, except for services with `mode: global`.
#
# `funker deploy` and this stack create the same network, in any order. If the stack isn't called
# `funker`, the network must exist before: set FUNKER_NETWORK_EXISTS=true. `docker stack rm funker`
# removes the network unless functions still use it.

# Variables:
#
#     FUNKER_IMAGE             the image of the controller's services
#     FUNKER_PLACEMENT         a constraint on the nodes that these services run on
#     FUNKER_GATEWAYS          how many gateways and routers run, each on its own node
#     FUNKER_SUBNET            the addresses of the network `funker`
#     FUNKER_NETWORK_EXISTS    `true`: the network `funker` exists already
#     FUNKER_DOCKER_SOCKET     the engine's socket on a manager, for the reconciler
#     FUNKER_HTTP              the port of the gateway's node for the functions' URLs, with
#                              compose.http.yaml
#     FUNKER_PUBLISH           the port of the router's node for callers outside of the network, with
#                              compose.publish.yaml
#     FUNKER_JOBS_PLACEMENT    a constraint on the first node of the jobs' service, which then stays
#                              where its volume is
#     FUNKER_JOBS_REPLICAS     how many processes share the jobs, with compose.postgresql.yaml

x-service: &service
  image: ${FUNKER_IMAGE:-funker}
  # As process 1, Python would ignore an early SIGTERM, and leave zombies.
  init: true
  read_only: true
  cap_drop: [ALL]

x-log: &log
  # json: one JSON object per line.
  FUNKER_LOG: ${FUNKER_LOG:-}
  # debug: log each step of a call, and each start and end of a replica.
  FUNKER_LOG_LEVEL: ${FUNKER_LOG_LEVEL:-}

x-deploy: &deploy
  # Clients need the addresses of the containers. A virtual address would also need IPVS.
  endpoint_mode: dnsrr
  restart_policy:
    condition: any
    # After the default delay of 5 s, callers would wait for 5 s more.
    delay: 0s

# A router's notes for the next router: which replica got which call (docs/internals/protocol.md).
x-handouts: &handouts
  type: volume
  source: handouts
  target: /run/funker-handouts

services:
  # Queues calls and passes them on to replicas. Accepts connections from anyone with a key, and has
  # no access to Docker.
  router:
    <<: *service
    entrypoint: [python3, -m, funker.router]
    environment:
      <<: *log
      FUNKER_HANDOUTS: /run/funker-handouts
      # The anchors have the notes of routers on other nodes.
      FUNKER_ANCHORS: funker-anchor:5573
      # The number of routers. One serves, and the others are on standby.
      FUNKER_ROUTERS: ${FUNKER_GATEWAYS:-1}
      # How many calls may wait for a function, and how many bytes all waiting calls may have.
      FUNKER_QUEUE_LIMIT: ${FUNKER_QUEUE_LIMIT:-}
      FUNKER_QUEUE_BYTES: ${FUNKER_QUEUE_BYTES:-}
      FUNKER_MAX_BODY: ${FUNKER_MAX_BODY:-}
    user: "10001:10001"
    labels:
      funker.control: router
    networks:
      funker:
        # Callers and replicas look for this name, whatever the stack is called.
        aliases: [funker-router]
    secrets: [funker-router-key]
    volumes: [*handouts]
    stop_grace_period: 3s
    deploy:
      <<: *deploy
      replicas: ${FUNKER_GATEWAYS:-1}
      placement:
        constraints:
          - ${FUNKER_PLACEMENT:-node.platform.os==linux}
          # During an update, `funker up` gives all other nodes this label, so that the router keeps
          # its address.
          - node.labels.funker.avoid.router!=true
        max_replicas_per_node: 1
      update_config:
        # Two routers may serve at once, but each call would know only one of them.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          # Up to 256 MiB of bodies wait in the queues, and as much again is being sent.
          memory: 2G

  # Starts and stops replicas. Has access to Docker, and accepts no connections.
  reconciler:
    <<: *service
    entrypoint: [python3, -m, funker.reconciler]
    # Docker's socket belongs to root, and to a group with a different number on each node.
    user: "0:0"
    labels:
      funker.control: reconciler
    environment:
      <<: *log
      # 1: callers of `funker.fleet` may deploy and remove functions, and store secrets.
      FUNKER_REMOTE_DEPLOY: ${FUNKER_REMOTE_DEPLOY:-}
      # Previews of branches get host names below this one.
      FUNKER_PREVIEW_HOST: ${FUNKER_PREVIEW_HOST:-}
      # The base image of functions, and the registry that their images are pushed to.
      FUNKER_BASE: ${FUNKER_BASE:-}
      FUNKER_REGISTRY: ${FUNKER_REGISTRY:-}
      # How long nodes keep unused images of functions.
      FUNKER_IMAGES_KEEP: ${FUNKER_IMAGES_KEEP:-}
    networks: [funker]
    # The reconciler identifies itself with the router's own key.
    secrets: [funker-router-key]
    volumes:
      - type: bind
        source: ${FUNKER_DOCKER_SOCKET:-/var/run/docker.sock}
        target: /var/run/docker.sock
    stop_grace_period: 3s
    deploy:
      <<: *deploy
      replicas: 1
      placement:
        constraints:
          - node.role==manager
          - ${FUNKER_PLACEMENT:-node.platform.os==linux}
      update_config:
        order: stop-first
        failure_action: continue
      resources:
        limits:
          memory: 512M

  # Stores jobs, and makes their calls.
  jobs:
    <<: *service
    entrypoint: [python3, -m, funker.jobs]
    user: "10001:10001"
    environment:
      <<: *log
      # The hosts that callbacks of jobs may call (docs/guides/jobs.md).
      FUNKER_CALLBACK_HOSTS: ${FUNKER_CALLBACK_HOSTS:-}
      FUNKER_MAX_BODY: ${FUNKER_MAX_BODY:-}
      # How long ended jobs are kept, and how much disk space they may take.
      FUNKER_JOBS_KEEP: ${FUNKER_JOBS_KEEP:-}
      FUNKER_JOBS_KEEP_SIZE: ${FUNKER_JOBS_KEEP_SIZE:-}
      FUNKER_JOBS_KEEP_DEAD: ${FUNKER_JOBS_KEEP_DEAD:-}
    labels:
      funker.control: jobs
    networks: [funker]
    # The jobs' process identifies itself with the router's own key.
    secrets: [funker-router-key]
    volumes:
      - type: volume
        source: jobs
        target: /var/lib/funker
    stop_grace_period: 5s
    deploy:
      <<: *deploy
      replicas: 1
      placement:
        constraints:
          # The node with the volume `jobs` has this label, from `funker up` or the reconciler. With
          # PostgreSQL, all nodes that FUNKER_PLACEMENT allows have the label.
          - node.labels.funker.jobs==here
          - ${FUNKER_JOBS_PLACEMENT:-node.platform.os==linux}
      update_config:
        # Only one process may use the database in the volume.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          memory: 1G

  # Gives functions URLs. The gateway calls functions like any other caller, and has neither access to
  # Docker nor a disk. Containers on the network use http://funker-gateway:8080.
  gateway:
    <<: *service
    entrypoint: [python3, -m, funker.gateway]
    environment:
      <<: *log
      FUNKER_KEY_FILE: /run/secrets/funker-gateway-key
      FUNKER_GATEWAY_PROCESSES: ${FUNKER_GATEWAY_PROCESSES:-}
      FUNKER_MAX_BODY: ${FUNKER_MAX_BODY:-}
      FUNKER_HTTP_TIMEOUT: ${FUNKER_HTTP_TIMEOUT:-}
      FUNKER_HTTP_TRACEBACKS: ${FUNKER_HTTP_TRACEBACKS:-}
      FUNKER_OPENFAAS_PRIVATE: ${FUNKER_OPENFAAS_PRIVATE:-}
      FUNKER_OPENFAAS_METRICS: ${FUNKER_OPENFAAS_METRICS:-}
      FUNKER_GATEWAYS: ${FUNKER_GATEWAYS:-}
      # Your own proxies in front of the gateway, which say who their clients are.
      FUNKER_TRUSTED_PROXIES: ${FUNKER_TRUSTED_PROXIES:-}
      # The host name at which the page is, beside the names of the gateway's node.
      FUNKER_PAGE_HOST: ${FUNKER_PAGE_HOST:-}
      # The OpenTelemetry collector that gets a span for each request.
      OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
    user: "10001:10001"
    labels:
      funker.control: gateway
    networks:
      funker:
        # Functions made for OpenFaaS use the last two names.
        aliases: [funker-gateway, gateway.openfaas, gateway.openfaas.svc.cluster.local]
    secrets: [funker-gateway-key]
    # The gateway finishes its requests before it exits.
    stop_grace_period: 10s
    deploy:
      <<: *deploy
      # If the service has another number of replicas, an operator has scaled the gateway, and
      # `funker up` keeps that number.
      labels:
        funker.gateways: ${FUNKER_GATEWAYS:-1}
      replicas: ${FUNKER_GATEWAYS:-1}
      placement:
        constraints:
          - ${FUNKER_PLACEMENT:-node.platform.os==linux}
          # As for the router.
          - node.labels.funker.avoid.gateway!=true
      update_config:
        # Two gateways can't listen on the same port.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          # The gateway holds up to 256 MiB of bodies.
          memory: 1G

  # Keeps the network and the volume `handouts` on each node. Without a permanent container, a node
  # removes the network after each call and creates it again for the next, so that a fresh replica
  # takes 0.90 s instead of 0.58 s. The volume is in memory, and would be lost with its last
  # container. Anchors send the notes in the volume to routers on other nodes. The command line
  # connects to the router through an anchor.
  anchor:
    <<: *service
    entrypoint: [python3, -m, funker.router.anchor]
    environment:
      <<: *log
      FUNKER_HANDOUTS: /run/funker-handouts
      FUNKER_LISTEN: tcp://*:5573
    user: "10001:10001"
    labels:
      funker.control: anchor
    networks:
      funker:
        aliases: [funker-anchor]
    secrets: [funker-client-key]
    volumes: [*handouts]
    stop_grace_period: 1s
    deploy:
      <<: *deploy
      mode: global
      placement:
        constraints: ["${FUNKER_PLACEMENT:-node.platform.os==linux}"]
      update_config:
        order: start-first
        failure_action: continue
      resources:
        limits:
          memory: 512M

networks:
  funker:
    name: funker
    external: ${FUNKER_NETWORK_EXISTS:-false}
    driver: overlay
    attachable: true
    # A /16, because each new replica takes an address, and the swarm frees addresses with a delay.
    ipam:
      config:
        - subnet: ${FUNKER_SUBNET:-10.213.0.0/16}

volumes:
  jobs:
  handouts:
    driver_opts:
      type: tmpfs
      device: tmpfs
      o: size=64m,mode=0700,uid=10001,gid=10001

secrets:
  funker-router-key:
    external: true
  funker-client-key:
    external: true
  funker-gateway-key:
    external: true
