"""The exceptions of the typed client."""

from __future__ import annotations

from typing import Any

from .._common import Answer, ConnectError, Failed

_REASONS = {
    "malformed": "the request does not fit the method's arguments",
    "unknown-method": "the service has no such method. If a new version adds it, run `hovercraft-ctl upgrade` first",
    "forbidden": "the method needs a client key with `may: operate`, or needs to know its caller",
    "panicked": "the method has panicked, and changed nothing. The nodes' logs have the message",
    "reply-too-long": "the reply would be longer than limits.reply_max. Ask for less at a time",
    "events-full": "the stream is full of unacknowledged events. Call again when their consumer has caught up",
}


class NotTyped(ConnectError):
    """The group's service has no description."""


class MethodError(Failed):
    """The method has returned an `Err`, and changed nothing. `value` is its content."""

    def __init__(self, answer: Answer, value: Any) -> None:
        super().__init__(answer)
        self.args, self.value = (answer, value), value

    def __str__(self) -> str:
        return str(self.value)


class Rejected(Failed):
    """The service has not completed the call, and changed nothing. `reason` is a fixed word, and `text` explains it."""

    def __init__(self, answer: Answer, reason: str, text: str | None = None) -> None:
        super().__init__(answer)
        self.args, self.reason = (answer, reason, text), reason
        self.text = text or _REASONS.get(reason, "the service has rejected the call")

    def __str__(self) -> str:
        return f"{self.reason}: {self.text}"


class UnknownName(ValueError):
    """An argument has a field or a variant that the description lacks."""
