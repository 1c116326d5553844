#!/bin/sh
# Runs a command of Gitea, with its data in $DATA.
set -e
export GITEA_WORK_DIR="$DATA" GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT=true
cat > "$DATA/app.ini" <<END
APP_NAME = Version $VERSION
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = ${PORT:-3000}
ROOT_URL = $URL
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[repository]
ENABLE_PUSH_CREATE_USER = true
[cron.update_checker]
ENABLED = false
END
exec "$GITEA" --config "$DATA/app.ini" "$@"
