"""The background workers that belong to an app.

procfile_workers  finds the deployed workers of a Procfile
paused_workers    the workers that stop for a `stop-first` migration
"""
