"""The Model Context Protocol: messages, tool schemas and tool calls. Pure.

messages            parses and builds JSON-RPC messages
error_codes         adds Funker's error code to tool results and JSON-RPC errors
tool_schema         describes a function as a tool
tool_output         describes a typed result, and builds its structured content
subschemas          visits the schemas within a JSON schema
schema_repair       removes from a function's schema whatever isn't valid JSON Schema
docstrings          splits a docstring into the descriptions of a tool and of its parameters
portable_schema     rewrites a JSON schema in the subset that LLM providers accept
normalization       applies defaults for `null`, and converts whole numbers to integers
validation          checks arguments against a JSON schema
tool_arguments      checks a call's arguments, and refuses names that the tool's schema lacks
progress            builds progress notifications, and limits their rate
tool_calls          converts arguments to a call's body, and the call's outcome to a tool result
result_content      converts a result to text, images and resources
images              recognizes complete images, and reads their dimensions
"""
