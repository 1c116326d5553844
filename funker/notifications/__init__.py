"""Notifications about problems (`funker up --notify`), and the heartbeat (`--heartbeat`).

The reconciler runs them, because it doesn't depend on the job store or its node. Notification URLs
contain credentials: no module prints or logs them, or passes them on a command line.

urls          validates the URLs, and defines the secrets that store them
problems      selects the conditions that notifications report (pure)
alerts        decides when a problem begins and ends, and what each channel is told (pure)
stored_state  the JSON form of that state (pure)
messages      the text of a notification (pure)
swarm_name    the name by which a notification identifies its swarm
status_query  fetches the status from the router and the job service
notifier      the loop: observe, decide, deliver, save
delivery      sends a message or a heartbeat in a child process
sender        that child process, which uses Apprise
check         sends the test message of `funker up`
"""
