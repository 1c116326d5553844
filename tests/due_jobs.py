"""Reads a job store's queues as one."""


def due_jobs(store, now, *, limit, saturated=()):
    """Return the due jobs in queue order, except those of the `saturated` functions."""
    heads = store.heads(now, lambda function: 0 if function in saturated else limit)
    due = [job for head in heads.values() for job in head]
    return sorted(due, key=lambda job: (-job.priority, job.due_at))[:limit]
