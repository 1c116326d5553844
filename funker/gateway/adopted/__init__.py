"""The proxy port, on which reverse proxies in the swarm send requests for adopted services.

It is never published, needs no token, and serves no functions. The public port serves no adopted
services, because that would bypass the proxy's middlewares.

directory   selects the service for a request
provider    the routes for Traefik's HTTP provider
proxy_port  handles the requests
prober      finds out when a new task's server is ready
"""
