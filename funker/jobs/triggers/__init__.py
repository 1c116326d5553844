"""Creates jobs for cron schedules and events."""
