"""What backends offer, as one small protocol for each kind of user.

Annotate a parameter with the narrowest protocol that has the methods it needs. Every method may
raise `BackendError`. Docstrings name the subclasses that callers handle.

access           `AccessManager`, with which a deploy or a canary narrows a function's access
addresses        `Addresses`, for code that prints or checks URLs
backups          `BackupManager`, for `funker backup` and `funker restore`
combined         combinations, for code that needs several
commands         `CommandRunner`, for `funker exec` and the replay check
connections      `Connector`, for code that calls functions or queries the router
contents         `ContentStore`, for deploys and removals of projects
controller       `ControllerManager`, for `funker up`, `down` and `nodes`
fleet            `Fleet`, for the reconciler's loop
function_reader  `FunctionReader`, for code that lists functions or looks one up
function_writer  `FunctionWriter`, for deploys, promotions and removals
images           `ImageBuilder`, for `funker build`, and the build step of a deploy
info             `BackendInfo`, for code that names the backend in its output, or in a backup
keys             `KeyStore`, for `funker keys`, and for signing in
notifications    `NotificationHost`, for the reconciler's notifications
pending_deploys  `PendingDeployStore`, for `deploy.pending_deploys`
replicas         `ReplicaManager` and `HoldManager`, for `funker scale`, `restart` and `wake`
rollouts         `RolloutRecords`, for the steps of rollouts, and commands that follow them
secrets          `SecretStore`, for `funker secret`
services         `ServiceManager`, for adopted services and `funker up --traefik`
versions         `VersionManager`, for `funker versions`, and rollbacks
volumes          `VolumeManager`, for `funker volume`; `VolumeClaims`, for `deploy.volume_owners`
"""
