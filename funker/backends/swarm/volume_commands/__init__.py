"""`funker volume` on a swarm. `volumes` has the rule that these commands rely on.

commands      `ls` and `home`
move          `move`
transfer      copies volumes between two nodes
copy_program  runs on both of these nodes
"""
