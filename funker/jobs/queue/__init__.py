"""The job queue, with retries, durable steps and callbacks."""
