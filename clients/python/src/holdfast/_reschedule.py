"""Makes the server forget the failures and the delay of a job."""

import asyncio

from ._call import Call
from ._errors import HoldfastError
from ._runtime import log
from ._seq import JobAddress
from ._transport import Transport
from ._wire import subscription_path

# Covers an election.
_RETRY_TIME = 3
# A wake that is about to end takes a round trip for that, unless its worker has died.
_PAUSES = (0.05, 0.15, 0.3, 0.5, 1)


async def reschedule(transport: Transport, job: JobAddress, after_wake: int | None = None) -> None:
    """`after_wake` is the generation of a wake that is about to delay the job. An earlier request would have no effect.

    It raises no error: the caller's own work does not depend on it, and its client may lack the permission.
    """
    retry_time = min(_RETRY_TIME, transport.settings.retry_time)
    try:
        path = subscription_path(job.subscription)
        if after_wake is not None:
            await _await_end_of_wake(transport, path, after_wake, retry_time)
        await transport.send(Call("POST", f"{path}/retry", body={"streams": [job.stream]}, retry_time=retry_time))
    except HoldfastError as error:
        log.info("the job of %r keeps its schedule: %s", job.stream, error)


async def _await_end_of_wake(transport: Transport, path: str, generation: int, retry_time: float) -> None:
    for pause in _PAUSES:
        status = await transport.send(Call("GET", f"{path}/status", retry_time=retry_time))
        if all(wake["generation"] != generation for wake in status.json()["wakes"]):
            return
        await asyncio.sleep(pause)
