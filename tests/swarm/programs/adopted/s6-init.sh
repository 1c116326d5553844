#!/bin/sh
# Like s6-overlay, this refuses to run below another process.
set -e
[ $$ = 1 ] || { echo 'can only run as PID 1' >&2; exit 100; }
chown www-data /data
psql -h "$DB_HOST" -U postgres -c 'CREATE TABLE IF NOT EXISTS pages (number integer)'
exec s6-svscan /etc/s6
