"""The contenders' programs. All but `funker_tasks` run in the rivals' virtualenv.

handlers                                           the functions behind HTTP
fastapi_hello, framework_hello                     their servers
funker_tasks, celery_tasks, rq_tasks, dbos_tasks   the job and the workflow, and their client
client                                             the load that these clients share
"""
