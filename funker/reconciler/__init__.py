"""The reconciler: the process that talks to the backend. It has no listener.

The reconciler sees which functions there are and how many replicas run, tells the router, hears
from the router how much is called, and starts or ends replicas. It keeps nothing that it can't see
again, so it may be killed at any moment.

loop            look, tell, decide, do
router_link     the connection to the router
planner         turns what was seen into commands and messages for the operator (pure)
commands        these commands
autoscaler      the numbers of replicas of all functions, side by side (pure)
scale_decision  how many replicas a function needs for the load (pure)
former_keys     the keys of removed functions, while their replicas leave (pure)
fleet_function  the function `funker.fleet`: functions for programs and people without the engine
deployers_settings
                the settings open to a deploy through `funker.fleet` (pure)
preview_rights  what a key for previews may deploy (pure)
expiry          removes environments whose time is over

New versions of a function:

canary_decision
                when a canary gets all calls, and when it is withdrawn (pure)
canary_release  carries out the decision
regression      whether a new version fails more often than the one before (pure)
deploy_watch    when a deployed version is rolled back during its watch period (pure)
deploy_revert   carries out the decision
auto_rollback   the same decision for functions of stack files (pure)
"""
