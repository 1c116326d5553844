# The controller as a Docker stack. `funker up` creates the image and the keys, and deploys this file.
# To do the same with Docker commands:
#
#     docker build -t funker .          # on every node, or push the image and set FUNKER_IMAGE
#     funker keys init                  # once for each swarm
#     docker stack deploy -c compose.yaml funker
#
# This file publishes no ports. Add compose.publish.yaml to publish the router's port, and
# compose.http.yaml to publish the gateway's.
#
# Each service is a component of the controller. `funker up --backend local` also reads this file, and
# runs the same processes on one machine, except for services with `mode: global`.
#
# Both `funker deploy` and this stack create the network `funker`, in either order. If the stack isn't
# called `funker`, that network must already exist: set FUNKER_NETWORK_EXISTS=true.
# `docker stack rm funker` removes each network unless functions still use it.

# Variables:
#
#     FUNKER_IMAGE             the image of the controller's services
#     FUNKER_PLACEMENT         a placement constraint for the controller's services
#     FUNKER_GATEWAYS          the number of gateways and routers, each on a different node
#     FUNKER_SUBNET            the subnet of the network `funker`
#     FUNKER_NETWORK_EXISTS    `true` if the network `funker` already exists
#     FUNKER_DOCKER_SOCKET     the path of the Docker socket on a manager, for the reconciler
#     FUNKER_HTTP              the gateway's published HTTP port, with compose.http.yaml
#     FUNKER_PUBLISH           the router's published port for callers outside the network, with
#                              compose.publish.yaml
#     FUNKER_JOBS_PLACEMENT    a placement constraint for the job service, which chooses its first home
#     FUNKER_JOBS_NODES        with compose.postgresql.yaml, a constraint that replaces the one for the
#                              job store's home. `funker up` sets it itself
#     FUNKER_JOBS_REPLICAS     the number of job service replicas, with compose.postgresql.yaml

x-service: &service
  image: ${FUNKER_IMAGE:-funker}
  # As PID 1, Python would ignore an early SIGTERM, and wouldn't reap zombie processes.
  init: true
  read_only: true
  cap_drop: [ALL]
  # Docker's default keeps logs without a limit. `funker up` omits this if the engine's logging is
  # configured. With `docker stack deploy`, remove it to use the engine's settings.
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-log: &log
  # json: one JSON object per line.
  FUNKER_LOG: ${FUNKER_LOG:-}
  # debug: log each state change of a call, and each replica start and stop.
  FUNKER_LOG_LEVEL: ${FUNKER_LOG_LEVEL:-}

x-deploy: &deploy
  # DNS round robin, because clients need the containers' addresses. A virtual IP also requires IPVS.
  endpoint_mode: dnsrr
  restart_policy:
    condition: any
    # The default delay would add 5 s to every outage.
    delay: 0s

# The dispatch log: records which replica got which call, for router failover
# (internals/protocol.md).
x-handouts: &handouts
  type: volume
  source: handouts
  target: /run/funker-handouts

services:
  # Queues calls and dispatches them to replicas. Accepts connections from any client with a key, and
  # has no access to Docker.
  router:
    <<: *service
    entrypoint: [python3, -m, funker.router]
    environment:
      <<: *log
      FUNKER_HANDOUTS: /run/funker-handouts
      # Anchors serve the dispatch logs of routers on other nodes.
      FUNKER_ANCHORS: funker-anchor:5573
      FUNKER_ANCHOR_KEY_FILE: /run/secrets/funker-anchor-key
      # The number of routers. One is active, and the others are on standby.
      FUNKER_ROUTERS: ${FUNKER_GATEWAYS:-1}
      # Queue limits: the number of queued calls per function, and the total size of all queued calls.
      FUNKER_QUEUE_LIMIT: ${FUNKER_QUEUE_LIMIT:-}
      FUNKER_QUEUE_BYTES: ${FUNKER_QUEUE_BYTES:-}
      FUNKER_MAX_BODY: ${FUNKER_MAX_BODY:-}
    user: "10001:10001"
    labels:
      funker.control: router
    networks:
      funker:
        # Callers and replicas resolve this name, regardless of the stack's name.
        aliases: &router-names [funker-router]
      funker-private: {aliases: *router-names}
      funker-previews: {aliases: *router-names}
      funker-staging: {aliases: *router-names}
    secrets: [funker-router-key, funker-anchor-key]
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
        # Two routers could overlap, but each call would be tracked by only one of them.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          # Queues hold up to 256 MiB of bodies, and as much again can be in send buffers.
          memory: 2G

  # Starts and stops replicas. Has access to Docker, and accepts no connections.
  reconciler:
    <<: *service
    entrypoint: [python3, -m, funker.reconciler]
    # The Docker socket belongs to root, and to a group whose ID differs between nodes.
    user: "0:0"
    labels:
      funker.control: reconciler
    environment:
      <<: *log
      # 1: callers of `funker.fleet` may deploy and remove functions, and store secrets.
      FUNKER_REMOTE_DEPLOY: ${FUNKER_REMOTE_DEPLOY:-}
      # The domain under which previews get their host names.
      FUNKER_PREVIEW_HOST: ${FUNKER_PREVIEW_HOST:-}
      # The base image of functions, and the registry that their images are pushed to.
      FUNKER_BASE: ${FUNKER_BASE:-}
      FUNKER_REGISTRY: ${FUNKER_REGISTRY:-}
      # 1: a failed push fails the deploy, instead of keeping the function on one node.
      FUNKER_REQUIRE_PUSH: ${FUNKER_REQUIRE_PUSH:-}
      # How long nodes keep unused function images.
      FUNKER_IMAGES_KEEP: ${FUNKER_IMAGES_KEEP:-}
      # 0: functions get the engine's log settings, even if these have no size limit.
      FUNKER_LOG_ROTATION: ${FUNKER_LOG_ROTATION:-}
      # Scheduled backups: the bucket's URL or the directory, the cron schedule, the number of
      # archives to keep, 0 to leave out images, and a constraint for the node that makes them.
      FUNKER_BACKUP: ${FUNKER_BACKUP:-}
      FUNKER_BACKUP_SCHEDULE: ${FUNKER_BACKUP_SCHEDULE:-}
      FUNKER_BACKUP_KEEP: ${FUNKER_BACKUP_KEEP:-}
      FUNKER_BACKUP_IMAGES: ${FUNKER_BACKUP_IMAGES:-}
      FUNKER_BACKUP_PLACEMENT: ${FUNKER_BACKUP_PLACEMENT:-}
      # The name of this swarm in notifications. Without one, they name the reconciler's node.
      FUNKER_NOTIFY_NAME: ${FUNKER_NOTIFY_NAME:-}
      FUNKER_NODE: "{{.Node.Hostname}}"
      # 1: make no backups, and send no notifications and no heartbeats.
      FUNKER_PAUSED: ${FUNKER_PAUSED:-}
      # The Prometheus server that evaluates the scaling queries of adopted services.
      FUNKER_PROMETHEUS: ${FUNKER_PROMETHEUS:-}
      # The Traefik services that get the routes of adopted services without a token: their full
      # names, separated by commas.
      FUNKER_TRAEFIK: ${FUNKER_TRAEFIK:-}
    networks: [funker]
    # The reconciler authenticates with the router's key.
    secrets: [funker-router-key]
    volumes:
      - type: bind
        source: ${FUNKER_DOCKER_SOCKET:-/var/run/docker.sock}
        target: /var/run/docker.sock
    stop_grace_period: 3s
    deploy:
      <<: *deploy
      labels:
        # A command that changes something needs its own release here.
        funker.release: "0.5.0"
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

  # The job service: stores jobs and runs them as calls.
  jobs:
    <<: *service
    entrypoint: [python3, -m, funker.jobs]
    user: "10001:10001"
    environment:
      <<: *log
      # The allowlist of hosts for job callbacks, or webhooks (docs/guides/jobs.md).
      FUNKER_CALLBACK_HOSTS: ${FUNKER_CALLBACK_HOSTS:-}
      FUNKER_MAX_BODY: ${FUNKER_MAX_BODY:-}
      # Retention of finished jobs: how long they are kept, and how much disk space they may use.
      FUNKER_JOBS_KEEP: ${FUNKER_JOBS_KEEP:-}
      FUNKER_JOBS_KEEP_SIZE: ${FUNKER_JOBS_KEEP_SIZE:-}
      FUNKER_JOBS_KEEP_DEAD: ${FUNKER_JOBS_KEEP_DEAD:-}
      # The maximum size of a file, and of all files together (docs/guides/files.md).
      FUNKER_MAX_FILE: ${FUNKER_MAX_FILE:-}
      FUNKER_FILES_QUOTA: ${FUNKER_FILES_QUOTA:-}
      # 1: accept jobs, but run no jobs and no schedules.
      FUNKER_PAUSED: ${FUNKER_PAUSED:-}
    labels:
      funker.control: jobs
    networks: [funker]
    # The job service authenticates with the router's key.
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
          - ${FUNKER_JOBS_PLACEMENT:-node.platform.os==linux}
          # `funker up` or the reconciler sets this label on the home of the volume `jobs`.
          - ${FUNKER_JOBS_NODES:-node.labels.funker.jobs==here}
      update_config:
        # Only one process may use the database in the volume.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          memory: 1G

  # Serves functions over HTTP. The gateway is an ordinary caller, without access to Docker or a
  # disk. Containers on the network reach it at http://funker-gateway:8080.
  gateway:
    <<: *service
    entrypoint: [python3, -m, funker.gateway]
    environment:
      <<: *log
      FUNKER_KEY_FILE: /run/secrets/funker-gateway-key
      # The port on which reverse proxies reach adopted services. Never publish it: it needs no
      # token, and would bypass the proxy's authentication.
      FUNKER_PROXY_HTTP: "8082"
      FUNKER_GATEWAY_PROCESSES: ${FUNKER_GATEWAY_PROCESSES:-}
      FUNKER_MAX_BODY: ${FUNKER_MAX_BODY:-}
      FUNKER_ACCESS_LOG: ${FUNKER_ACCESS_LOG:-}
      FUNKER_HTTP_TRACEBACKS: ${FUNKER_HTTP_TRACEBACKS:-}
      FUNKER_OPENFAAS_PRIVATE: ${FUNKER_OPENFAAS_PRIVATE:-}
      FUNKER_OPENFAAS_METRICS: ${FUNKER_OPENFAAS_METRICS:-}
      FUNKER_GATEWAYS: ${FUNKER_GATEWAYS:-}
      FUNKER_GATEWAYS_HOST: funker-gateway
      # Reverse proxies in front of the gateway whose X-Forwarded-* headers are trusted.
      FUNKER_TRUSTED_PROXIES: ${FUNKER_TRUSTED_PROXIES:-}
      # The dashboard's host name, in addition to the names of the gateway's node.
      FUNKER_PAGE_HOST: ${FUNKER_PAGE_HOST:-}
      # The OpenTelemetry collector that gets a span for each request.
      OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
    user: "10001:10001"
    labels:
      funker.control: gateway
    networks:
      funker:
        # The last two aliases are for functions written for OpenFaaS.
        aliases: &gateway-names
          [funker-gateway, gateway.openfaas, gateway.openfaas.svc.cluster.local]
      funker-private: {aliases: *gateway-names}
      funker-previews: {aliases: *gateway-names}
      funker-staging: {aliases: *gateway-names}
    secrets: [funker-gateway-key]
    # Before it exits, the gateway lets its requests finish: for 8 s, or for 30 s if it finds a
    # ready gateway under FUNKER_GATEWAYS_HOST.
    stop_grace_period: 35s
    deploy:
      <<: *deploy
      # If the number of replicas differs from this label, an operator has scaled the gateway, and
      # `funker up` keeps that number.
      labels:
        funker.gateways: ${FUNKER_GATEWAYS:-1}
      replicas: ${FUNKER_GATEWAYS:-1}
      placement:
        constraints:
          - ${FUNKER_PLACEMENT:-node.platform.os==linux}
          # Keeps the gateway on its node during an update, like the router.
          - node.labels.funker.avoid.gateway!=true
      update_config:
        # Two gateways can't listen on the same port.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          # The gateway holds up to 256 MiB of bodies.
          memory: 1G

  # A process that keeps the networks and the volume `handouts` alive on each node. Without a
  # permanent container, a node tears down the network after each call and recreates it for the next,
  # so a fresh replica starts in 0.90 s instead of 0.58 s. The volume is a tmpfs, and would be lost
  # with its last container. Anchors also serve the dispatch logs in the volume to routers on other
  # nodes, and the CLI connects to the router through an anchor. They measure the CPU time and the
  # memory of the node's containers for the reconciler.
  anchor:
    <<: *service
    entrypoint: [python3, -m, funker.anchor]
    environment:
      <<: *log
      FUNKER_HANDOUTS: /run/funker-handouts
      FUNKER_LISTEN: tcp://*:5573
      FUNKER_ANCHOR_KEY_FILE: /run/secrets/funker-anchor-key
      # `funker up` places the anchors by this constraint, instead of the one below.
      FUNKER_ANCHOR_PLACEMENT: ${FUNKER_ANCHOR_PLACEMENT:-}
    user: "10001:10001"
    labels:
      funker.control: anchor
    networks:
      funker:
        aliases: [funker-anchor]
      funker-private: {}
      funker-previews: {}
      funker-staging: {}
    secrets: [funker-client-key, funker-anchor-key]
    volumes:
      - *handouts
      # Before Linux 5.12, the mounts below it stay writable, so the anchor must not be root.
      - type: bind
        source: /sys/fs/cgroup
        target: /host/cgroup
        read_only: true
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
  # Web apps that only the gateway may reach are on these networks instead: those of production, of
  # previews, and of other environments. Docker resolves a name on the network whose name sorts first,
  # so the controller's services reach each other on `funker`.
  funker-private:
    name: funker-private
    driver: overlay
    attachable: true
    ipam:
      config:
        - subnet: 10.212.16.0/20
  funker-previews:
    name: funker-previews
    driver: overlay
    attachable: true
    ipam:
      config:
        - subnet: 10.212.32.0/20
  funker-staging:
    name: funker-staging
    driver: overlay
    attachable: true
    ipam:
      config:
        - subnet: 10.212.48.0/20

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
  funker-anchor-key:
    external: true
