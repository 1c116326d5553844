"""Answers `funker.page`, which says how functions are, and `funker.sign-in`.

    funker.call("funker.page", do="functions")

The page and `funker ls` ask here, so both say the same. Every key may ask: the answers have only
the functions that the key may call. The rest needs the same rights as `funker.fleet`.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from pydantic import Field

from funker.client.call_encoding import answer, request
from funker.client.transport.event_loop import LoopTransport
from funker.jobs.api.responses import accepts_gzip, as_result, json_answer
from funker.jobs.dashboard import sign_in_codes
from funker.jobs.dashboard.overview import FRESH_S, FunctionStates, Sees
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.records import HistoryQuery
from funker.jobs.history.rollup_store import MinutesStore
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.errors import (
    CallError,
    FunctionNotFound,
    FunkerError,
    RouterUnavailable,
    Unauthorized,
)
from funker.protocol.http_tokens import FOR_APP
from funker.protocol.key_permissions import CONTROL, FLEET, JOBS, covers
from funker.protocol.messages import Call, Result
from funker.protocol.status import CallRecord
from funker.service.builtin_request import Request, read_request
from funker.spec.canary import LABEL as CANARY
from funker.spec.labels import read_policies
from funker.spec.signature import LABEL as PARAMETERS
from funker.spec.signature import read as read_signature
from funker.telemetry.function_conditions import is_stopped
from funker.telemetry.latency_regression import OWN, QUEUE, Counts
from funker.telemetry.payload_samples import CallContents
from funker.telemetry.rollups import MINUTE_S, RECENT_MIN, START, CallMinute, quantile_ms

#: Points of a graph. Over a longer time, a point stands for several minutes.
POINTS = 180
#: Seconds for `funker.fleet` to answer, and for which the answer is used again.
FLEET_S, KNOWN_S = 5.0, 5.0
#: Seconds between two new answers. Each costs the engine a list of all services.
NEW_S = 0.2
#: Seconds until a call that has just ended is stored.
STORED_S = 2.0
#: Characters of an input or an error in a list of calls.
BRIEF = 200
#: Seconds that count for a function's slowest calls.
SLOWEST_S = 3600.0


class Page:
    """Answers calls of `funker.page`. Not thread-safe."""

    def __init__(
        self,
        states: FunctionStates,
        minutes: MinutesStore,
        history: CallHistory,
        store_thread: StoreThread,
        router: LoopTransport,
    ) -> None:
        self.states = states
        self.minutes = minutes
        self.history = history
        self.store_thread = store_thread
        self._router = router
        #: The last lists of functions, for all who ask at the same time.
        self.lists: dict[tuple[float, tuple[str, ...], bool], Result] = {}
        #: Answers of `funker.fleet`, each with its time.
        self._answers: dict[tuple[str, str, int | None], tuple[float, Any]] = {}

    async def __call__(self, call: Call) -> object:
        """Raises `FunkerError`."""
        kind, fields = read_request(call, REQUESTS)
        grants = await self.history.grants(call.caller)
        asker = Asker(call.caller, tuple(grants), accepts_gzip(call))
        try:
            answer = await kind(**fields).answer(self, asker)
        except NoSuchCall as error:
            if call.http is None:
                raise
            said = {"error": "not_found", "message": error.message, "hint": error.hint}
            return json_answer(404, said)
        return answer if isinstance(answer, Result) else as_result(answer, compress=asker.gzip)

    async def sign_in(self, call: Call) -> object:
        """Answer `funker.sign-in`: `{"do": "sign_in", "code": …}`. Raises `FunkerError`."""
        kind, fields = read_request(call, {SignIn.do: SignIn})
        token = await self.store_thread.run(
            lambda store: sign_in_codes.take(store, kind(**fields).code)
        )
        if token is not None:
            return {"token": token}
        refused = {"error": "refused", "message": "this address has been used, or is too old"}
        return json_answer(403, refused | {"hint": "`funker open` makes a new one."})

    async def fleet(
        self, do: str, name: str = "", *, version: int | None = 0, is_new: bool = False
    ) -> Any:
        """Ask `funker.fleet` about a function. The answer may be `KNOWN_S` old, but is for this
        `version`.

        Returns None if the reconciler doesn't answer, or doesn't know the function.
        """
        key, now = (do, name, version), time.monotonic()
        at, known = self._answers.get(key, (-math.inf, None))
        if is_new:  # all who ask meanwhile share the next answer
            await asyncio.sleep(at + NEW_S - now)
            at, known = self._answers.get(key, (-math.inf, None))
        if now < at + (0 if is_new else KNOWN_S):
            return known
        now = time.monotonic()
        fields = {"do": do, **({"name": name} if name else {})}
        try:
            call = request(FLEET, json.dumps(fields).encode(), deadline=FLEET_S)
            known = answer(await self._router.run_routed(call))
        except CallError:
            known = None
        recent = {key: each for key, each in self._answers.items() if now < each[0] + KNOWN_S}
        self._answers = {**recent, key: (now, known)}
        return known


class SignIn(Request):
    """Return the token of a key for a code. The code works once."""

    do = "sign_in"
    code: str = Field(max_length=100)


class Asker(NamedTuple):
    """Who asks, and what this key's owner may call."""

    name: str
    grants: tuple[str, ...]
    #: Whether compressed answers are welcome.
    gzip: bool

    def sees(self, function: str) -> bool:
        return covers(self.grants, function)


class PageRequest(Request):
    async def answer(self, page: Page, asker: Asker) -> object:
        """Raises `FunkerError`."""
        raise NotImplementedError


class Invite(PageRequest):
    """Return a code with which the page gets a token, once and within a minute."""

    do = "invite"
    token: str = Field(min_length=1, max_length=200, repr=False)

    async def answer(self, page: Page, asker: Asker) -> object:
        if self.token.startswith(FOR_APP):
            raise Unauthorized(f"the key {asker.name} may not invite people to apps")
        code = await page.store_thread.run(lambda store: sign_in_codes.add(store, self.token))
        return {"code": code}


class InviteToApp(PageRequest):
    """Return a code that signs a key's owner in to an app, once. Only for the command line."""

    do = "invite_to_app"
    #: The SHA-256 of the key's token.
    credential: str = Field(pattern="^[0-9a-f]{64}$")
    lasts: float = Field(gt=0, le=30 * 86_400)

    async def answer(self, page: Page, asker: Asker) -> object:
        if asker.name not in ("", CONTROL):
            raise Unauthorized(f"the key {asker.name} may not invite people to apps")
        text = FOR_APP + self.credential
        code = await page.store_thread.run(lambda store: sign_in_codes.add(store, text, self.lasts))
        return {"code": code}


class Me(PageRequest):
    """Describe the caller's key: its name, and what the page may offer."""

    do = "me"

    async def answer(self, page: Page, asker: Asker) -> object:
        may_fleet = asker.sees(FLEET)
        info = await page.fleet("info")
        return {
            "name": asker.name,
            "backend": (info or {}).get("backend", ""),
            "may": {
                "all": "*" in asker.grants,
                "jobs": asker.sees(JOBS),
                "fleet": may_fleet,
                "deploy": may_fleet and bool(info and info["remote_deploy"]),
            },
        }


class Functions(PageRequest):
    """List functions, each with its figures and its troubles, the worst first."""

    do = "functions"
    #: Whether the answer may not be a second old, which is good enough for pages.
    new: bool = False

    async def answer(self, page: Page, asker: Asker) -> object:
        states, sees = await page.states.read(is_new=self.new), asker.sees
        key = (states.at, asker.grants, asker.gzip)
        if key not in page.lists:
            found = [states.describe(name, sees) for name in sorted(states.functions) if sees(name)]
            value = {"at": round(states.at, 1), "functions": found}
            answer = as_result(value, compress=asker.gzip, good_for_s=round(FRESH_S))
            recent = {each: list for each, list in page.lists.items() if each[0] == states.at}
            page.lists = {**recent, key: answer}
        return page.lists[key]


class Tools(PageRequest):
    """List the functions for language models, each with the label that describes it."""

    do = "tools"
    new: bool = False

    async def answer(self, page: Page, asker: Asker) -> object:
        if (known := await page.fleet("ls", is_new=self.new)) is None:
            raise RouterUnavailable("the reconciler doesn't answer", hint="`funker up` starts it.")
        return [
            {
                "name": each["name"],
                "label": labels[PARAMETERS],
                "is_idempotent": read_policies(labels).calls.idempotent,
            }
            for each in known
            if asker.sees(each["name"])
            and read_signature(labels := each["labels"]).is_tool
            and CANARY not in labels
        ]


class Function(PageRequest):
    """Describe a function, with its figures over the last `minutes`.

    Keys for `funker.fleet` also get its versions and settings.
    """

    do = "function"
    name: str
    minutes: int = Field(default=60, ge=1, le=7 * 24 * 60)

    async def answer(self, page: Page, asker: Asker) -> object:
        states, sees = await page.states.read(), asker.sees
        name = self.name
        if name not in states.functions:  # the function may be new
            states = await page.states.read(is_new=True)
        if name not in states.functions or not sees(name):
            raise FunctionNotFound(f"there is no function {name}", function=name)
        until = int(states.at // MINUTE_S) * MINUTE_S
        kept = await page.history.read(
            lambda: page.minutes.since(until - self.minutes * MINUTE_S, name)
        )
        now = [each for each in kept if each.at >= until - RECENT_MIN * MINUTE_S]
        spent = {part: ms for part, ms in Counts.of(now).spent.items() if _is_shown(part, sees)}
        scaling, version = states.functions[name].scaling or {}, states.functions[name].version
        known = await page.fleet("inspect", name, version=version) or {}
        found = {
            **states.describe(name, sees),
            "minutes": _series(kept, until, self.minutes),
            "spent": spent,
            "callers": [*filter(sees, states.callers(name))],
            "scaling": scaling.get("reason", ""),
            "is_stopped": is_stopped(states.functions[name]),
            "signature": read_signature(known.get("labels", {})).to_json(),
            "failed": await self._first(page, asker, failed=True),
            "slowest": await self._first(page, asker, slowest=True, since=states.at - SLOWEST_S),
        }
        if asker.sees(FLEET):
            found["versions"] = await page.fleet("versions", name, version=version) or []
            found["settings"] = _settings(known) if known else None
        return found

    async def _first(self, page: Page, asker: Asker, **wanted: Any) -> str | None:
        query = HistoryQuery(limit=1, **wanted)
        found = await page.history.find(query, function=self.name, grants=asker.grants)
        return found["calls"][0]["id"] if found["calls"] else None


def _is_shown(part: str, sees: Sees) -> bool:
    return part in (OWN, QUEUE, START) or sees(part)


def _series(kept: Sequence[CallMinute], until: int, minutes: int) -> dict[str, Any]:
    """Return the figures of whole minutes as lists of points."""
    step = math.ceil(minutes / POINTS) * MINUTE_S
    first = until - minutes * MINUTE_S
    points: list[list[CallMinute]] = [[] for _ in range(first, until, step)]
    for each in kept:
        if first <= each.at < until:
            points[(each.at - first) // step].append(each)
    counts = [Counts.of(each) for each in points]
    return {
        "first": first,
        "step_s": step,
        "calls": [each.calls for each in counts],
        "errors": [each.errors for each in counts],
        "median_ms": [quantile_ms(each.took, 0.5) for each in counts],
        "p95_ms": [quantile_ms(each.took, 0.95) for each in counts],
    }


def _settings(known: Mapping[str, Any]) -> dict[str, Any]:
    """Return what people ask for most, from an answer of `funker.fleet`."""
    config = known["config"]
    scale = config.get("scale") or {}
    return {
        "image": known["image"],
        "min": scale.get("min", known["replicas"]),
        "max": scale.get("max", known["replicas"]),
        "pinned": bool(config.get("pinned")),
        "timeout_s": (config.get("settings") or {}).get("timeout"),
        "isolation": config.get("isolation"),
        "public": known["public"],
        "http": known.get("http") or {},
        "schedule": (config.get("triggers") or {}).get("schedule") or "",
        "subscribe": (config.get("triggers") or {}).get("subscribe") or [],
        "variables": sorted(known["env"]),
        "secrets": known["secrets"],
    }


class Calls(PageRequest):
    """List ended calls, the latest or the slowest first. `after` is the last one before."""

    do = "calls"
    function: str = ""
    failed: bool = False
    slowest: bool = False
    since: float = 0.0
    until: float = 0.0
    after: str = Field(default="", pattern="^([0-9a-f]{32})?$")
    limit: int = Field(default=20, ge=1, le=200)

    async def answer(self, page: Page, asker: Asker) -> object:
        wanted = self.model_dump(exclude={"function"})
        found = await page.history.find(
            HistoryQuery(**wanted), function=self.function, grants=asker.grants
        )
        records = [CallRecord.from_json(each) for each in found["calls"]]
        contents = await page.history.contents([each.id for each in records], grants=asker.grants)
        return [_brief(each, contents.get(each.id)) for each in records]


def _brief(record: CallRecord, contents: CallContents | None) -> dict[str, Any]:
    given = (contents.input or contents.query) if contents else ""
    return {
        "id": record.id,
        "function": record.function,
        "outcome": record.outcome,
        "message": (record.message or "").strip().partition("\n")[0][:BRIEF],
        "parent": record.parent or "",
        "began": round((record.at or 0.0) - record.took_ms / 1000, 3),
        "took_ms": record.took_ms,
        "queue_ms": record.queue_ms or 0,
        "cold_ms": record.cold_ms or 0,
        "input": given[:BRIEF],
    }


class OneCall(PageRequest):
    """Describe a call and those that belong to it, with the beginnings of input and answer.

    A call that has just ended is stored a moment later, so the answer waits for it.
    """

    do = "call"
    id: str = Field(pattern="^[0-9a-f]{4,32}$")

    async def answer(self, page: Page, asker: Asker) -> object:
        give_up, found = time.monotonic() + STORED_S, None
        while True:
            if record := await page.history.find_one(self.id, grants=asker.grants):
                contents = await page.history.contents([record.id], grants=asker.grants)
                found = contents.get(record.id)
            is_new = record is None or time.time() < (record.at or 0.0) + STORED_S
            if found or not is_new or time.monotonic() > give_up:
                break
            await asyncio.sleep(STORED_S / 10)
        if record is None:
            raise NoSuchCall(
                f"the call {self.id} isn't on record",
                hint="Ended calls are kept for a week.",
            )
        tree = await page.history.tree(record.id, grants=asker.grants)
        return {
            **record.to_json(),
            "took_ms": record.took_ms,
            "contents": found and found._asdict(),
            "tree": [_brief(each, None) for each in tree],
        }


class NoSuchCall(FunkerError):
    """No such call is stored, or the caller may not see it."""


REQUESTS: Mapping[str, type[PageRequest]] = {
    kind.do: kind for kind in (Me, Tools, Invite, InviteToApp, Functions, Function, Calls, OneCall)
}
