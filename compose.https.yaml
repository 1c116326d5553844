# Serves functions over HTTPS: Caddy (https://caddyserver.com) in front of the gateway.
#
#     FUNKER_EMAIL=me@example.com docker stack deploy -c compose.yaml -c compose.https.yaml funker
#
# `funker up --https --email me@example.com` does the same. Caddy orders a certificate when the first
# client asks for a function's host name, and renews the certificate in time.

# Variables:
#
#     FUNKER_EMAIL             the certifier's contact
#     FUNKER_ACME              the address of another certifier than Let's Encrypt (its ACME directory)
#     FUNKER_HTTPS_PORT        the port of Caddy's node for HTTPS
#     FUNKER_REDIRECT_PORT     the port of Caddy's node that leads from HTTP to HTTPS
#     FUNKER_CADDY_IMAGE       the image of Caddy 2
#     FUNKER_CADDY_PLACEMENT   a constraint on Caddy's node, to which the host names must lead

services:
  caddy:
    image: ${FUNKER_CADDY_IMAGE:-caddy:2}
    init: true
    read_only: true
    cap_drop: [ALL]
    # Without this capability, the program in Caddy's image doesn't start.
    cap_add: [CAP_NET_BIND_SERVICE]
    user: "0:0"
    labels:
      funker.control: caddy
    environment:
      FUNKER_EMAIL: ${FUNKER_EMAIL:-}
      FUNKER_ACME: ${FUNKER_ACME:-}
      FUNKER_HTTPS_PORT: ${FUNKER_HTTPS_PORT:-443}
      FUNKER_REDIRECT_PORT: ${FUNKER_REDIRECT_PORT:-80}
      FUNKER_GATEWAY: funker-gateway:8080
      FUNKER_CADDY_QUESTIONS: funker-gateway:8081
      FUNKER_CADDY_KEY_FILE: /run/secrets/funker-caddy-key
      XDG_CONFIG_HOME: /data
      XDG_DATA_HOME: /data
    # Names that end in .localhost get certificates from Caddy's own authority, all others from the
    # certifier. `trusted_proxies`: the gateway decides whose X-Forwarded-* headers count.
    # `lb_retry_match`: Caddy waits for a gateway that restarts, but never repeats a request.
    entrypoint:
      - sh
      - -c
      - |
        [ "$$FUNKER_HTTPS_PORT" = 443 ] || port=":$$FUNKER_HTTPS_PORT"
        exec caddy run --adapter caddyfile --config - <<END
        {
          admin off
          skip_install_trust
          auto_https disable_redirects
          http_port $$FUNKER_REDIRECT_PORT
          https_port $$FUNKER_HTTPS_PORT
          grace_period 8s
          $${FUNKER_EMAIL:+email $$FUNKER_EMAIL}
          $${FUNKER_ACME:+acme_ca $$FUNKER_ACME}
          on_demand_tls {
            ask http://$$FUNKER_CADDY_QUESTIONS
          }
          servers {
            protocols h1 h2
          }
        }
        (gateway) {
          reverse_proxy $$FUNKER_GATEWAY {
            trusted_proxies 0.0.0.0/0 ::/0
            import $$FUNKER_CADDY_KEY_FILE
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
            on_demand
          }
          import gateway
        }
        http:// {
          redir https://{host}$$port{uri} 308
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
        # The swarm's routing mesh would need a virtual address, and hide the clients' addresses.
        mode: host
      - target: ${FUNKER_REDIRECT_PORT:-80}
        published: ${FUNKER_REDIRECT_PORT:-80}
        protocol: tcp
        mode: host
    # Caddy finishes its requests before it exits.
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
          # During an update, `funker up` gives all other nodes this label, so that Caddy keeps its
          # address and its certificates.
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
