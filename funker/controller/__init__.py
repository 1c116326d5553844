"""The entry points that compose.yaml starts up to release 0.1.0-1.

They are aliases of `funker.router` and `funker.reconciler`.
"""
