"""The options that Traefik 2.11 to 3.7 accepts in the labels of HTTP routes. Pure.

They follow `pkg/config/dynamic` in Traefik's source. An option that is missing here prevents a
copy, because one unknown option makes Traefik reject the provider's whole document.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

#: Like `(3, 7, 1)`. A shorter one, like `(3,)`, stands for its latest release.
type Version = tuple[int, ...]


class Scalar(Enum):
    """A type whose value is in one label. The values are for messages."""

    TEXT = "text"
    BOOLEAN = "true or false"
    INTEGER = "a whole number"
    DURATION = "a duration like 10s"
    LIST = "a comma-separated list"


class Section:
    """Named options, each with its type."""

    def __init__(self, **options: Kind) -> None:
        #: The usual spelling and the type, by lowercase name.
        self.options = {name.lower(): (name, kind) for name, kind in options.items()}


class Switch(Section):
    """A section that `true` enables with its defaults, and any other value disables."""


class MapOf(NamedTuple):
    """Entries with names that the user chooses."""

    entry: Kind


class ListOf(NamedTuple):
    """Indexed sections, like `domains[0]`."""

    item: Section


class Untyped:
    """A plugin's options, which Traefik passes on as text."""


class Since(NamedTuple):
    """An option that older versions reject."""

    version: Version
    kind: Kind
    #: The first release of Traefik 2 with the option, if there is one.
    backport: Version | None = None
    #: The type in older versions, if they have the option in another form.
    before: Kind | None = None

    def is_in(self, version: Version) -> bool:
        first = self.backport if self.backport and version[:1] == (2,) else self.version
        return version >= first[: len(version)]


type Kind = Scalar | Section | MapOf | ListOf | Untyped | Since

TEXT = Scalar.TEXT
BOOLEAN = Scalar.BOOLEAN
INTEGER = Scalar.INTEGER
DURATION = Scalar.DURATION
LIST = Scalar.LIST

ROUTER = Section(
    rule=TEXT,
    ruleSyntax=Since((3, 0), TEXT),
    priority=INTEGER,
    entryPoints=LIST,
    middlewares=LIST,
    service=TEXT,
    tls=Switch(options=TEXT, certResolver=TEXT, domains=ListOf(Section(main=TEXT, sans=LIST))),
    observability=Since(
        (3, 3),
        Section(
            accessLogs=BOOLEAN, metrics=BOOLEAN, tracing=BOOLEAN, traceVerbosity=Since((3, 5), TEXT)
        ),
    ),
)

_COOKIE = Switch(
    name=TEXT,
    secure=BOOLEAN,
    httpOnly=BOOLEAN,
    sameSite=TEXT,
    maxAge=Since((3, 0), INTEGER),
    path=Since((3, 3), TEXT),
    domain=Since((3, 4), TEXT),
)
_HEALTH_CHECK = Section(
    scheme=TEXT,
    mode=Since((3, 0), TEXT),
    path=TEXT,
    method=TEXT,
    status=Since((3, 0), INTEGER),
    port=INTEGER,
    interval=DURATION,
    unhealthyInterval=Since((3, 5), DURATION),
    timeout=DURATION,
    hostname=TEXT,
    followRedirects=BOOLEAN,
    headers=MapOf(TEXT),
)
SERVICE = Section(
    middlewares=Since((3, 7), LIST),
    loadBalancer=Section(
        server=Section(
            port=TEXT,
            scheme=TEXT,
            url=Since((3, 4), TEXT),
            weight=Since((3, 0), INTEGER),
            preservePath=Since((3, 4), BOOLEAN),
        ),
        sticky=Switch(cookie=_COOKIE),
        strategy=Since((3, 4), TEXT),
        healthCheck=_HEALTH_CHECK,
        passiveHealthCheck=Since(
            (3, 6), Section(failureWindow=DURATION, maxFailedAttempts=INTEGER)
        ),
        passHostHeader=BOOLEAN,
        responseForwarding=Section(flushInterval=DURATION),
        serversTransport=TEXT,
    ),
)

_AUTH = Section(users=LIST, usersFile=TEXT, realm=TEXT, removeHeader=BOOLEAN, headerField=TEXT)
_IP_STRATEGY: dict[str, Kind] = {
    "depth": INTEGER,
    "excludedIPs": LIST,
    "ipv6Subnet": Since((3, 2), INTEGER),
}
_SOURCE_CRITERION = Section(
    ipStrategy=Section(**_IP_STRATEGY), requestHeaderName=TEXT, requestHost=BOOLEAN
)
_CLIENT_TLS: dict[str, Kind] = {
    "ca": TEXT,
    "cert": TEXT,
    "key": TEXT,
    "insecureSkipVerify": BOOLEAN,
}
_ISSUER = dict.fromkeys(
    (
        "country",
        "province",
        "locality",
        "organization",
        "commonName",
        "serialNumber",
        "domainComponent",
    ),
    BOOLEAN,
)
_HEADERS = Section(
    customRequestHeaders=MapOf(TEXT),
    customResponseHeaders=MapOf(TEXT),
    accessControlAllowCredentials=BOOLEAN,
    accessControlAllowHeaders=LIST,
    accessControlAllowMethods=LIST,
    accessControlAllowOriginList=LIST,
    accessControlAllowOriginListRegex=LIST,
    accessControlExposeHeaders=LIST,
    accessControlMaxAge=INTEGER,
    addVaryHeader=BOOLEAN,
    allowedHosts=LIST,
    hostsProxyHeaders=LIST,
    sslProxyHeaders=MapOf(TEXT),
    stsSeconds=INTEGER,
    stsIncludeSubdomains=BOOLEAN,
    stsPreload=BOOLEAN,
    forceSTSHeader=BOOLEAN,
    frameDeny=BOOLEAN,
    customFrameOptionsValue=TEXT,
    contentTypeNosniff=BOOLEAN,
    browserXssFilter=BOOLEAN,
    customBrowserXSSValue=TEXT,
    contentSecurityPolicy=TEXT,
    contentSecurityPolicyReportOnly=Since((3, 1), TEXT),
    publicKey=TEXT,
    referrerPolicy=TEXT,
    permissionsPolicy=TEXT,
    isDevelopment=BOOLEAN,
    featurePolicy=TEXT,
    sslRedirect=BOOLEAN,
    sslTemporaryRedirect=BOOLEAN,
    sslHost=TEXT,
    sslForceHost=BOOLEAN,
)
_FORWARD_AUTH = Section(
    address=TEXT,
    tls=Section(**_CLIENT_TLS, caOptional=BOOLEAN),
    trustForwardHeader=BOOLEAN,
    authResponseHeaders=LIST,
    authResponseHeadersRegex=TEXT,
    authRequestHeaders=LIST,
    addAuthCookiesToResponse=Since((3, 0), LIST),
    headerField=Since((3, 2), TEXT),
    forwardBody=Since((3, 3), BOOLEAN),
    maxBodySize=Since((3, 3), INTEGER),
    preserveLocationHeader=Since((3, 3), BOOLEAN),
    preserveRequestMethod=Since((3, 4), BOOLEAN),
    maxResponseBodySize=Since((3, 6, 9), INTEGER, backport=(2, 11, 38)),
    authSigninURL=Since((3, 7), TEXT),
)
_REDIS = Section(
    endpoints=LIST,
    tls=Section(**_CLIENT_TLS),
    username=TEXT,
    password=TEXT,
    db=INTEGER,
    poolSize=INTEGER,
    minIdleConns=INTEGER,
    maxActiveConns=INTEGER,
    readTimeout=DURATION,
    writeTimeout=DURATION,
    dialTimeout=DURATION,
)
MIDDLEWARE = Section(
    addPrefix=Section(prefix=TEXT),
    basicAuth=_AUTH,
    buffering=Section(
        maxRequestBodyBytes=INTEGER,
        memRequestBodyBytes=INTEGER,
        maxResponseBodyBytes=INTEGER,
        memResponseBodyBytes=INTEGER,
        retryExpression=TEXT,
    ),
    chain=Section(middlewares=LIST),
    circuitBreaker=Section(
        expression=TEXT,
        checkPeriod=DURATION,
        fallbackDuration=DURATION,
        recoveryDuration=DURATION,
        responseCode=Since((3, 0), INTEGER),
    ),
    compress=Switch(
        excludedContentTypes=LIST,
        includedContentTypes=Since((3, 0), LIST),
        minResponseBodyBytes=INTEGER,
        defaultEncoding=Since((3, 0, 2), TEXT),
        encodings=Since((3, 2), LIST),
    ),
    contentType=Since((3, 0), Switch(autoDetect=BOOLEAN), before=Section(autoDetect=BOOLEAN)),
    digestAuth=_AUTH,
    encodedCharacters=Since(
        (3, 7),
        Section(
            allowEncodedSlash=BOOLEAN,
            allowEncodedBackSlash=BOOLEAN,
            allowEncodedNullCharacter=BOOLEAN,
            allowEncodedSemicolon=BOOLEAN,
            allowEncodedPercent=BOOLEAN,
            allowEncodedQuestionMark=BOOLEAN,
            allowEncodedHash=BOOLEAN,
        ),
    ),
    errors=Section(
        status=LIST,
        service=TEXT,
        query=TEXT,
        statusRewrites=Since((3, 4), MapOf(INTEGER)),
        errorRequestHeaders=Since((3, 6, 15), LIST, backport=(2, 11, 44)),
    ),
    forwardAuth=_FORWARD_AUTH,
    grpcWeb=Since((3, 0), Section(allowOrigins=LIST)),
    headers=_HEADERS,
    inFlightReq=Section(amount=INTEGER, sourceCriterion=_SOURCE_CRITERION),
    ipAllowList=Section(
        sourceRange=LIST,
        ipStrategy=Switch(**_IP_STRATEGY),
        rejectStatusCode=Since((3, 0), INTEGER),
    ),
    ipWhiteList=Section(sourceRange=LIST, ipStrategy=Switch(**_IP_STRATEGY)),
    passTLSClientCert=Section(
        pem=BOOLEAN,
        info=Section(
            notAfter=BOOLEAN,
            notBefore=BOOLEAN,
            sans=BOOLEAN,
            serialNumber=BOOLEAN,
            subject=Section(**_ISSUER, organizationalUnit=BOOLEAN),
            issuer=Section(**_ISSUER),
        ),
    ),
    plugin=MapOf(Untyped()),
    rateLimit=Section(
        average=INTEGER,
        period=DURATION,
        burst=INTEGER,
        sourceCriterion=_SOURCE_CRITERION,
        redis=Since((3, 4), _REDIS),
    ),
    redirectRegex=Section(regex=TEXT, replacement=TEXT, permanent=BOOLEAN),
    redirectScheme=Section(scheme=TEXT, port=TEXT, permanent=BOOLEAN),
    replacePath=Section(path=TEXT),
    replacePathRegex=Section(regex=TEXT, replacement=TEXT),
    retry=Section(
        attempts=INTEGER,
        initialInterval=DURATION,
        timeout=Since((3, 7), DURATION),
        maxRequestBodyBytes=Since((3, 7), INTEGER),
        status=Since((3, 7), LIST),
        disableRetryOnNetworkError=Since((3, 7), BOOLEAN),
        retryNonIdempotentMethod=Since((3, 7), BOOLEAN),
    ),
    stripPrefix=Section(prefixes=LIST, forceSlash=BOOLEAN),
    stripPrefixRegex=Section(regex=LIST),
)

HTTP = Section(routers=MapOf(ROUTER), services=MapOf(SERVICE), middlewares=MapOf(MIDDLEWARE))
