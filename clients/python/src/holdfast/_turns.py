"""Notices webhook receivers that do not accept a partly handled wake.

They roll back if `failed` has an entry, or omit `acks`. The stream then comes again at the same offset. Another turn
would never advance it, so that wake has no time limit.
"""

from collections.abc import Iterable
from typing import Any

# Forgetting a stream costs only another repetition.
_MAX_STREAMS = 4096
# Not per client, because a receiver may create one for each request. Only the I/O thread uses it.
_unfinished: set[tuple[object, ...]] = set()


def _keys(subscription: str, streams: Iterable[dict[str, Any]]) -> set[tuple[object, ...]]:
    return {(subscription, stream["path"], stream.get("incarnation"), stream["acked_offset"]) for stream in streams}


def record_unfinished(subscription: str, streams: Iterable[dict[str, Any]]) -> None:
    if len(_unfinished) > _MAX_STREAMS:
        _unfinished.clear()
    _unfinished.update(_keys(subscription, streams))


def take_repeated(subscription: str, streams: Iterable[dict[str, Any]]) -> bool:
    """Whether the progress of a turn was lost. It is true only once: a whole wake may exceed a proxy's timeout."""
    repeated = _keys(subscription, streams) & _unfinished
    _unfinished.difference_update(repeated)
    return bool(repeated)
