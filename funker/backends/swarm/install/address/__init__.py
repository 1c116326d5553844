"""Keeps the gateway and Caddy at the addresses that `funker up` has printed.

homes               decides which nodes have those addresses. Pure
keeper              keeps the components' home nodes, and reports the addresses that are down
gateway_return      moves a gateway back to its home node, or to a free one, after a failover
certificate_copies  checks that the nodes of `--https-nodes` get each other's certificates
serving             checks that the gateway and Caddy serve requests
task_request        sends a request to a single task
"""
