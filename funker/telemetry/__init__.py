"""Call metrics, and the conditions that are diagnosed from them. Pure.

rollups                per-minute call stats and latency histograms
path_stats             request counts and latencies by path
replica_counts         changes of replica counts over time
proxy_stats            stats of the requests that a gateway proxies to web apps
leased_calls           the terms of a lease, and the report of those calls
admission              the proof that a gateway has admitted a client
job_backlog            the backlogs of jobs, and the capacity that functions have for them
payload_samples        truncated inputs, results and tracebacks of recorded calls
error_rates            decides whether an error rate is significant
latency_regression     detects regressions in latency and error rate
disk_space             decides whether a disk is nearly full
function_conditions    the status messages of functions
controller_conditions  the status messages of the controller's components
"""
