"""Descriptions and calls, without I/O. The blocking client and the asyncio client drive the same generators."""

from __future__ import annotations

import json
from collections.abc import Generator
from typing import Any, TypeVar

from .._common import Answer, Failed, NotExecuted, Unknown
from ._errors import MethodError, NotTyped, Rejected, UnknownName
from ._values import Types, dumps, loads

_T = TypeVar("_T")

# Yields whether a request is a write, and its body. Gets the request's answer, or its exception.
Steps = Generator[tuple[bool, bytes], Answer, _T]

_NOT_TYPED = (
    "the group's service has no description. Only a typed service of release 0.5 or later has one. "
    "Check the cluster file and the group, or use hovercraft.Client"
)


class Interface:
    """The description of one version (hovercraft/typed/src/interface.rs)."""

    def __init__(self, text: str) -> None:
        description = json.loads(text)
        self.name = f"version {description['version']} of {description['service']}"
        self.calls: dict[str, Any] = {call["name"]: call for call in description["calls"]}
        self._event = description["events"]["type"]
        self._types = Types(description["types"])

    def request(self, name: str, positional: tuple[Any, ...], named: dict[str, Any]) -> bytes:
        if name not in self.calls:
            raise AttributeError(f"{self.name} has no method {name!r}. It has: {', '.join(self.calls)}")
        arguments = self.calls[name]["arguments"]
        names = [argument["name"] for argument in arguments]
        rest = names[len(positional) :]
        faults = [f"got {len(positional)} arguments"] if len(positional) > len(names) else []
        faults += [f"got `{key}` twice" if key in names else f"has no `{key}`" for key in named if key not in rest]
        faults += [f"lacks `{key}`" for key in rest if key not in named]
        if faults:
            raise TypeError(f"the call {name}({', '.join(names)}) {faults[0]}")
        values = zip(arguments, [*positional, *(named[key] for key in rest)])
        return dumps([name, *(self._types.to_wire(each["type"], value, each["name"]) for each, value in values)])

    def value(self, name: str, answer: Answer) -> Any:
        return self._types.from_wire(self.calls[name]["value"], loads(answer.body))

    def failure(self, name: str, answer: Answer) -> Failed:
        try:
            kind, content, *more = loads(answer.body)
        except (TypeError, ValueError):
            return Failed(answer)
        if kind == "error":
            return MethodError(answer, self._types.from_wire(self.calls[name]["error"] or "any", content))
        return Rejected(answer, content, *more[:1]) if kind == "rejected" else Failed(answer)

    def event(self, body: bytes) -> Any:
        return self._types.from_wire(self._event, loads(body))


class Calls:
    """Makes calls with the last description that it has fetched."""

    def __init__(self) -> None:
        self.interface: Interface | None = None

    def described(self) -> Interface:
        if self.interface is None:
            raise NotExecuted("the service is not connected. Use it in `async with`")
        return self.interface

    def describe(self) -> Steps[Interface]:
        try:
            answer = yield False, dumps(["$interface"])
        except Failed:
            raise NotTyped(_NOT_TYPED) from None
        except NotExecuted as error:
            # A byte-level service can take the request for a write.
            if "would change state" in str(error):
                raise NotTyped(_NOT_TYPED) from None
            raise
        except Unknown as error:
            # Only the description is in doubt. The call that needs it was not sent.
            raise NotExecuted(f"cannot read the service's description: {error}") from error
        try:
            self.interface = Interface(loads(answer.body))
        except (LookupError, TypeError, ValueError) as error:
            raise NotTyped(_NOT_TYPED) from error
        return self.interface

    def call(self, name: str, positional: tuple[Any, ...], named: dict[str, Any], is_indexed: bool) -> Steps[Any]:
        interface = self.described()
        try:
            request = interface.request(name, positional, named)
        except (AttributeError, UnknownName):
            request = None
        if request is None:
            # The cluster may have been upgraded.
            interface = yield from self.describe()
            request = interface.request(name, positional, named)
        try:
            answer = yield interface.calls[name]["write"], request
        except Failed as failed:
            raise interface.failure(name, failed.answer) from None
        value = interface.value(name, answer)
        return (value, answer.index) if is_indexed else value
