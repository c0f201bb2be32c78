"""A `bfrt` as a script for `bfshell` finds it. Runs each script twice, and prints the multicast nodes that are left.

With IGNORE=NAME in the environment, writes to that table fail without an exception, as in the real shell.
"""

import os
import sys
from json import dumps
from pathlib import Path
from types import SimpleNamespace
from typing import Any

KEYS = {"node": ["$MULTICAST_NODE_ID"], "mgid": ["$MGID"]}


class Node:
    """A table, or a part of a table's path."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.entries: dict[Any, Any] = {}
        self.children: dict[str, Node] = {}

    def __getattr__(self, name: str) -> Any:
        if name.startswith("entry"):
            action = name.removeprefix("entry_with_")
            return lambda **values: SimpleNamespace(push=lambda: self.push(action, values))
        return self.children.setdefault(name, Node(name))

    def split(self, values: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
        data = {("$" + name if name.isupper() else name): value for name, value in values.items()}
        return {name: data.pop(name) for name in KEYS[self.name]}, data

    def push(self, action: str, values: dict[str, Any]) -> None:
        key, data = self.split(values)
        if self.name != os.environ.get("IGNORE"):
            self.entries[tuple(key.values())] = {"key": key, "action": "pipe." + action, "data": data}
            check()

    def delete(self, **values: Any) -> None:
        del self.entries[tuple(self.split(values)[0].values())]
        check()

    def dump(self, json: bool) -> str | None:
        assert json
        return dumps(list(self.entries.values())) if self.entries else None


def check() -> None:
    """Checks the driver's rules, and that packets find what they need after every write."""
    used = [node for group in bfrt.pre.mgid.entries.values() for node in group["data"]["$MULTICAST_NODE_ID"]]
    assert len(used) == len(set(used)), "a node is in two groups"
    assert all((node,) in bfrt.pre.node.entries for node in used), "a group has a node that does not exist"
    for (node,), entry in bfrt.pre.node.entries.items():
        assert ids.setdefault(node, entry["data"]["$MULTICAST_RID"]) == entry["data"]["$MULTICAST_RID"]
    core = bfrt.hovercraft_tna.pipe.Coming.core
    for entry in core.groups.entries.values():
        assert (entry["data"]["members"],) in bfrt.pre.mgid.entries, "a group is served without its multicast group"
        highest = core.admission.limits.entries[(entry["data"]["number"],)]["data"]["highest"]
        assert highest < len(core.admission.turns.entries), "the rotation has a server without an entry"


bfrt = Node("")
ids: dict[int, int] = {}
for path in sys.argv[1:]:
    script = Path(path).read_text()
    constants: dict[str, Any] = {}
    exec(script[: script.index("# For")], constants)
    KEYS.update({table.split(".")[-1]: list(entries[0][0]) for table, entries in constants["TABLES"] if entries})
    for _ in range(2):
        exec(script, {"bfrt": bfrt})
    print("nodes:", *sorted(node for (node,) in bfrt.pre.node.entries))
