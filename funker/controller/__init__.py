"""Legacy entry points for the router and the reconciler, which old copies of compose.yaml start.

They are aliases of `funker.router` and `funker.reconciler`. Needed until 0.3.
"""
