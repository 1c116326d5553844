"""The admin API `funker.fleet`, and the permissions of keys that use it."""
