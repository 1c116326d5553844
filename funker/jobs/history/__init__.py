"""The call history: call records and per-minute rollups."""
