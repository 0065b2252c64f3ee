"""The conversation that a model gets with a question."""

from . import _json
from ._call import Call
from ._chat_turns import load_turns
from ._transport import Transport
from ._wire import AS_MESSAGES, Message, byte_offset, messages_of, stream_path

Conversation = list[dict[str, str]]


async def conversation_of(transport: Transport, chat: str, question: Message, turns: int) -> Conversation:
    """The question, preceded by those of the last `turns` turns that have an answer."""
    earlier = await _messages_before(transport, chat, question.offset, turns)
    messages = []
    loaded_turns = await load_turns(transport, chat, earlier)
    for loaded in loaded_turns:
        turn = loaded.turn
        # A failed answer may end with a message for the page, which the model has not written.
        if turn.text and turn.close_reason in ("complete", "cancelled"):
            messages += [{"role": "user", "content": turn.prompt}, {"role": "assistant", "content": turn.text}]
    return [*messages, {"role": "user", "content": question.value["prompt"]}]


async def _messages_before(transport: Transport, chat: str, before: str, count: int) -> list[Message]:
    """Unlike `read()`, this does not depend on the length of the chat, or on the questions that are queued."""
    if count == 0 or byte_offset(before) == 0:
        return []
    messages: list[Message] = []
    start: dict[str, object] = {"tail": count}
    while True:
        response = await transport.send(Call("GET", stream_path(chat), {**start, "before": before, **AS_MESSAGES}))
        page = messages_of(_json.parse(response.content))
        messages += page
        if not page or byte_offset(page[-1].next) >= byte_offset(before):
            return messages
        start = {"offset": page[-1].next}
