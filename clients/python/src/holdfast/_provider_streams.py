"""The events of the SDKs of OpenAI and Anthropic. Their loops end normally if a gateway ends the stream early. No I/O.

An event is a chunk of Chat Completions, an event of the Responses API, or one of Anthropic's Messages API: either the
SDK's object, or its JSON.
"""

from typing import Any

from ._finish_reasons import require_finished

_RESPONSE_TEXTS = ("response.output_text.delta", "response.refusal.delta")


def _field(value: object, *path: str) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else getattr(value, name, None)
    return value


def _unwrap(event: object) -> object:
    """OpenAI's `chat.completions.stream()` wraps each chunk."""
    is_wrapper = _field(event, "type") == "chunk" and _field(event, "snapshot") is not None
    return _field(event, "chunk") if is_wrapper else event


def _choice_of(event: object) -> object:
    choices = _field(event, "choices")
    if not isinstance(choices, list):
        return None
    return next((choice for choice in choices if not _field(choice, "index")), None)


def text_of_provider(value: object) -> str:
    """The text that an event adds to the answer. It is empty for any other value."""
    event = _unwrap(value)
    kind = _field(event, "type")
    if kind in _RESPONSE_TEXTS:
        text = _field(event, "delta")
    elif kind == "content_block_delta" and _field(event, "delta", "type") == "text_delta":
        text = _field(event, "delta", "text")
    else:
        delta = _field(_choice_of(event), "delta")
        text = _field(delta, "content") or _field(delta, "refusal")
    return text if isinstance(text, str) else ""


def json_of_provider(value: object) -> object:
    """What the provider has sent. A `snapshot` of `.stream()` would repeat the whole answer in each message."""
    event = _unwrap(value)
    dump = getattr(event, "model_dump", None)
    if not dump:
        return event
    # The SDKs do not validate, so a server's own finish reason would cause a warning.
    return dump(mode="json", by_alias=True, exclude_unset=True, exclude={"snapshot"}, warnings=False)


def has_content(value: object) -> bool:
    """Whether an event has text, reasoning or a tool call."""
    event = json_of_provider(value)
    delta = _field(_choice_of(event), "delta")
    fields = delta if isinstance(delta, dict) else getattr(delta, "__dict__", {})
    has_delta = any(field for name, field in fields.items() if name != "role")
    block = _field(event, "item", "type") or _field(event, "content_block", "type")
    return bool(text_of_provider(event)) or has_delta or block not in (None, "text", "message")


def _is_proof(event: object) -> bool:
    """Whether only a provider's stream has this event. The first chunk of Azure has an empty `object`."""
    if isinstance(_field(event, "choices"), list):
        has_delta = _field(_choice_of(event), "delta") is not None
        return has_delta or _field(event, "object") in ("chat.completion.chunk", "")
    kind = _field(event, "type")
    if kind == "message_start":
        return bool(_field(event, "message", "role") == "assistant")
    # llama.cpp sends no sequence numbers.
    if kind in _RESPONSE_TEXTS or (kind == "response.created" and _field(event, "response") is not None):
        return True
    return isinstance(kind, str) and kind.startswith("response.") and _field(event, "sequence_number") is not None


def _finish_reason_of(event: object) -> Any:
    match _field(event, "type"):
        case "response.completed":
            return "stop"
        case "response.failed":
            return "failed"
        case "response.incomplete":
            return _field(event, "response", "incomplete_details", "reason") or "unknown"
        case "message_delta":
            return _field(event, "delta", "stop_reason")
        case _:
            return _field(_choice_of(event), "finish_reason")


class ProviderWatcher:
    def __init__(self) -> None:
        self._is_of_provider = False
        self._finish_reason: str | None = None

    def observe(self, chunk: object) -> bool:
        """Returns whether the chunk is an event of a provider."""
        if chunk is None or isinstance(chunk, str | bytes | bytearray | memoryview):
            return False
        event = _unwrap(chunk)
        self._is_of_provider = self._is_of_provider or _is_proof(event)
        if not self._is_of_provider:
            return False
        # The source may chain several calls of the model.
        if text_of_provider(event):
            self._finish_reason = None
        self._finish_reason = _finish_reason_of(event) or self._finish_reason
        return True

    def require_finished(self) -> None:
        """Call it when the source has ended."""
        if self._is_of_provider:
            require_finished(self._finish_reason)
