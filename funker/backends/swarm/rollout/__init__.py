"""Rolling updates of functions: preflight, service update, readiness and rollback."""
