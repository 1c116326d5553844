"""An HTTP/1.1 server that is independent of functions and calls.

listener    accepts connections, and shuts down gracefully
connection  one client connection: pipelining, timeouts and backpressure
parser      parses requests (pure)
serializer  serializes responses (pure)
cycle       a request-response cycle for coroutines, and an ASGI adapter
response    complete responses (pure)
types       shared types and constants
"""
