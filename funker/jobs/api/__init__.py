"""The built-in functions `funker.jobs` and `funker.async`.

jobs_function     the handler of `funker.jobs`, which dispatches to the request classes
job_requests      requests that submit, list and manage jobs
option_warnings   the options of a new job that are capped or ignored
cancel_requests   requests that cancel jobs, with their children or in bulk
group_requests    requests for groups of jobs
step_requests     requests for durable steps, progress and signals
replay_requests   requests for the replay check of a deploy
history_requests  requests that read the call history
preview_requests  the request that claims the name of a preview's function
owner_check       revokes a preview's name before others store jobs under it
context           dependencies, job lookup and access control shared by all requests
client_admission  requires that a function has admitted the HTTP client of its job
async_function    the handler of `funker.async`, which serves `/async-function/`
responses         builds results that carry an HTTP status and headers
"""
