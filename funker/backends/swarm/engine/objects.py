"""The types of the Docker API's objects, with the fields that the swarm backend reads or writes.

The API omits most empty fields, so no key is declared as required. Read an optional field with
`get`. Durations are in nanoseconds, and times are in RFC 3339.
"""

from __future__ import annotations

from typing import Any, TypedDict

Labels = dict[str, str]


class Version(TypedDict, total=False):
    Index: int


class Driver(TypedDict, total=False):
    Name: str
    Options: dict[str, str]


class Platform(TypedDict, total=False):
    Architecture: str
    OS: str


class SwarmObject(TypedDict, total=False):
    """The fields that all objects in the swarm's Raft store have."""

    ID: str
    Version: Version
    CreatedAt: str
    UpdatedAt: str


# -- container specs -------------------------------------------------------------------------------


class FileTarget(TypedDict, total=False):
    Name: str
    UID: str
    GID: str
    Mode: int


class SecretReference(TypedDict, total=False):
    SecretID: str
    SecretName: str
    File: FileTarget


class ConfigReference(TypedDict, total=False):
    ConfigID: str
    ConfigName: str
    File: FileTarget


class BindOptions(TypedDict, total=False):
    Propagation: str


class VolumeOptions(TypedDict, total=False):
    NoCopy: bool
    Subpath: str
    Labels: Labels
    DriverConfig: Driver


class TmpfsOptions(TypedDict, total=False):
    SizeBytes: int
    Mode: int


class MountSpec(TypedDict, total=False):
    Type: str
    Source: str
    Target: str
    ReadOnly: bool
    BindOptions: BindOptions
    VolumeOptions: VolumeOptions
    TmpfsOptions: TmpfsOptions


class Healthcheck(TypedDict, total=False):
    Test: list[str]
    Interval: int
    Timeout: int
    Retries: int
    StartPeriod: int
    StartInterval: int


class ContainerSpec(TypedDict, total=False):
    Image: str
    Labels: Labels
    Command: list[str]
    Args: list[str]
    Hostname: str
    Env: list[str]
    Dir: str
    User: str
    Groups: list[str]
    Privileges: dict[str, Any]
    Init: bool
    TTY: bool
    ReadOnly: bool
    Mounts: list[MountSpec]
    StopSignal: str
    StopGracePeriod: int
    Healthcheck: Healthcheck
    Hosts: list[str]
    DNSConfig: dict[str, list[str]]
    Secrets: list[SecretReference]
    Configs: list[ConfigReference]
    Sysctls: dict[str, str]
    CapabilityAdd: list[str]
    CapabilityDrop: list[str]
    Ulimits: list[dict[str, Any]]


# -- services --------------------------------------------------------------------------------------


class Resources(TypedDict, total=False):
    NanoCPUs: int
    MemoryBytes: int
    Pids: int
    GenericResources: list[dict[str, Any]]


class ResourceRequirements(TypedDict, total=False):
    Limits: Resources
    Reservations: Resources


class RestartPolicy(TypedDict, total=False):
    Condition: str
    Delay: int
    MaxAttempts: int


class PlacementSpec(TypedDict, total=False):
    Constraints: list[str]
    Preferences: list[dict[str, Any]]
    MaxReplicas: int
    Platforms: list[Platform]


class NetworkAttachment(TypedDict, total=False):
    Target: str
    Aliases: list[str]


class TaskTemplate(TypedDict, total=False):
    ContainerSpec: ContainerSpec
    Resources: ResourceRequirements
    RestartPolicy: RestartPolicy
    Placement: PlacementSpec
    Networks: list[NetworkAttachment]
    LogDriver: Driver
    ForceUpdate: int


class Replicated(TypedDict, total=False):
    Replicas: int


class ServiceMode(TypedDict, total=False):
    """Has exactly one key."""

    Replicated: Replicated
    Global: dict[str, Any]
    ReplicatedJob: dict[str, int]
    GlobalJob: dict[str, Any]


class UpdateConfig(TypedDict, total=False):
    Parallelism: int
    Delay: int
    FailureAction: str
    Monitor: int
    MaxFailureRatio: float
    Order: str


class Port(TypedDict, total=False):
    Protocol: str
    TargetPort: int
    PublishedPort: int
    PublishMode: str


class EndpointSpec(TypedDict, total=False):
    Mode: str
    Ports: list[Port]


class ServiceSpec(TypedDict, total=False):
    Name: str
    Labels: Labels
    TaskTemplate: TaskTemplate
    Mode: ServiceMode
    UpdateConfig: UpdateConfig
    RollbackConfig: UpdateConfig
    EndpointSpec: EndpointSpec
    #: Deprecated by Docker in favour of the task template's networks.
    Networks: list[NetworkAttachment]


class UpdateStatus(TypedDict, total=False):
    State: str
    Message: str
    StartedAt: str


class TaskCounts(TypedDict, total=False):
    RunningTasks: int
    DesiredTasks: int


class Service(SwarmObject, total=False):
    Spec: ServiceSpec
    PreviousSpec: ServiceSpec
    UpdateStatus: UpdateStatus
    ServiceStatus: TaskCounts


# -- networks --------------------------------------------------------------------------------------


class Ipam(TypedDict, total=False):
    Config: list[dict[str, str]]


class Network(TypedDict, total=False):
    Id: str
    Name: str
    Created: str
    Scope: str
    Driver: str
    IPAM: Ipam
    Internal: bool
    Attachable: bool
    Ingress: bool
    Options: dict[str, str]
    Labels: Labels


# -- tasks -----------------------------------------------------------------------------------------


class ContainerStatus(TypedDict, total=False):
    ContainerID: str
    ExitCode: int


class TaskStatus(TypedDict, total=False):
    Timestamp: str
    State: str
    Message: str
    Err: str
    ContainerStatus: ContainerStatus


class NamedSpec(TypedDict, total=False):
    Name: str
    Labels: Labels


class SwarmNetwork(SwarmObject, total=False):
    Spec: NamedSpec


class TaskNetwork(TypedDict, total=False):
    Network: SwarmNetwork
    Addresses: list[str]


class Task(SwarmObject, total=False):
    Spec: TaskTemplate
    ServiceID: str
    Slot: int
    NodeID: str
    Status: TaskStatus
    DesiredState: str
    NetworksAttachments: list[TaskNetwork]


# -- nodes -----------------------------------------------------------------------------------------


class NodeSpec(TypedDict, total=False):
    Labels: Labels
    Role: str
    Availability: str


class EngineDescription(TypedDict, total=False):
    EngineVersion: str
    Labels: Labels


class NodeDescription(TypedDict, total=False):
    Hostname: str
    Platform: Platform
    Resources: Resources
    Engine: EngineDescription


class NodeStatus(TypedDict, total=False):
    State: str
    Message: str
    Addr: str


class ManagerStatus(TypedDict, total=False):
    Leader: bool
    Reachability: str
    Addr: str


class Node(SwarmObject, total=False):
    Spec: NodeSpec
    Description: NodeDescription
    Status: NodeStatus
    ManagerStatus: ManagerStatus


# -- secrets and configs ---------------------------------------------------------------------------


class DataSpec(NamedSpec, total=False):
    #: Base64. The API never returns a secret's data.
    Data: str


class DataObject(SwarmObject, total=False):
    """A secret or a config."""

    Spec: DataSpec


# -- engines and images ----------------------------------------------------------------------------


class SwarmInfo(TypedDict, total=False):
    NodeID: str
    NodeAddr: str
    LocalNodeState: str
    ControlAvailable: bool
    Error: str
    RemoteManagers: list[dict[str, str]]


class EngineInfo(TypedDict, total=False):
    Name: str
    OperatingSystem: str
    OSType: str
    Architecture: str
    KernelVersion: str
    SecurityOptions: list[str]
    LoggingDriver: str
    Swarm: SwarmInfo


class ImageConfig(TypedDict, total=False):
    User: str
    Env: list[str]
    Entrypoint: list[str]
    Cmd: list[str]
    Healthcheck: Healthcheck
    Volumes: dict[str, Any]
    Labels: Labels


class ImageDetails(TypedDict, total=False):
    Id: str
    RepoTags: list[str]
    RepoDigests: list[str]
    Created: str
    Architecture: str
    Os: str
    Size: int
    Config: ImageConfig
