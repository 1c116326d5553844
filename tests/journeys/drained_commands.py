"""What each command does on a drained manager. `echo` is a function, and its directory."""

#: Commands that work, in an order in which each finds what it needs.
WORKING = {
    "new": "new fresh",
    "init": "init fresh",
    "config": "config -f fresh/funker.yaml",
    "import": "import stack.yml --no-build",
    "adopt": "adopt",
    "build": "build echo",
    "nodes": "nodes",
    "volume home": "volume home spare node1 --empty",
    "volume move": "volume move spare node1",
    "volume ls": "volume ls",
    "logs": "logs echo",
    "versions": "versions echo",
    "diff": "diff echo",
    "scale": "scale echo=2",
    "secret create": "secret create spare stack.yml",
    "secret ls": "secret ls",
    "secret rm": "secret rm -y spare",
    "keys init": "keys init",
    "keys ls": "keys ls",
}
#: Commands that work, and say that they lack something because the node is drained.
WARNING = {"ls": "ls", "inspect": "inspect echo", "keys rm": "keys rm spare"}
#: Commands that exit at once, and name the other managers.
REFUSING = {
    "up": "up",
    "deploy": "deploy echo",
    "update": "update echo --timeout 9s",
    "dev": "dev echo",
    "run": "run echo",
    "push": "push echo --registry 127.0.0.1:5000",
    "rollback": "rollback echo 1",
    "rebuild": "rebuild echo",
    "restart": "restart echo",
    "exec": "exec echo true",
    "wake": "wake echo",
    "sleep": "sleep echo",
    "top": "top",
    "call": "call echo key=1",
    "calls": "calls",
    "replay": "replay 0123456789abcdef0123456789abcdef",
    "open": "open --no-browser",
    "submit": "submit echo key=1",
    "map": "map echo key=1",
    "publish": "publish order.new",
    "jobs ls": "jobs ls",
    "jobs run": "jobs run echo",
    **{
        f"jobs {name}": f"jobs {name} order-1"
        for name in ("inspect", "result", "cancel", "retry", "rm", "steps")
    },
    "jobs transfer": "jobs transfer order-1 --to users",
    "jobs signal": "jobs signal order-1 approved",
    "jobs record": "jobs record order-1 charge",
    "keys create": "keys create another --call echo",
    "keys rotate": "keys rotate echo",
    "keys shared": "keys shared",
    "invite": "invite ada --call wiki",
    "mcp": "mcp echo",
    "backup": "backup drained.backup",
}
#: Commands that remove everything or need an empty swarm. The test of a restore runs them.
DESTRUCTIVE = ("rm", "down", "restore")
