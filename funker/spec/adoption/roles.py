"""Guesses what a service does, from its image, its name and its command. Pure.

A guess can only withhold a proposal or add a caution. The reconciler never depends on one.
"""

from __future__ import annotations

import re
from enum import Enum, auto

from funker.names.lookup import short
from funker.spec.adoption.images import DATABASES, image_name
from funker.spec.adoption.inventory import InventoryItem
from funker.spec.adoption.traefik.instances import is_traefik


class Role(Enum):
    PROXY = auto()
    FORWARD_AUTH = auto()
    DATABASE = auto()
    #: Redis and its relatives, which may hold a cache, sessions or a queue.
    KEY_VALUE_STORE = auto()
    CACHE = auto()
    WORKER = auto()
    SCHEDULER = auto()
    ONE_SHOT = auto()
    APP = auto()


INFRASTRUCTURE = frozenset({Role.PROXY, Role.FORWARD_AUTH})
STORES = frozenset({Role.DATABASE, Role.KEY_VALUE_STORE, Role.CACHE})

_IMAGES_BY_ROLE = {
    Role.PROXY: "traefik cloudflared tailscale tsdproxy docker-socket-proxy socket-proxy "
    "caddy-docker-proxy nginx-proxy-manager sablier",
    Role.FORWARD_AUTH: "authelia goauthentik traefik-forward-auth tinyauth "
    "traefik-crowdsec-bouncer",
    Role.DATABASE: " ".join(DATABASES),
    Role.KEY_VALUE_STORE: "redis redis-stack redis-stack-server valkey keydb dragonfly",
    Role.CACHE: "memcached",
}
_ROLE_BY_IMAGE = {name: role for role, names in _IMAGES_BY_ROLE.items() for name in names.split()}
#: These are the swarm's proxy if they publish a port, and otherwise part of an app.
_WEB_SERVERS = ("nginx", "nginx-proxy", "openresty", "caddy", "haproxy", "envoy", "swag")
#: These have no database client, so whatever they connect to is named in their command.
_SHELL_IMAGES = ("busybox", "alpine")

#: What apps do between requests, and the words in their images' names.
_BACKGROUND_WORK = {
    "scheduled workflows": "n8n huginn activepieces automatisch node-red airflow postiz",
    "automations": "home-assistant homeassistant openhab zigbee2mqtt",
    "federation": "mastodon pixelfed peertube gotosocial synapse lemmy mobilizon",
    "IRC connections": "thelounge znc",
    "document imports": "paperless",
    "checks and alerts": "uptime-kuma gatus healthchecks changedetection alertmanager beszel",
    "metrics collection": "prometheus victoria-metrics netdata",
    "GitOps updates": "portainer",
    "alert rules": "grafana",
    "feed updates": "freshrss miniflux tt-rss",
    "downloads": "sonarr radarr lidarr qbittorrent transmission sabnzbd pinchflat",
    "file synchronization": "syncthing",
    "background jobs": "nextcloud immich-server gitlab-ce gitlab-ee jenkins discourse",
    "mail campaigns": "listmonk mautic keila mailtrain",
}
#: Apps that other services connect to, although they also have a web interface.
_BACKEND_IMAGES = (
    "mailhog mailpit maildev loki mimir tempo jaeger zipkin pushgateway minio ollama gotenberg"
)


def _word_search(words: str) -> re.Pattern[str]:
    return re.compile(rf"(?<![a-z])(?:{'|'.join(words.split())})(?![a-z])", re.IGNORECASE)


_BACKGROUND_PATTERNS = {work: _word_search(words) for work, words in _BACKGROUND_WORK.items()}
_BACKEND_IMAGE = _word_search(_BACKEND_IMAGES)
_ONE_SHOT_NAME = _word_search("init setup migrate migrations? seed")
_SCHEDULER_WORD = _word_search("cron crond cronjob scheduler beat backups? schedule:work")
_WORKER_NAME = _word_search("workers? sidekiq celery consumer queue horizon runner")
#: Not `worker`, which web servers have in their options.
_WORKER_COMMAND = _word_search("sidekiq celery rqworker resque queue:work horizon")


def role_of(item: InventoryItem, *, is_web: bool) -> Role:
    """Return the service's role. `is_web` is whether a proxy sends requests to it."""
    service = item.description
    image = image_name(item.description.image)
    name = short(service.name, service.stack)
    command = " ".join(service.arguments)
    role = _ROLE_BY_IMAGE.get(image, Role.APP)
    if (
        role is Role.PROXY
        or is_traefik(service)
        or (image in _WEB_SERVERS and service.published_ports)
    ):
        return Role.PROXY
    if is_web or role is Role.FORWARD_AUTH:
        return role
    if item.restart_condition != "any" and _ONE_SHOT_NAME.search(name):
        return Role.ONE_SHOT
    # A database's image also runs its backups.
    if _SCHEDULER_WORD.search(name):
        return Role.SCHEDULER
    if role in STORES:
        return role
    if item.restart_condition == "none":
        return Role.ONE_SHOT
    if _WORKER_NAME.search(name) or _WORKER_COMMAND.search(command):
        return Role.WORKER
    return Role.APP


def is_shell(item: InventoryItem) -> bool:
    return image_name(item.description.image) in _SHELL_IMAGES


def is_backend(item: InventoryItem) -> bool:
    return bool(_BACKEND_IMAGE.search(image_name(item.description.image)))


def background_work(item: InventoryItem) -> str:
    """Return what the app is known to do between requests, or an empty string."""
    name = image_name(item.description.image)
    if name.endswith(("-admin", "-exporter")):
        return ""
    return next((work for work, words in _BACKGROUND_PATTERNS.items() if words.search(name)), "")
