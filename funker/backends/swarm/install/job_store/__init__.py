"""The job store on a swarm.

creation     creates the store in its volume
diagnosis    explains why the job service can't run
change       the swarm's part of `funker.backends.job_stores`, for `funker up --move-jobs`
helper       runs a program where both stores are reachable
url_secrets  keeps the URLs of PostgreSQL stores
"""
