"""The stored values of an answer: strings, chunks of the AI SDK, events of a provider, or any other JSON. No I/O."""

import itertools
import json
from decimal import Decimal
from typing import Any

from ._chat_layout import fields_of
from ._provider_streams import text_of_provider
from ._wire import encode

# In a buffer: no attempt will replace this one.
FINAL_MARK = {"type": "holdfast-final"}
# That of JavaScript, so that both packages derive the same texts.
WHITE_SPACE = "\t\n\v\f\r \xa0\u1680\u2028\u2029\u202f\u205f\u3000\ufeff" + "".join(map(chr, range(0x2000, 0x200B)))


def type_of(value: object) -> Any:
    return fields_of(value).get("type")


def is_final_mark(value: object) -> bool:
    return bool(type_of(value) == FINAL_MARK["type"])


def is_retraction(value: object) -> bool:
    """Whether the value removes the output since the last `start-step`."""
    return bool(type_of(value) == "reset-step")


def is_blank(text: str) -> bool:
    return not text.strip(WHITE_SPACE)


def as_delta(value: Any) -> dict[str, Any] | None:
    """The value as a chunk with text or reasoning. In a part of `fullStream`, the delta is named `text`."""
    if type_of(value) not in ("text-delta", "reasoning-delta"):
        return None
    fields = dict(value)
    text = fields.pop("text", None)
    return fields if isinstance(fields.setdefault("delta", text), str) else None


def _with_text(chunk: dict[str, Any], text: str) -> dict[str, Any]:
    """The delta with another text, in the field that it has for that."""
    return chunk | {"delta" if "delta" in chunk else "text": text}


def text_of_value(value: object) -> str:
    if isinstance(value, str):
        return value
    delta = as_delta(value)
    return str(delta["delta"]) if delta and delta["type"] == "text-delta" else text_of_provider(value)


def without_retracted(values: list[Any]) -> list[Any]:
    kept: list[Any] = []
    step_start = 0
    for value in values:
        if is_retraction(value):
            del kept[step_start:]
        else:
            kept.append(value)
        if type_of(value) == "start-step":
            step_start = len(kept)
    return kept


class StepSeparator:
    """Puts a blank line between the texts of two steps, unless white space separates them."""

    def __init__(self) -> None:
        self._ends_in_word = False
        self._is_new_step = False

    def text_of(self, value: object) -> str:
        self._is_new_step |= type_of(value) == "start-step"
        if not (text := text_of_value(value)):
            return ""
        needs_break = self._is_new_step and self._ends_in_word and text[0] not in WHITE_SPACE
        self._is_new_step = False
        self._ends_in_word = text[-1] not in WHITE_SPACE
        return f"\n\n{text}" if needs_break else text


def content_of(values: list[Any], steps: StepSeparator | None = None) -> dict[str, Any]:
    """`text`, and `parts` if there are any. Values with a retraction must begin where the answer does.

    `steps` continues the text of earlier values.
    """
    separator = steps or StepSeparator()
    text = _join([separator.text_of(value) for value in without_retracted(values)])
    parts = [value for value in values if not isinstance(value, str) and not is_final_mark(value)]
    return {"text": text, "parts": parts} if parts else {"text": text}


def _units_of(text: str) -> bytes:
    return text.encode("utf-16-le", "surrogatepass")


def _text_of_units(units: bytes) -> str:
    return units.decode("utf-16-le", "surrogatepass")


def _join(texts: list[str]) -> str:
    """Also joins the halves of a character that a provider has split."""
    return _text_of_units(_units_of("".join(texts)))


def _run_of(value: object) -> object:
    """Is equal for values that can be joined."""
    if isinstance(value, str):
        return str
    delta = as_delta(value)
    return (delta["type"], delta.get("id")) if delta else None


def join_deltas(values: list[Any]) -> list[Any]:
    """Joins adjacent strings, and adjacent deltas of the same part. A long answer has many thousands."""
    joined: list[Any] = []
    for kind, members in itertools.groupby(values, _run_of):
        run = list(members)
        if kind is None or len(run) == 1:
            joined += run
        elif kind is str:
            joined.append(_join(run))
        else:
            fields = {name: field for chunk in run for name, field in chunk.items()}
            texts = [delta["delta"] for delta in map(as_delta, run) if delta]
            joined.append(_with_text(fields, _join(texts)))
    return joined


def folded(values: list[Any]) -> list[Any]:
    """The values of an answer that has ended."""
    return join_deltas([value for value in values if not is_final_mark(value)])


def size_of(values: list[Any]) -> int:
    """A measure that joining does not change, so that a reader of a buffer can continue in its record."""
    return sum(map(_size_of_value, values))


def _size_of_value(value: object) -> int:
    """In UTF-16 units."""
    if is_final_mark(value):
        return 0
    delta = as_delta(value)
    text = delta["delta"] if delta else value
    return len(_units_of(text)) // 2 if isinstance(text, str) else 1


def rest_of(values: list[Any], size: int) -> list[Any]:
    """What follows a beginning of this size."""
    remaining = size
    for index, value in enumerate(values):
        if remaining == 0:
            return values[index:]
        if remaining < _size_of_value(value):
            delta = as_delta(value)
            units = _units_of(delta["delta"] if delta else value)
            rest = _text_of_units(units[2 * remaining :])
            return [_with_text(value, rest) if delta else rest, *values[index + 1 :]]
        remaining -= _size_of_value(value)
    return []


def canonical_json(value: object) -> str:
    """Ignores the order of keys, which a model may vary, and the type of a number, which JavaScript does not keep."""
    normalized = json.loads(encode(value, as_json=True), parse_float=_number_of)
    return json.dumps(normalized, sort_keys=True, separators=(",", ":"))


def _number_of(text: str) -> int | float:
    number = float(text)
    return int(Decimal(repr(number))) if number.is_integer() else number
