"""Replies, exceptions and options that clients, listeners and readers share."""

from __future__ import annotations

import ctypes
import os
from dataclasses import dataclass
from typing import Union

from . import _library

_Body = Union[bytes, bytearray, memoryview]


@dataclass(frozen=True)
class Answer:
    """A reply, and the log index at which its request was executed (0 if it bypassed the log)."""

    body: bytes
    index: int


class ConnectError(ConnectionError):
    """No session could be opened. The message gives the cause."""


class NotExecuted(Exception):
    """The request was not executed, and never will be."""


class SessionEnded(NotExecuted):
    """The request was not executed, because the kept-alive session has ended. Create a new client."""


class Unknown(Exception):
    """The request may have been executed, or may still be."""


class ReplyLost(Unknown):
    """The request was executed, and its reply is lost."""


class Failed(Exception):
    """The request was executed, and the service reported a failure. `answer` holds its reply."""

    def __init__(self, answer: Answer) -> None:
        super().__init__(answer.body.decode(errors="replace"))
        self.answer = answer


_Ended = Union[Answer, Exception]


def _ended(outcome: _library.Outcome) -> _Ended:
    if outcome.end in (_library.DONE, _library.FAILED):
        body = ctypes.string_at(outcome.body, outcome.length) if outcome.length else b""
        answer = Answer(body, outcome.index)
        return answer if outcome.end == _library.DONE else Failed(answer)
    why = (outcome.why or b"").decode()
    if why == "executed, reply lost":
        return ReplyLost(why)
    return Unknown(why) if outcome.end == _library.UNKNOWN else NotExecuted(why)


def _bytes(body: _Body, what: str = "a request") -> bytes:
    if isinstance(body, bytes):
        return body
    try:
        return bytes(memoryview(body))
    except TypeError:
        raise TypeError(f"{what} must be bytes-like, not {type(body).__name__}") from None


def _path(config: str | os.PathLike[str] | None) -> bytes:
    if config is None:
        config = os.environ.get("HOVERCRAFT_CONFIG") or "/etc/hovercraft/cluster.ron"
    return os.fsencode(config)


def _milliseconds(seconds: float) -> int:
    return max(1, round(1000 * seconds))


def _named(options: dict[str, object]) -> ctypes.Array[_library.Option]:
    """Options by name. A group may be a name or an index, and `None` leaves an option at its default."""
    if isinstance(options["group"], str):
        options = {**options, "group": None, "group_name": options["group"]}
    pairs = [(name.encode(), str(value).encode()) for name, value in options.items() if value is not None]
    return (_library.Option * len(pairs))(*(_library.Option(*pair) for pair in pairs))
