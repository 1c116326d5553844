"""The Model Context Protocol: messages, tool schemas and tool calls. Pure."""
