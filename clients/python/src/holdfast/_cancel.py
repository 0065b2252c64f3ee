"""Stops a response, also one that has not begun or is between two attempts.

A stop also releases the job of the response, which would otherwise keep the later messages of its stream waiting:

1. A worker records the stage `DELAYED` in the response just before it reports the delay. If that finds the response
   closed, it reports none.
2. A stop closes the response on the condition that its `Stream-Seq` is unchanged, so it cannot miss that stage. It
   waits for the report, and then asks the server to end the delay.
"""

from ._call import rejection_code
from ._errors import DELETED, HoldfastError, StreamClosed
from ._reschedule import reschedule
from ._seq import last_attempt_of
from ._writes import Ending, Target, ending_of


async def cancel_existing(target: Target) -> Ending:
    """Closes an existing response, and releases its job."""
    while True:
        try:
            # This obtains the incarnation.
            await target.keep_alive()
            seq = await target.last_seq(retry_time=None)
            last = last_attempt_of(seq)
            # The condition sorts before every later write of an attempt.
            ending = await target.close("cancelled", seq=f"{seq}!" if last and last.job else None)
        except StreamClosed as closed:
            return ending_of(closed.headers)
        except HoldfastError as error:
            if error.code != "stream_seq_conflict":
                raise
            continue
        # An attempt that has not recorded a delay may have died, in which case its job backs off too.
        if last and last.job and ending.close_reason == "cancelled":
            await reschedule(target.transport, last.job, last.delaying_wake)
        return ending


async def cancel_or_create(target: Target, ttl: int | None) -> Ending:
    """Leaves a closed stream under this name, although attempts may create and discard it meanwhile."""
    while True:
        try:
            return await cancel_existing(target)
        except HoldfastError as error:
            if rejection_code(error) not in DELETED:
                raise
        target.incarnation = None
        try:
            reply = await target.create(ttl, None, {"stream-closed": "true", "stream-close-reason": "cancelled"})
            return ending_of(reply.headers)
        except HoldfastError as error:
            if error.code != "stream_exists":
                raise
