"""Runs `funker.typed` handlers. The only part of the runtime that imports pydantic.

handler           converts a call's arguments, calls the function, and checks its result
typed_parameters  assigns the fields of a body, query or form to the parameters
mislabelled       recognizes named arguments in a body that would become one value
validator         validates arguments by a function's annotations, and generates their JSON schema
by_schema         prepares text fields and data URLs for validation, according to that schema
result_type       validates and filters a result by the return annotation
describe          prints the schemas for `funker deploy`, without starting the handler's module
statements        selects the statements that `describe` runs
"""
