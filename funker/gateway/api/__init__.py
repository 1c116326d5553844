"""The gateway's own endpoints.

builtin_calls      helpers for endpoints that call built-in functions
controller_status  `/page/controller`: the controller's conditions
dashboard_cache    a short-lived cache for the dashboard's data
dashboard_files    `/` and `/page/`: the dashboard's static files
events             `/events/`: publishes CloudEvents
mcp                `/mcp`: the Model Context Protocol
tool_list          the functions that a token may call, as MCP tools
metrics            `/metrics`: Prometheus metrics
on_demand_tls      tells Caddy which host names may get a certificate
openapi            `/openapi.json`
openfaas           `/system/`: the OpenFaaS REST API
sign_in            `/.funker/`: sign-in and sign-out for private web apps
"""
