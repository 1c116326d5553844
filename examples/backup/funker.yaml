name: shop-backup
defaults:
  source: .
  scale: {min: 0, max: 1}
  timeout: 6h
  constraints: [node.hostname==node1]   # the node that has the volume
  networks: [shop_default]              # the database's network
  secrets:
    - {source: db_password, type: env, target: PGPASSWORD}
    - restic_password
    - s3_login
  env:
    VOLUME: /data                       # without it, only the database is backed up
    PGHOST: shop_db
    PGUSER: shop
    PGDATABASE: shop
    RESTIC_REPOSITORY: s3:https://s3.example.com/bucket/shop-data
    RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    RESTIC_CACHE_DIR: /var/tmp/restic
    AWS_SHARED_CREDENTIALS_FILE: /run/secrets/s3_login
  read_only: false                      # for the dump
  user: root
volumes:
  shop_uploads: {external: true}        # the app's volume
functions:
  shop-backup:
    handler: handler:backup
    triggers: {schedule: "0 3 * * *"}
    mounts: [{type: volume, source: shop_uploads, target: /data, read_only: true}]
    cap_add: [DAC_OVERRIDE]             # to read the files of any user
  shop-restore:
    handler: handler:restore
    mounts: [{type: volume, source: shop_uploads, target: /data}]
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, FSETID]   # to restore owners and modes
