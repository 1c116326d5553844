# Serves functions over HTTPS, with Caddy (https://caddyserver.com) as a TLS-terminating reverse proxy.
#
#     FUNKER_EMAIL=me@example.com docker stack deploy -c compose.yaml -c compose.https.yaml funker
#
# `funker up --https --email me@example.com` does the same. Caddy obtains a certificate on the first
# request for a function's host name (on-demand TLS), and renews it automatically.

# Variables:
#
#     FUNKER_EMAIL             the email address for the ACME account
#     FUNKER_ACME              the ACME directory URL of a CA to use instead of Let's Encrypt
#     FUNKER_COMPRESSION       `0` turns off the compression of responses
#     FUNKER_HTTPS_PORT        the HTTPS port on Caddy's node
#     FUNKER_REDIRECT_PORT     the HTTP port on Caddy's node, which redirects to HTTPS
#     FUNKER_CADDY_IMAGE       the image of Caddy 2
#     FUNKER_CADDY_PLACEMENT   a placement constraint for Caddy, which chooses its first home

services:
  caddy:
    image: ${FUNKER_CADDY_IMAGE:-caddy:2.11}
    init: true
    read_only: true
    cap_drop: [ALL]
    logging:
      driver: json-file
      options: {max-size: 10m, max-file: "3"}
    # The binary in Caddy's image doesn't start without this capability.
    cap_add: [CAP_NET_BIND_SERVICE]
    user: "0:0"
    labels:
      funker.control: caddy
    environment:
      FUNKER_EMAIL: ${FUNKER_EMAIL:-}
      FUNKER_ACME: ${FUNKER_ACME:-}
      FUNKER_COMPRESSION: ${FUNKER_COMPRESSION:-}
      FUNKER_HTTPS_PORT: ${FUNKER_HTTPS_PORT:-443}
      FUNKER_REDIRECT_PORT: ${FUNKER_REDIRECT_PORT:-80}
      FUNKER_GATEWAY: funker-gateway:8080
      FUNKER_CADDY_QUESTIONS: funker-gateway:8081
      FUNKER_CADDY_KEY_FILE: /run/secrets/funker-caddy-key
      XDG_CONFIG_HOME: /data
      XDG_DATA_HOME: /data
    # Names under .localhost get certificates from Caddy's internal CA, and all others through ACME.
    # `trusted_proxies`: Caddy forwards all X-Forwarded-* headers, and the gateway decides which to
    # trust. `lb_retry_match`: Caddy waits for a restarting gateway, but never resends a request.
    # `encode` skips event streams and partial content, which Caddy's default list would include.
    # It appends the encoding to a strong ETag, and removes that again only from If-None-Match.
    # `max_header_size` exceeds the gateway's limits, so that those apply with any version of Caddy.
    # FUNKER_CERTIFICATES is a directory of PEM files, each with a certificate and its key. These
    # take precedence for the names that they cover. `funker up --tls-cert` mounts one.
    # SEVERAL_NODES_CADDYFILE has the snippets of compose.https-nodes.yaml. `exclude`: their health
    # check fails all the time on a node without a gateway.
    entrypoint:
      - sh
      - -c
      - |
        [ "$$FUNKER_HTTPS_PORT" = 443 ] || port=":$$FUNKER_HTTPS_PORT"
        [ "$$FUNKER_COMPRESSION" = 0 ] || compression="import compression"
        certificates=on_demand challenges= failover=
        if [ -n "$$SEVERAL_NODES_CADDYFILE" ]; then
          certificates="import stored_certificates"
          challenges="import challenges"
          failover="import gateway_failover"
        fi
        exec caddy run --adapter caddyfile --config - <<END
        {
          admin off
          skip_install_trust
          auto_https disable_redirects
          http_port $$FUNKER_REDIRECT_PORT
          https_port $$FUNKER_HTTPS_PORT
          grace_period 8s
          log {
            exclude http.handlers.reverse_proxy.health_checker.active
          }
          $${FUNKER_EMAIL:+email $$FUNKER_EMAIL}
          $${FUNKER_ACME:+acme_ca $$FUNKER_ACME}
          on_demand_tls {
            ask http://$$FUNKER_CADDY_QUESTIONS
          }
          servers {
            protocols h1 h2
            max_header_size 128KiB
          }
        }
        $$SEVERAL_NODES_CADDYFILE
        (compression) {
          request_header If-Match "-(gzip|zstd)\"" "\""
          encode zstd gzip {
            match {
              status 200 4xx 500
              header Content-Type text/html*
              header Content-Type text/css*
              header Content-Type text/csv*
              header Content-Type text/plain*
              header Content-Type text/xml*
              header Content-Type text/javascript*
              header Content-Type application/javascript*
              header Content-Type application/json*
              header Content-Type application/xml*
              header Content-Type application/wasm*
              header Content-Type image/svg+xml*
            }
          }
        }
        (gateway) {
          $$compression
          reverse_proxy $$FUNKER_GATEWAY {
            trusted_proxies 0.0.0.0/0 ::/0
            import $$FUNKER_CADDY_KEY_FILE
            $$failover
            lb_try_duration 15s
            lb_retry_match {
              method NONE
            }
          }
        }
        localhost, *.localhost, *.*.localhost {
          tls internal {
            on_demand
          }
          import gateway
        }
        https:// {
          tls {
            $$certificates
            $${FUNKER_CERTIFICATES:+load \"$$FUNKER_CERTIFICATES\"}
          }
          import gateway
        }
        http:// {
          route {
            $$challenges
            redir https://{host}$$port{uri} 308
          }
        }
        END
    networks: [funker]
    secrets: [funker-caddy-key]
    volumes:
      - type: volume
        source: caddy
        target: /data
    ports:
      - target: ${FUNKER_HTTPS_PORT:-443}
        published: ${FUNKER_HTTPS_PORT:-443}
        protocol: tcp
        # Swarm's routing mesh would require a virtual IP, and hide client addresses.
        mode: host
      - target: ${FUNKER_REDIRECT_PORT:-80}
        published: ${FUNKER_REDIRECT_PORT:-80}
        protocol: tcp
        mode: host
    # Time for graceful shutdown: Caddy drains its requests before it exits.
    stop_grace_period: 10s
    deploy:
      endpoint_mode: dnsrr
      restart_policy:
        condition: any
        delay: 0s
      replicas: 1
      placement:
        constraints:
          - ${FUNKER_PLACEMENT:-node.platform.os==linux}
          # `funker up` or the reconciler sets this label on the homes of the volume `caddy`.
          - node.labels.funker.address.v1.https==true
          # During an update, `funker up` gives this label to the homes that Caddy is to leave.
          - node.labels.funker.avoid.caddy!=true
          - ${FUNKER_CADDY_PLACEMENT:-node.platform.os==linux}
      update_config:
        # Two containers can't listen on the same ports.
        order: stop-first
        failure_action: continue
      resources:
        limits:
          memory: 512M

  gateway:
    environment:
      FUNKER_CADDY_KEY_FILE: /run/secrets/funker-caddy-key
      FUNKER_CADDY_QUESTIONS: "8081"
    secrets: [funker-caddy-key]

volumes:
  caddy:

secrets:
  funker-caddy-key:
    external: true
