"""`funker volume` on a swarm. `volumes` has the rule that these commands rely on.

listing       `ls`
home          `home`
move          `move`
restore       `funker restore --volume` and `--jobs`
lookup        finds users and nodes
switch        stops the users, and changes the home
"""
