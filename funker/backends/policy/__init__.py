"""The policy of deploys and restarts, which both backends follow.

deployment  the steps of a deploy: stop, release command, preflight, write and wait
steps       the steps of a change, which can run, undo and describe themselves
url_check   requests a web app's URL from its new version
restarts    rolling restarts after a secret or key changes
"""
