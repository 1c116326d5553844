"""The admin API `funker.fleet`, and the permissions of keys that use it.

fleet_function       serves the API as a built-in function and dispatches requests
context              the state shared by all requests, and their base class
function_requests    requests that inspect and manage deployed functions
deploy_requests      requests that deploy functions and previews
secret_requests      requests that manage secrets
deployers            applies the permissions of a key to the functions of a deploy
open_deploys         the deploys that clients have begun
background_deploys   runs accepted deploys in threads
deploy_log           the messages and events of one deploy
deploy_permissions   the settings that a deploy key may change (pure)
preview_permissions  what a preview key may deploy (pure)
"""
