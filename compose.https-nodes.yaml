# Serves HTTPS on several nodes. One Caddy orders the certificates, and each node keeps a copy.
#
#     openssl rand -hex 32 | docker secret create funker-caddy-sync-key -
#     FUNKER_HTTPS_NODES=3 docker stack deploy -c compose.yaml -c compose.https.yaml \
#         -c compose.https-nodes.yaml funker
#
# `funker up --https-nodes 3` does the same.

# Variables:
#
#     FUNKER_HTTPS_NODES       the number of nodes that serve HTTPS, with compose.https-nodes.yaml

x-https-service: &service
  init: true
  read_only: true
  cap_drop: [ALL]
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}
  # Caddy's files belong to root.
  user: "0:0"
  volumes:
    - type: volume
      source: caddy
      target: /data
  stop_grace_period: 3s

x-https-deploy: &deploy
  endpoint_mode: dnsrr
  restart_policy:
    condition: any
    delay: 0s
  placement:
    constraints:
      - ${FUNKER_PLACEMENT:-node.platform.os==linux}
      - ${FUNKER_CADDY_PLACEMENT:-node.platform.os==linux}
      - node.labels.funker.address.v1.https==true
  update_config:
    order: stop-first
    failure_action: continue
  resources:
    limits:
      memory: 512M

services:
  # Never orders. For each handshake, it reads the certificate from the volume through a loopback
  # site of its own, so stored names need no other service. `caddy-sync` provides a missing one.
  caddy:
    # A gateway on a lost node doesn't close its connections. Linux would resend a request to it for
    # 15 minutes, and gives up after 25 s with this. Keepalive probes end the wait for a response.
    sysctls:
      net.ipv4.tcp_retries2: "6"
    environment:
      # Caddy uses its own node's gateway while that responds, and otherwise any.
      FUNKER_GATEWAY: "funker-gateway-{{.Node.ID}}:8080 funker-gateway:8080"
      # `get_certificate` has no timeout, and a hanging request blocks later ones for that name.
      SEVERAL_NODES_CADDYFILE: |
        (stored_certificates) {
          get_certificate http http://127.0.0.1:2020/certificate
        }
        (challenges) {
          reverse_proxy /.well-known/acme-challenge/* funker-caddy-issuer:80 {
            transport http {
              keepalive off
            }
          }
        }
        (gateway_failover) {
          lb_policy first
          health_uri /?domain=localhost
          health_port 8081
          health_interval 1s
          transport http {
            keepalive 5s
            keepalive_interval 1s
          }
        }
        http://:2020 {
          bind 127.0.0.1
          root * /data/funker-v1
          @stored {
            vars_regexp {query.server_name} ^[a-z0-9_.-]+$$
            file /{query.server_name}.pem
          }
          handle @stored {
            rewrite * /{query.server_name}.pem
            file_server
          }
          handle {
            reverse_proxy unix//data/funker-v1/sync.sock {
              transport http {
                response_header_timeout 30s
              }
            }
          }
        }
    deploy:
      replicas: ${FUNKER_HTTPS_NODES:-1}

  gateway:
    hostname: &own-gateway "funker-gateway-{{.Node.ID}}"

  # Orders and renews the certificates. If its node is lost, the swarm starts it on another.
  caddy-issuer:
    <<: *service
    image: ${FUNKER_CADDY_IMAGE:-caddy:2.11}
    cap_add: [CAP_NET_BIND_SERVICE]
    labels:
      funker.control: caddy-issuer
    environment:
      FUNKER_EMAIL: ${FUNKER_EMAIL:-}
      FUNKER_ACME: ${FUNKER_ACME:-}
      XDG_CONFIG_HOME: /data
      XDG_DATA_HOME: /data
    # The CAs are those of a single Caddy. Only the HTTP challenge can be forwarded to the issuer.
    entrypoint:
      - sh
      - -c
      - |
        issuer() {
          echo "issuer acme $$1 {
            $${FUNKER_EMAIL:+email $$FUNKER_EMAIL}
            disable_tlsalpn_challenge
          }"
        }
        first=$$(issuer "$${FUNKER_ACME:-https://acme-v02.api.letsencrypt.org/directory}")
        if [ -n "$$FUNKER_EMAIL" ] && [ -z "$$FUNKER_ACME" ]; then
          fallback=$$(issuer https://acme.zerossl.com/v2/DV90)
        fi
        exec caddy run --adapter caddyfile --config - <<END
        {
          admin off
          skip_install_trust
          auto_https disable_redirects
          on_demand_tls {
            ask http://127.0.0.1:2020/ask
          }
          servers {
            protocols h1
          }
        }
        https:// {
          tls {
            on_demand
            $$first
            $$fallback
          }
        }
        http:// {
          respond 404
        }
        http://:2020 {
          bind 127.0.0.1
          reverse_proxy /ask unix//data/funker-v1/sync.sock
        }
        END
    networks:
      funker:
        aliases: [funker-caddy-issuer]
    deploy:
      <<: *deploy
      replicas: 1

  # Copies certificates between the nodes, encrypted, and triggers the issuer's orders and renewals.
  caddy-sync:
    <<: *service
    image: ${FUNKER_IMAGE:-funker}
    entrypoint: [python3, -m, funker.certificates]
    # On a node without a gateway, Docker would ask outside name servers for this name. This
    # container refuses the gateway's ports, so Caddy tries the next address.
    hostname: *own-gateway
    labels:
      funker.control: caddy-sync
    environment:
      FUNKER_LOG: ${FUNKER_LOG:-}
      FUNKER_ACME: ${FUNKER_ACME:-}
      FUNKER_HTTPS_NODES: ${FUNKER_HTTPS_NODES:-1}
      NODE_ID: "{{.Node.ID}}"
    networks:
      funker:
        aliases: [funker-caddy-sync]
    secrets: [funker-caddy-sync-key]
    deploy:
      <<: *deploy
      mode: global

secrets:
  funker-caddy-sync-key:
    external: true
