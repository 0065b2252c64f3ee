"""Verifies the signature of a webhook."""

import asyncio
import json
import math
import re
import time
from dataclasses import dataclass, field
from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from ._call import Call
from ._errors import InvalidWebhook, require
from ._runtime import spawn
from ._transport import Transport
from ._wire import from_base64url

_SIGNATURE = re.compile(r"t=(\d{1,15}),kid=([^,]+),ed25519=([\w-]{86})", re.ASCII)
# Bounds the time in which a captured request can be replayed.
_TOLERANCE = 300
# Bounds the time for which a withdrawn key is accepted.
_MAX_KEY_AGE = 300
# Anyone can send an unknown key id, so fetches start at least this far apart, also after a failure.
_FETCH_INTERVAL = 10


@dataclass(frozen=True)
class Webhook:
    """A verified webhook. `body` is its JSON, which includes the wake token."""

    subscription: str
    generation: int
    body: dict[str, Any] = field(repr=False)


class Verifier:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._keys: dict[str, Ed25519PublicKey] = {}
        self._fetch: asyncio.Task[None] | None = None
        self._loaded_at = self._fetched_at = -math.inf

    async def verify(self, subscription: str, header: str | None, body: bytes | str) -> Webhook:
        require(isinstance(body, bytes | str), "body must be the bytes of the request, not parsed JSON")
        body = body.encode(errors="replace") if isinstance(body, str) else body
        if not (match := _SIGNATURE.fullmatch(header or "")):
            raise _invalid("Webhook-Signature is missing or malformed")
        timestamp, kid, signature = match.groups()
        if abs(time.time() - int(timestamp)) > _TOLERANCE:
            raise _invalid(f"the timestamp is more than {_TOLERANCE} s from the current time")
        if not (key := await self._key(kid)):
            raise _invalid("the signing key is unknown")
        try:
            key.verify(from_base64url(signature), f"{timestamp}.".encode() + body)
        except InvalidSignature:
            raise _invalid("the signature does not match the body") from None
        fields = json.loads(body)
        # One key signs for all subscriptions, including those of other clients.
        if fields["subscription_id"] != subscription:
            raise _invalid("the webhook belongs to another subscription")
        return Webhook(subscription, fields["generation"], fields)

    async def _key(self, kid: str) -> Ed25519PublicKey | None:
        now = time.monotonic()
        if kid not in self._keys or now - self._loaded_at > _MAX_KEY_AGE:
            if not self._fetch or (self._fetch.done() and now - self._fetched_at > _FETCH_INTERVAL):
                # It outlives a cancelled caller, but not the client.
                self._fetch = spawn(self._transport.operate(self._load))
                self._fetched_at = now
            await asyncio.shield(self._fetch)
        return self._keys.get(kid)

    async def _load(self) -> None:
        response = await self._transport.send(Call("GET", "/v1/stream/__ds/jwks.json", is_anonymous=True))
        keys = [key for key in response.json()["keys"] if key.get("crv") == "Ed25519"]
        self._keys = {key["kid"]: Ed25519PublicKey.from_public_bytes(from_base64url(key["x"])) for key in keys}
        self._loaded_at = time.monotonic()


def _invalid(reason: str) -> InvalidWebhook:
    return InvalidWebhook("invalid_webhook", reason)
