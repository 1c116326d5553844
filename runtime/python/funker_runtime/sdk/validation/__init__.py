"""Runs `funker.typed` handlers. The only part of the runtime that imports pydantic.

handler           converts a call's arguments, and calls the function
typed_parameters  assigns the fields of a body, query or form to the parameters
validator         validates arguments by a function's annotations, and generates their JSON schema
by_schema         prepares text fields and data URLs for validation, according to that schema
describe          prints the schema for `funker deploy`, without starting the handler's module
"""
