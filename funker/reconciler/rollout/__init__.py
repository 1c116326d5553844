"""Canary releases and automatic rollbacks.

canary_decision  decides whether to promote or abort a canary (pure)
canary_release   executes that decision
deploy_watch     decides whether to roll back a version during its watch period (pure)
deploy_revert    executes that rollback
auto_rollback    decides on rollbacks for functions deployed from stack files (pure)
regression       compares the error rate of a new version with the previous one (pure)
"""
