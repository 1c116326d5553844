# Every setting of a project's funker.yaml. All are optional. docs/guides/projects.md explains the file.
# Most are named like the options of `funker deploy`. Those under `scale`, `calls` and `triggers` are grouped:
# `--min` is `scale.min`, `--retries` is `calls.retries`, and `--schedule` is `triggers.schedule`.

name: shop                        # identifies the project's functions, for `deploy --prune`

defaults:                         # for all functions; each can override them
  registry: registry.example.com/shop   # push images there, so that every node can run them
  timeout: 30s                    # execution timeout of a call

functions:
  thumbnail:                      # the function's name
    # The code: a source, or an existing image.
    source: functions/thumbnail   # a directory, a file, or a Git URL like github.com/me/repo//dir@v1
    # image: ghcr.io/me/thumbnail:1.4
    handler: handler:handle       # the entry point: MODULE:CALLABLE
    runtime: python               # or exec, node; default: detected from the files
    # command: [./convert, --fast]      # run this program for each call
    # build_command: npm run build      # a shell line; runs after the dependencies are installed
    # static: dist                # serve this directory of the source, instead of running code
    # static_fallback: index.html # for a single-page app: the file for unknown pages
    base: python:3.15-slim        # the base image
    pull: false                   # true: each deploy pulls the base images, and builds on newer ones

    # For a source with a Dockerfile: docs/guides/builds.md.
    # dockerfile: docker/Dockerfile     # relative to the source, as in Compose
    # target: production          # the stage to build; default: the last one
    # build_args:                 # values for its ARG lines
    #   NODE_ENV: production
    #   GIT_SHA:                  # without a value: taken from your environment
    # build_secrets:              # for RUN --mount=type=secret,id=NAME; or a list of names from `secrets` below
    #   npmrc: {file: ./npmrc}    # relative to this file
    #   token: {environment: NPM_TOKEN}

    checks:                       # smoke tests that a new version must pass before it gets traffic
      - size=200 => "200x150"     # arguments as `funker call` takes them, and the expected result
      - size=10                   # any result with a status below 400 passes

    # Scaling.
    scale:                        # autoscaling
      min: 1                      # 0: scale to zero when idle
      max: 20
      idle: 5m                    # with min 0: idle time before scaling to zero
      headroom: 1                 # spare capacity for bursts; with 0, calls often queue; with 2, rarely
      # cpu: 70%                  # for a web app or a worker on a swarm: the CPU use per replica
    # replicas: 3                 # or a fixed number
    # awake_hours: TZ=Europe/Berlin Mon-Fri 08:00-18:00   # with min 0: when it stays awake

    # port: 3000                  # for a web server: calls are HTTP requests, and isolation is none
    # worker: true                # instead of a port: the command keeps running, and gets no calls
    # health_path: /healthz       # the server is ready once this path returns a status below 400
    # health_interval: 30s        # keep checking that path, and replace replicas that fail
    # stop_timeout: 10s           # time from the server's SIGTERM to its kill
    # no_wake_paths: [/robots.txt]  # with `min: 0`: requests that neither wake the app nor keep it awake
    # no_wake_agents: [Googlebot] # likewise, by a part of their User-Agent
    # sticky: true                # a cookie sends each client back to its replica
    # login_proxy: sso            # pass on X-Forwarded-User and similar headers with this key's token

    # Isolation and concurrency.
    isolation: process            # container, process or none
    preload: true                 # with process: import the handler once, not for each call
    slots: 4                      # concurrent calls per replica; with preload or none
    # max_calls: 10000            # with none: restart the worker process after this many calls
    # max_memory: 1g              # or when it uses this much memory
    writable: [/var/cache/thumbs] # with process: paths that calls may write to
    ulimits: {nofile: 1024}       # for each call's process: as, cpu, fsize, nofile, nproc
    # internet: false             # block all network access, including calls to other functions

    # MCP tools.
    tool: reads                   # on, off, or reads (a read-only tool)
    description: Makes a thumbnail.   # default: the handler's docstring
    parameters: ["url: str", "width: int = 200"]   # default: those of a Python handler

    watch: 5m                     # roll back a version that crash-loops within this time after its deploy, or off
    replay_check: true            # refuse a new version that breaks waiting workflows
    url_check: true               # request a web app's URL from each new version
    update_order: start-first     # stop-first for apps that lock their data
    release_command: python3 migrate.py   # runs once in a new image, before it gets traffic

    # Retries and call limits.
    calls:
      idempotent: false           # true: a call can safely run twice
      retries: 2                  # for calls that didn't run; with idempotent, after any failure
      workflow: false             # true: resume a job that crashes before its first step
      backoff: 200ms              # delay before the first retry; doubles each time
      job_rate: 10/m              # maximum number of jobs that start in a period
      max_inflight: 100           # maximum number of concurrent calls
      record: true                # store the start of each request and result; they may contain secrets
    max_body: 16m                 # maximum size of a request or response body
    drain_timeout: 2m             # how long a replica that has to stop waits for its running calls
    max_stream: 15m               # idle timeout for a web server's streaming response

    # Schedules and events.
    triggers:
      schedule: "*/5 * * * *"     # also @daily, @every 30s
      overlap: false              # true: start a run even if the previous one is still running
      missed: one                 # how many missed runs to catch up on: one, all or none
      subscribe: [images.uploaded]

    # HTTP routes and access control.
    public: true                  # callable over HTTP without a token
    public_paths: [/webhooks]     # without `public`: the paths that need no token
    allow_ips: [192.0.2.0/24]     # other HTTP clients get 403, even with a token
    rate_limit: 100/m             # HTTP requests of each key, or of each address without one
    http_host: [thumbs.example.com, www.thumbs.example.com]
    http_redirect: true           # redirect the other hosts to the first
    http_path: /v1
    keep_prefix: false            # true: the function sees the whole path, including /v1
    allow_origins: [https://example.com]  # CORS: origins that may call the function
    may_call: [resize, shop_*]

    # Environment variables, secrets, mounts and networks.
    env:
      SIZE: "200"
      REGION: ${REGION:-eu}       # from your environment, or a .env file beside this file
      HOME:                       # without a value: taken from your environment
    env_file: [thumbnail.env]
    dev:                          # any settings, only for `funker dev` and `funker run`
      env: {SIZE: "50"}
      inherit: [REGION]           # shared with production
      drop: [token, tls]          # left out. Each of production's needs a value, `inherit` or `drop`
    secrets:
      - token                     # mounted at /run/secrets/token
      - {source: db-url, type: env, target: DATABASE_URL}   # as a variable
      - {source: tls, target: tls.key, mode: 0400}
    configs:
      - {source: sizes, target: /etc/sizes.toml}
    mounts:
      - {type: volume, source: thumbs, target: /var/cache/thumbs}
    networks:
      - {name: backend, aliases: [thumbs]}

    # Placement and resources.
    constraints: [node.labels.disk==ssd]
    limit_cpu: 0.5
    limit_memory: 256m
    reserve_cpu: 0.1
    reserve_memory: 64m
    limit_pids: 4096              # processes and threads; 0: unlimited
    generic_resources: {gpu: 1}

    # Container security.
    read_only: true               # read-only file system, except /tmp
    user: app                     # NAME or UID, optionally with :GROUP
    cap_add: [NET_RAW]

    labels: {team: images}        # service labels

secrets:                          # secrets that the project creates; others must already exist
  token: {file: ./token}          # a changed file becomes a new secret at the next deploy
  tls: {environment: TLS_KEY}
configs:
  sizes: {file: ./sizes.toml}
volumes:
  thumbs: {external: true}        # may belong to another project

environments:                     # `funker deploy --environment staging`
  production:
    context: production           # a Docker context, to deploy to another swarm
    defaults:
      scale: {min: 2}
  staging:
    suffix: -staging              # the same swarm, with this suffix on function names
    inherit: [SIZE, REGION]       # as under `dev`, for all functions
    drop: [token, tls]
    # shared: [resize]            # use production's functions instead of deploying these
    functions:
      thumbnail: {replicas: 1}
  preview:                        # `funker deploy --environment preview/42`
    expires: 14d                  # time after the last deploy, or `never`
    # cleanup: drop-schema        # a function to call before the preview is removed

x-anything: keys that begin with x- are ignored, so they can hold YAML anchors
