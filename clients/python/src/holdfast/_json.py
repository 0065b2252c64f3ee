"""Parses every JSON text that the server accepts, and serializes and copies every result.

Python's `json` limits the digits of an integer and the depth, and cannot write a number that it has read as infinite.
It is much faster than the code here, so it is tried first.
"""

import json
import math
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

_SEPARATORS = re.compile(r"[ \t\r\n,:]*")
# JSON has no infinity, but every parser of doubles rounds this to it.
_OVERFLOW = "1e999"
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def parse(data: bytes) -> Any:
    text = data.decode(errors="replace").removeprefix("\ufeff")
    try:
        try:
            return json.loads(text)
        except ValueError:
            return _decoder.decode(text)
    except RecursionError:
        return _parse_deep(text)


def _integer(digits: str) -> int | Decimal:
    try:
        return int(digits)
    except ValueError:
        # The limit exists because the conversion takes quadratic time. This one is exact and linear.
        return Decimal(digits)


_decoder = json.JSONDecoder(parse_int=_integer)


def _parse_deep(text: str) -> Any:
    """Uses a stack instead of recursion. It does not validate the punctuation, which the server does for messages."""
    stack: list[list[Any]] = [[]]
    at = 0
    while not stack[0]:
        separators = _SEPARATORS.match(text, at)
        assert separators, "the pattern matches the empty string"
        at = separators.end()
        if text.startswith(("[", "{"), at):
            stack.append([])
            at += 1
            continue
        value: Any
        if text.startswith(("]", "}"), at):
            members = stack.pop()
            value = members if text[at] == "]" else _object_of(members)
            at += 1
        else:
            value, at = _decoder.raw_decode(text, at)
        stack[-1].append(value)
    return stack[0][0]


def _object_of(members: list[Any]) -> dict[str, Any]:
    keys = members[::2]
    if not all(isinstance(key, str) for key in keys):
        raise ValueError("the key of an object is not a string")
    return dict(zip(keys, members[1::2], strict=True))


def serialize(value: object) -> bytes:
    """Raises `TypeError` or `ValueError` for a value that has no JSON."""
    try:
        text = _encode(value)
    except (TypeError, ValueError, RecursionError):
        text = "".join(_pieces(value))
    # UTF-8 has no lone surrogates. Their replacement is the escape that JSON has for them.
    return text.encode(errors="backslashreplace")


def _pieces(root: object) -> Iterator[str]:
    """Uses a stack instead of recursion."""
    # For each open container, the innermost last: its identity, its remaining members, and its closing bracket.
    stack: list[tuple[int, Iterator[tuple[str, object]], str]] = [(0, iter([("", root)]), "")]
    ancestors: set[int] = set()
    while stack:
        identity, members, closing = stack[-1]
        member = next(members, None)
        if member is None:
            stack.pop()
            ancestors.discard(identity)
            yield closing
            continue
        prefix, value = member
        if not isinstance(value, dict | list | tuple):
            yield prefix + _scalar(value)
            continue
        if id(value) in ancestors:
            raise ValueError("the value contains itself")
        ancestors.add(id(value))
        brackets = "{}" if isinstance(value, dict) else "[]"
        stack.append((id(value), _members(value), brackets[1]))
        yield prefix + brackets[0]


def _members(container: dict[Any, Any] | list[Any] | tuple[Any, ...]) -> Iterator[tuple[str, object]]:
    """Each value, with the text that precedes it."""
    for index, member in enumerate(container):
        comma = "," if index else ""
        if isinstance(container, dict):
            # The standard encoder decides which keys are valid, and converts them.
            key = _encode({member: 0}).removeprefix("{").removesuffix("0}")
            yield comma + key, container[member]
        else:
            yield comma, member


def _scalar(value: object) -> str:
    if isinstance(value, float) and math.isinf(value):
        return _OVERFLOW if value > 0 else f"-{_OVERFLOW}"
    if isinstance(value, int) and not isinstance(value, bool):
        # Unlike `str`, this has no limit on the digits.
        return str(Decimal(value))
    if isinstance(value, Decimal) and value.is_finite():
        return str(value)
    return _encode(value)


def copy(value: Any) -> Any:
    """Copies a result of `parse`. `copy.deepcopy` limits the depth."""
    holder = [value]
    shallow: list[Any] = [holder]
    while shallow:
        container = shallow.pop()
        for key, member in container.items() if isinstance(container, dict) else enumerate(container):
            if isinstance(member, dict | list):
                container[key] = member.copy()
                shallow.append(container[key])
    return holder[0]
