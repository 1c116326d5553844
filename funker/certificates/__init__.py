"""Shares Caddy's certificates between the nodes of `funker up --https-nodes`.

This is the service `caddy-sync` of compose.https-nodes.yaml, with one process on each such node.

storage      reads and writes certificates and ACME accounts in Caddy's volume
replication  copies the newer ones from the other nodes, encrypted
orders       makes the issuer order and renew certificates, and decides when it may
server       the HTTP endpoints for the other nodes, and for this node's Caddy and issuer
probe        checks that a Caddy serves a host name. Deploys and the reconciler use it
"""

#: The port for the other nodes, and for the reconciler's health check.
PORT = 5574
STATUS_PATH = "/v1/status"
