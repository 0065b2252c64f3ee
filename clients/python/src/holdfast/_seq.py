"""The `Stream-Seq` of an attempt, which is all the state that a response has besides its output. No I/O.

    FENCE.INDEX.NUMBER.SUBSCRIPTION:STREAM;STAGE

`FENCE.INDEX` is the rank, which orders the attempts. `NUMBER` counts them, and the names identify the job. A stored
response may have only the rank, if a package of 0.5.0 has written it. The TypeScript package has the same format.
"""

import re
from dataclasses import dataclass
from urllib.parse import quote, unquote

# The stages of an attempt after its claim, in bytewise order.
FIRST_APPEND = "+"
USED_TOOL = ","
"""A tool has finished, so no attempt may follow."""
CLOSE = "-"
DELAYED = "delayed"
"""The attempt has failed, and its worker is about to report the delay of the job."""
REFUNDED = "refunded"
"""A shutdown has ended the attempt, which therefore does not count."""

# The server accepts 256 bytes. The rest is for the stage, and for the close of a stop.
_MAX_CLAIM_BYTES = 240
# A fence ends with the generation of its wake.
_GENERATION_DIGITS = 16
_FORMAT = re.compile(r"(f[0-9a-f]{40}\.\d*)(?:\.(\d{1,9})\.(?:([^:;]+):([^:;]+))?;(.*))?", re.ASCII)


@dataclass(frozen=True)
class JobAddress:
    """Where a job comes from."""

    subscription: str
    stream: str


@dataclass(frozen=True)
class LastAttempt:
    """What the last `Stream-Seq` of a response says about its last attempt."""

    rank: str
    count: int
    """The attempts so far. It is 0 if the `Stream-Seq` has only a rank."""
    job: JobAddress | None
    has_used_tool: bool
    delaying_wake: int | None
    """In the stage `DELAYED`: the generation of its wake."""


def fence_of(seq: str) -> str:
    return seq.partition(".")[0]


def claim_seq_of(rank: str, number: int, job: JobAddress | None) -> str:
    """That of a claim, to which the attempt's other writes add their stage. It omits names that do not fit."""
    names = ":".join(quote(name, safe="/!'()*") for name in (job.subscription, job.stream)) if job else ""
    named = f"{rank}.{number}.{names};"
    return named if len(named) <= _MAX_CLAIM_BYTES else f"{rank}.{number}.;"


def last_attempt_of(seq: str) -> LastAttempt | None:
    """Returns `None` if no attempt has written this `Stream-Seq`."""
    if not (match := _FORMAT.match(seq)):
        return None
    rank, number, subscription, stream, stage = match.groups()
    count = int(number or 0) - (stage == REFUNDED)
    job = JobAddress(unquote(subscription), unquote(stream)) if subscription else None
    delaying_wake = int(fence_of(rank)[-_GENERATION_DIGITS:], 16) if stage == DELAYED else None
    # The first append or a stop may have extended that stage.
    has_used_tool = (stage or "").startswith(USED_TOOL)
    return LastAttempt(rank, count, job, has_used_tool, delaying_wake)
