"""The HTTP gateway: gives every function a URL, and turns each request into a call.

The gateway calls functions like any other client, and has no access to the engine or a disk. For
web apps it is a reverse proxy instead: it sends requests directly to replica slots that it reserves
from the router. The router provides the list of functions, and checks the token of each request.

server          the entry point: configuration, startup and graceful shutdown
processes       forks and supervises the gateway's processes
sockets         listening sockets and the connection limit
other_gateways  finds out during shutdown whether another gateway serves
access_log      one line of JSON per request
http            the HTTP/1.1 server
app             handles all requests that aren't proxied: calls, jobs and the gateway's endpoints
request         routing, header filtering, sessions and tracing; builds the call
response        builds the response: errors, streaming, CORS, cookie and redirect rewriting
leased          sends the calls of quick, busy functions straight to their replicas
proxy           the reverse proxy to web apps
adopted         the proxy port for adopted services, their probes, and Traefik's HTTP provider
api             the gateway's own endpoints: dashboard, events, MCP, metrics, OpenAPI, OpenFaaS
"""
