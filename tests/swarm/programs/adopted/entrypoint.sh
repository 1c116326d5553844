#!/bin/sh
# Like the entrypoints of many images, this needs root and fails without its database.
set -e
chown www-data /data
psql -h "$DB_HOST" -U postgres -c 'CREATE TABLE IF NOT EXISTS pages (number integer)'
python3 /srv/app.py &
exec nginx -c /srv/nginx-site.conf
