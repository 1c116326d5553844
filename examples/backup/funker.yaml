name: shop-backup
defaults:
  source: .
  scale: {min: 0, max: 1}
  timeout: 6h
  networks: [shop_default]              # the database's network
  secrets:
    - {source: db_password, type: env, target: PGPASSWORD}
    - restic_password
    - s3_login
  env:
    PGHOST: shop_db
    PGUSER: shop
    PGDATABASE: shop
    RESTIC_REPOSITORY: s3:https://s3.example.com/bucket/shop-data
    RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    RESTIC_CACHE_DIR: /var/tmp/restic
    AWS_SHARED_CREDENTIALS_FILE: /run/secrets/s3_login
  read_only: false                      # for the dump
  user: root
functions:
  shop-backup:
    handler: handler:backup
    triggers: {schedule: "0 3 * * *"}
  shop-restore:
    handler: handler:restore
