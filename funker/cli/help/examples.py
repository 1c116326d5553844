"""The examples at the end of `funker help COMMAND`, for the commands with many options."""

#: Usage examples by command name. Commands listed here also get grouped options.
EXAMPLES = {
    "run": """\
# Make one call and exit
funker run ./hello --call '{"name": "Ada"}'
# Keep serving calls, each in a fresh process
funker run ./hello -r --isolation process
# Serve with environment variables from a file
funker run ./hello -r --env-file .env""",
    "dev": """\
# Reload one function when its source changes
funker dev ./hello
# Run all functions in funker.yaml
funker dev
# Run them with the settings of an environment
funker dev --environment staging""",
    "deploy": """\
# Deploy a function from a directory
funker deploy ./hello
# Deploy a public web app from an image, with scale to zero
funker deploy --image traefik/whoami web --port 80 --public --min 0
# Deploy the functions in funker.yaml to an environment
funker deploy --environment staging""",
    "update": """\
# Change a variable, without a build
funker update shop -e LOG_LEVEL=debug
# Make a function private, and give it more time
funker update shop --no-public --timeout 5m
# Remove a variable and a limit
funker update shop --unset env=LOG_LEVEL --unset rate-limit""",
    "build": """\
# Build the image of a function
funker build ./hello
# Build a static site
funker build ./site --build-command 'npm run build' --static dist
# Add Funker's runtime to the image of a web server
funker build --image traefik/whoami web --port 80""",
    "up": """\
# Run the controller on this machine, without Docker
funker up --backend local
# Serve functions over HTTP on a swarm
funker up --backend swarm --http 8080
# Enable HTTPS, and give the dashboard a host name
funker up --https --dashboard-host funker.example.com""",
}
