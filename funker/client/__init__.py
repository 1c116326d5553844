"""The SDK for callers: `funker.call`, `funker.submit` and `funker.publish`. Needs only pyzmq.

functions        `funker.call`, `funker.stream`, `funker.submit` and `funker.Function`
decorated        `funker.function`, also as a decorator
jobs             `funker.Job`: status, result, signals and cancellation of a background job
groups           `funker.Group`: the jobs of `submit_many`
files            `funker.File`: a reference to bytes that the controller stores
file_transfer    uploads and downloads files in chunks
events           `funker.publish`
effects          makes calls, jobs and events happen once in a workflow
early_effects    remembers those of a job that isn't a workflow yet
jobs_api         typed requests to `funker.jobs`
builtin_request  the base class of typed requests to built-in functions
call_encoding    encodes arguments as CALL messages, and decodes results
failed_responses turns a response with a status of 400 or more into an error
call_context     the ID, trace context and job of the call that this process is handling
caller_settings  client configuration from environment variables
transport        carries calls to a router, or directly to a replica
"""
