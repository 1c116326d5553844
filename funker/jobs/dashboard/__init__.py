"""The built-in functions behind the dashboard: `funker.page` and `funker.sign-in`.

dashboard_function  the handler of `funker.page`, which dispatches to the request classes
context             dependencies and caches shared by all requests
status_requests     requests that describe functions, MCP tools and the caller's key
replica_list        lists a function's replicas (pure)
call_requests       requests that list and describe calls
job_requests        requests that count failed and waiting jobs
waiting_jobs        counts each function's waiting jobs in the store
signatures          the handler of `funker.signatures`, which lists functions for `/openapi.json`
sign_in             invitations, and the handler of `funker.sign-in`
sign_in_codes       storage of single-use sign-in codes
overview            the cached status of all functions: metrics and conditions
baselines           compares each function's recent latency with its baseline
"""
