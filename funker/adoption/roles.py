"""Guesses what a service does, from its image, its name and its command. Pure.

A guess can only withhold a proposal or add a caution. The reconciler never depends on one.
"""

from __future__ import annotations

import re
from enum import Enum, auto

from funker.adoption.images import DATABASES, image_name, image_path, memory_store
from funker.adoption.inventory import InventoryItem
from funker.adoption.traefik.instances import is_traefik
from funker.names.lookup import short


class Role(Enum):
    PROXY = auto()
    #: A login portal, or another service that the proxy asks about each request.
    FORWARD_AUTH = auto()
    #: A monitor, home automation, or another app that exists for its work between requests.
    ALWAYS_ON = auto()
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

_OTHER_REVERSE_PROXIES = ("caddy-docker-proxy", "nginx-proxy-manager")
_IMAGES_BY_ROLE = {
    Role.PROXY: "traefik cloudflared tailscale tsdproxy docker-socket-proxy socket-proxy sablier "
    + " ".join(_OTHER_REVERSE_PROXIES),
    Role.DATABASE: " ".join(DATABASES),
    Role.KEY_VALUE_STORE: "redis redis-stack redis-stack-server valkey keydb dragonfly",
    Role.CACHE: "memcached",
}
_ROLE_BY_IMAGE = {name: role for role, names in _IMAGES_BY_ROLE.items() for name in names.split()}
#: The words in the names or owners of the images of login portals.
_LOGIN_PORTALS = (
    "authelia goauthentik authentik forward-auth tinyauth oauth2-proxy vouch-proxy pomerium "
    "oathkeeper kratos keycloak zitadel dexidp pocket-id kanidm lldap casdoor logto fusionauth "
    "crowdsec crowdsecurity anubis"
)
#: These are the swarm's proxy if they publish a port, and otherwise part of an app.
_WEB_SERVERS = ("nginx", "nginx-proxy", "openresty", "caddy", "haproxy", "envoy", "swag")
#: These have no database client, so whatever they connect to is named in their command.
_SHELL_IMAGES = ("busybox", "alpine")

#: The work between requests for which apps exist, and the words in their images' names.
_ESSENTIAL_WORK = {
    "checks and alerts": "uptime-kuma gatus healthchecks changedetection alertmanager vmalert "
    "beszel statping statping-ng checkmate kener zabbix icinga icinga2 nagios checkmk check-mk-raw "
    "librenms smokeping scrutiny speedtest-tracker",
    "collection of metrics or logs": "prometheus victoria-metrics victoria-logs vmagent netdata "
    "thanos mimir loki tempo pushgateway exporter cadvisor telegraf promtail alloy graylog "
    "opentelemetry-collector",
    "home automation": "home-assistant homeassistant openhab domoticz iobroker homebridge node-red "
    "zigbee2mqtt zwave-js-ui zwavejs2mqtt esphome frigate scrypted mosquitto emqx evcc",
    "IRC connections": "thelounge znc",
    "downloads": "sonarr radarr lidarr qbittorrent transmission sabnzbd pinchflat",
    "file synchronization": "syncthing",
}
#: What other apps do between requests.
_BACKGROUND_WORK = {
    **_ESSENTIAL_WORK,
    "scheduled workflows": "n8n huginn activepieces automatisch airflow postiz",
    "federation": "mastodon pixelfed peertube gotosocial synapse lemmy mobilizon",
    "document imports": "paperless",
    "GitOps updates": "portainer",
    "alert rules": "grafana",
    "feed updates": "freshrss miniflux tt-rss",
    "background jobs": "nextcloud immich-server gitlab-ce gitlab-ee jenkins discourse",
    "mirrors and scheduled Actions": "forgejo gitea",
    "mail campaigns": "listmonk mautic keila mailtrain",
}
#: Apps that other services connect to, although they also have a web interface.
_BACKEND_IMAGES = "mailhog mailpit maildev jaeger zipkin minio ollama gotenberg"
#: Apps that write their users' files to disk, even if they have a database.
_UPLOAD_IMAGES = (
    "bookstack wordpress ghost drupal joomla mediawiki dokuwiki xwiki hedgedoc outline docmost "
    "nextcloud owncloud seafile filebrowser paperless immich-server photoprism forgejo gitea gogs "
    "vaultwarden radicale baikal mealie vikunja planka kanboard redmine mattermost discourse "
    "directus strapi memos"
)


def _word_search(words: str) -> re.Pattern[str]:
    return re.compile(rf"(?<![a-z])(?:{'|'.join(words.split())})(?![a-z])", re.IGNORECASE)


_BACKGROUND_PATTERNS = {work: _word_search(words) for work, words in _BACKGROUND_WORK.items()}
_BACKEND_IMAGE = _word_search(_BACKEND_IMAGES)
_UPLOAD_IMAGE = _word_search(_UPLOAD_IMAGES)
_LOGIN_PORTAL = _word_search(_LOGIN_PORTALS)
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
    if memory_store(service.arguments) and not is_web:
        role = Role.KEY_VALUE_STORE
    if (
        role is Role.PROXY
        or is_traefik(service)
        or (image in _WEB_SERVERS and service.published_ports)
    ):
        return Role.PROXY
    if role not in STORES and any(map(_LOGIN_PORTAL.search, image_path(service.image)[-2:])):
        return Role.FORWARD_AUTH
    if background_work(item) in _ESSENTIAL_WORK:
        return Role.ALWAYS_ON
    if is_web:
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


def is_web_server(item: InventoryItem) -> bool:
    return image_name(item.description.image) in (*_WEB_SERVERS, *_OTHER_REVERSE_PROXIES)


def stores_uploads(item: InventoryItem) -> bool:
    return bool(_UPLOAD_IMAGE.search(image_name(item.description.image)))


def background_work(item: InventoryItem) -> str:
    """Return what the app is known to do between requests, or an empty string."""
    name = image_name(item.description.image)
    if name.endswith("-admin"):
        return ""
    return next((work for work, words in _BACKGROUND_PATTERNS.items() if words.search(name)), "")
