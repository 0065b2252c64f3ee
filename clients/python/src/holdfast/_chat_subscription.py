"""Sets up the subscription that hands the questions of chats to workers or to a webhook."""

from ._call import Call
from ._errors import Conflict
from ._subscription import AsyncSubscription
from ._transport import Transport
from ._wire import subscription_path

# Only with `max_attempts` does the server isolate a question that crashes its worker, which would otherwise use up the
# attempts of that worker's other answers. The limit is never reached, because a parked chat would leave its answers
# open. Webhooks get none: two restarts of their receiver would make all its answers wait for each other.
WORKER_MAX_ATTEMPTS = 1_000_000


async def subscribe_to_chats(transport: Transport, name: str, pattern: str, url: str | None) -> None:
    """Creates the subscription, or checks that the existing one is suitable. It never changes one."""
    wake_stream = None if url else f"wake/{name}"
    try:
        await AsyncSubscription(transport, name).create(
            pattern=pattern,
            wake_stream=wake_stream,
            webhook=url,
            start="earliest",
            fork_start="fork_offset",
            concurrency=256,
            lease=10,
            max_attempts=None if url else WORKER_MAX_ATTEMPTS,
        )
    except Conflict as error:
        if error.code != "SUBSCRIPTION_ALREADY_EXISTS":
            raise
        response = await transport.send(Call("GET", subscription_path(name)))
        existing = response.json()
        # These decide which questions arrive, and where. An operator may tune everything else.
        for field, actual, expected in (
            ("pattern", existing.get("pattern"), pattern),
            ("webhook.url", (existing.get("webhook") or {}).get("url"), url),
            ("fork_start", existing.get("fork_start", "earliest"), "fork_offset"),
        ):
            if actual != expected:
                problem = f"the subscription {name} has {field} {actual!r} instead of {expected!r}"
                conflict = Conflict(error.code, f"{problem}; update or delete it, or pass another subscription")
                conflict.status = error.status
                raise conflict from None
