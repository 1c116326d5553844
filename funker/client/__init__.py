"""The SDK for callers: `funker.call`, `funker.submit` and `funker.publish`. Needs only pyzmq."""
