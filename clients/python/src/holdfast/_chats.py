"""All chats below a name, such as those of one user."""

from dataclasses import dataclass
from datetime import datetime, timezone
from urllib.parse import quote

from ._chat_layout import answers_of, bucket_of
from ._chat_log import ChatLog, despite_deletion
from ._chat_turns import LAST, require_count
from ._chat_writes import LINEARIZABLE, ChatCall, delete_streams, run_all
from ._listing import list_all
from ._transport import Transport, operation
from ._wire import is_json

# The most titles that are read at once.
_MAX_READS = 8
# Later than any commit, so that the latest chat has the first cursor.
_MAX_TIME_MS = 10**15 - 1


@dataclass(frozen=True)
class ListedChat:
    name: str
    """The name of its stream."""
    title: str
    last_write_at: datetime
    cursor: str
    """For `after`."""


def _cursor_of(name: str, time_ms: int) -> str:
    encoded = quote(name, safe="!'()*")
    return f"{_MAX_TIME_MS - time_ms}/{encoded}"


class AsyncChats:
    def __init__(self, transport: Transport, name: str) -> None:
        self.name = name.removesuffix("/") if isinstance(name, str) else name
        self._transport = transport
        # With an empty id of a user, the name would be that of the whole bucket.
        bucket_of(self.name)

    @operation
    async def list(self, *, limit: int = LAST, after: str | None = None) -> list[ListedChat]:
        """The chats, latest activity first. `after` is the `cursor` of a chat, which the result then follows."""
        require_count("limit", limit)
        entries = await list_all(self._transport, f"{self.name}/", **LINEARIZABLE)
        times = {name: entry["last_write_at_ms"] for name, entry in entries.items() if is_json(entry["content_type"])}
        ordered = sorted((_cursor_of(name, time_ms), name) for name, time_ms in times.items())
        cursors = dict([(name, cursor) for cursor, name in ordered if cursor > (after or "")][:limit])
        untitled = iter(cursors)
        titles: dict[str, str] = {}

        async def read_titles() -> None:
            for name in untitled:
                titles[name] = await _title_of(ChatCall(self._transport, name))

        await run_all(read_titles() for _ in range(_MAX_READS))
        return [
            ListedChat(name, titles[name], datetime.fromtimestamp(times[name] / 1000, timezone.utc), cursor)
            for name, cursor in cursors.items()
        ]

    @operation
    async def delete(self) -> None:
        """Deletes the chats with all their answers, and a chat that has this name itself."""
        call = ChatCall(self._transport, self.name)
        # The chats go first, so that no worker begins another answer.
        chats = await list_all(self._transport, f"{self.name}/", **LINEARIZABLE)
        await delete_streams(call, [self.name, *chats])
        answers = await list_all(self._transport, answers_of(self.name), **LINEARIZABLE)
        await delete_streams(call, [*answers])


async def _title_of(call: ChatCall) -> str:
    async def read() -> str:
        log = await ChatLog.open(call, 0)
        return await log.title()

    return await despite_deletion(read)
