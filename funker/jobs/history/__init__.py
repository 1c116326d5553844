"""The call history: call records, per-minute rollups and replica counts."""
