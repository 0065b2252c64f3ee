"""Parses every JSON text that the server accepts. Python's parser limits the digits of an integer, and the depth."""

import json
import re
from decimal import Decimal
from typing import Any

_SEPARATORS = re.compile(r"[ \t\r\n,:]*")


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
    """Uses a stack instead of recursion. It does not validate the punctuation, which the server has done."""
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
            value = members if text[at] == "]" else dict(zip(map(str, members[::2]), members[1::2], strict=True))
            at += 1
        else:
            value, at = _decoder.raw_decode(text, at)
        stack[-1].append(value)
    return stack[0][0]
