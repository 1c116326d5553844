"""`/openapi.json`: describes the gateway's HTTP API as OpenAPI 3.1, for generators of clients.

endpoint        serves the document that a request's token may see
document        assembles the document
function_paths  describes a function's operations by its signature
components      names the models of all functions
platform_paths  describes the endpoints that exist without any function
"""
