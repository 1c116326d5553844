"""`funker volume` on a swarm. `volumes` has the rule that these commands rely on.

listing       `ls`
home          `home`
move          `move`
lookup        finds users and nodes
switch        stops the users, and changes the home
transfer      copies volumes between two nodes
copy_program  runs on both of these nodes
"""
