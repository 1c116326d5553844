"""The job service: a persistent queue of background calls, with the call history and dashboard API.

server     entry point: settings, background tasks and graceful shutdown
api        the built-in functions `funker.jobs` and `funker.async`
queue      the job queue, with retries, durable steps and callbacks
triggers   creates jobs for cron schedules and events
files      stores files: the built-in functions `funker.files` and `funker.download`
history    the call history: call records and per-minute rollups
dashboard  the built-in functions behind the dashboard and `funker ls`
db         the connection to SQLite or PostgreSQL, tables and migrations
move       moves jobs to another store, for `funker up --move-jobs`
retention  deletes old jobs and call history
watchdog   detects a failing store, a nearly full disk, stalled jobs and missed schedules
volume     inspects or initializes the store in a node's volume
"""
