"""Temporary functions, which exist only while `funker run`, `dev` or `replay` is running.

group            the functions of one command, and their backend
function         deploys, follows and removes one function
decisions        what each setting means for a temporary function (a table)
settings         how a temporary function's settings differ from a deployed one's (pure)
own_data         the volumes of `dev` and `run`
dev_copies       selects the functions, with what their `dev` sections give them of production
debugging        the user's own paths in tracebacks, and `breakpoint()`
usage            prints how to reach a function, with the credentials that this takes
dev_server       the loop of `funker dev`: reads the functions again, and deploys what has changed
watcher          detects changes of files
"""
