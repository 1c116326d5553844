"""Scheduled backups (`funker up --backup`), and the buckets and directories that store them.

The reconciler decides when a backup is due, and another process makes it. No module prints or logs
the login for a bucket, or passes it in a variable or on a command line.

settings     validates the options of `funker up`, and reads the secret with the login
state        decides when a backup is due, failed or overdue (pure)
names        the names of archives (pure)
retention    which archives are removed, and which are protected (pure)
scheduler    the steps of a backup: save the attempt, run a backup process, save the result
task         the backup process's request and result (pure)
operations   tests a destination, makes a backup there, and opens the newest one
directory    a directory as a destination
bucket       a bucket of an S3-compatible service as a destination
"""
