"""The proxy port, on which reverse proxies in the swarm send requests for adopted services.

It is never published, needs no token, and serves no functions. The public port serves no adopted
services, because that would bypass the proxy's middlewares.

directory          selects the service for a request
proxy_port         handles the requests
provider_endpoint  serves Traefik's HTTP provider
provider           builds the routes for it
clearance          decides which routes may outlive their originals
traefik_api        reads Traefik's running configuration
prober             finds out whether a task's server is ready
"""
