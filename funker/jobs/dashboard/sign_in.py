"""Invitations, and `funker.sign-in`, which exchanges their codes for tokens."""

from __future__ import annotations

from pydantic import Field

from funker.jobs.api.responses import json_response
from funker.jobs.dashboard import sign_in_codes
from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.protocol.errors import (
    Unauthorized,
)
from funker.protocol.http_tokens import APP_CREDENTIAL_PREFIX
from funker.protocol.messages import Call
from funker.service.builtin_request import Request, read_request


class SignIn(Request):
    """Exchange a single-use code for a key's token."""

    do = "sign_in"
    code: str = Field(max_length=100)


class Invite(DashboardRequest):
    """Return a single-use code that the dashboard exchanges for `token`."""

    do = "invite"
    token: str = Field(min_length=1, max_length=200, repr=False)
    #: The code's lifetime in seconds. Only the CLI may extend it.
    lasts: float = Field(default=sign_in_codes.DEFAULT_LIFETIME_S, gt=0, le=86_400)

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        if self.token.startswith(APP_CREDENTIAL_PREFIX):
            raise Unauthorized(f"the key {viewer.name} may not invite users to apps")
        if self.lasts > sign_in_codes.DEFAULT_LIFETIME_S and not viewer.is_operator:
            raise Unauthorized(f"the key {viewer.name} may not create long-lived sign-in links")
        code = await context.store_thread.run(
            lambda store: sign_in_codes.add(store, self.token, self.lasts)
        )
        return {"code": code}


class InviteToApp(DashboardRequest):
    """Return a single-use code that signs a key's owner in to a web app. Only for the CLI."""

    do = "invite_to_app"
    #: The SHA-256 of the key's token.
    credential: str = Field(pattern="^[0-9a-f]{64}$")
    #: The code's lifetime in seconds.
    lasts: float = Field(gt=0, le=30 * 86_400)

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        if not viewer.is_operator:
            raise Unauthorized(f"the key {viewer.name} may not invite users to apps")
        secret = APP_CREDENTIAL_PREFIX + self.credential
        code = await context.store_thread.run(
            lambda store: sign_in_codes.add(store, secret, self.lasts)
        )
        return {"code": code}


async def handle_sign_in(context: DashboardContext, call: Call) -> object:
    """Handle a call of `funker.sign-in`: `{"do": "sign_in", "code": …}`. Raises `FunkerError`."""
    request_class, fields = read_request(call, {SignIn.do: SignIn})
    token = await context.store_thread.run(
        lambda store: sign_in_codes.redeem(store, request_class(**fields).code)
    )
    if token is not None:
        return {"token": token}
    refusal = {"error": "refused", "message": "this link has already been used, or has expired"}
    return json_response(403, refusal | {"hint": "Run `funker open` to get a new one."})
