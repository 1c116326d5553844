# Every setting of a project's funker.yaml. All are optional. docs/guides/projects.md explains the file.
# Most are named like the options of `funker deploy`. Those under `scale`, `calls` and `triggers` are grouped:
# `--min` is `scale.min`, `--retries` is `calls.retries`, and `--schedule` is `triggers.schedule`.

name: shop                        # tells the project's functions from others, for `deploy --prune`

defaults:                         # for every function; each may say otherwise
  registry: registry.example.com/shop   # push images there, so that every node can run them
  timeout: 30s                    # how long a call may run

functions:
  thumbnail:                      # its name
    # What it is made of: a source, or an image that exists.
    source: functions/thumbnail   # a directory, a file, or a git address like github.com/me/repo//dir@v1
    # image: ghcr.io/me/thumbnail:1.4
    handler: handler:handle       # what is called: MODULE:CALLABLE
    runtime: python               # or exec, node; by default its files tell
    # command: [./convert, --fast]      # run this program for each call
    base: python:3.12-slim        # the image to build on

    checks:                       # calls that a new version has to answer before others call it
      - size=200 => "200x150"     # arguments as `funker call` takes them, and the answer
      - size=10                   # any answer will do

    # How many replicas there are.
    scale:                        # as many as the load needs
      min: 1                      # 0: none, when nobody calls
      max: 20
      idle: 5m                    # with min 0: how long after a call the last one stops
      headroom: 1                 # spare ones for bursts; 0: calls often wait, 2: hardly ever
    # replicas: 3                 # or a fixed number

    # port: 3000                  # a web server's: its calls are requests, and isolation is none

    # What is fresh for each call.
    isolation: process            # container, process or none
    slots: 4                      # calls that a replica runs at once; not with container
    # max_calls: 10000            # with none: renew the function's process after so many calls
    # max_memory: 1g              # or when it has grown to this
    writable: [/var/cache/thumbs] # with process: paths that calls may write to
    ulimits: {nofile: 1024}       # of each call's process: as, cpu, fsize, nofile, nproc
    # internet: false             # no sockets, and no calls of other functions

    # For language models.
    tool: reads                   # on, off, or reads: calls change nothing
    description: Makes a thumbnail.   # default: the handler's docstring
    parameters: ["url: str", "width: int = 200"]   # default: those of a Python handler

    watch: 5m                     # roll back a version that crash-loops this soon, or off

    # What may be done with its calls.
    calls:
      idempotent: false           # true: a call may run twice without harm
      retries: 2                  # of a call that didn't run, or with idempotent of any
      backoff: 200ms              # before the first retry, then twice as long each time
      max_inflight: 100           # run at most so many at once
      record: true                # keep the beginnings of input and answer; they may be secret
    max_body: 16m                 # the largest body of a call or an answer
    max_stream: 15m               # how long a web server may pause its answer

    # What calls it by itself.
    triggers:
      schedule: "*/5 * * * *"     # also @daily, @every 30s
      overlap: false              # start a run though the last one is still going
      missed: one                 # make up for missed runs: one for all, all, or none
      subscribe: [images.uploaded]

    # Who may call it, and whom it may call.
    public: true                  # over HTTP, without a token
    http_host: thumbs.example.com
    http_path: /v1
    allow_origins: [https://example.com]  # pages of these sites may call it
    may_call: [resize, shop_*]

    # What it is given.
    env:
      SIZE: "200"
      REGION: ${REGION:-eu}       # from your environment, or a file .env beside this one
      HOME:                       # without a value: your own
    env_file: [thumbnail.env]
    secrets:
      - token                     # becomes /run/secrets/token
      - {source: tls, target: tls.key, mode: 0400}
    configs:
      - {source: sizes, target: /etc/sizes.toml}
    mounts:
      - {type: volume, source: thumbs, target: /var/cache/thumbs}
    networks:
      - {name: backend, aliases: [thumbs]}

    # Where it runs, and with what.
    constraints: [node.labels.disk==ssd]
    limit_cpu: 0.5
    limit_memory: 256m
    reserve_cpu: 0.1
    reserve_memory: 64m
    limit_pids: 4096              # processes and threads; 0: any number
    generic_resources: {gpu: 1}

    # What it may do in its container.
    read_only: true               # all files but /tmp
    user: app                     # NAME or UID, and :GROUP
    cap_add: [NET_RAW]

    labels: {team: images}        # of its service

secrets:                          # whose content is yours; others have to exist
  token: {file: ./token}          # a changed file is another secret at the next deploy
  tls: {environment: TLS_KEY}
configs:
  sizes: {file: ./sizes.toml}

environments:                     # `funker deploy --environment staging`
  production:
    context: production           # a docker context: another swarm
    defaults:
      scale: {min: 2}
  staging:
    suffix: -staging              # the same swarm, under other names
    # shared: [resize]            # functions that it has from production
    functions:
      thumbnail: {replicas: 1}
  preview:                        # `funker deploy --environment preview/42`
    expires: 14d                  # after the last deploy, or `never`
    # cleanup: drop-schema        # a function to call before the removal

x-anything: keys that begin with x- are yours, for YAML's anchors
