# For `bfshell -b`. It can be run again at any time, also under load: what is there already stays as it is.
# The shell prints an error and continues if a write fails, so the script reads everything back.
# ruff: noqa: F821
# mypy: disable-error-code="name-defined"
import json
from typing import Any

Key = tuple[tuple[str, int], ...]

# A multicast node keeps its group and its replication ID, so its number follows from both.
IDS = 16


def table_at(path: str) -> Any:
    found = getattr(bfrt, PROGRAM)
    for name in path.split("."):
        found = getattr(found, name)
    return found


def dump(table: Any) -> Any:
    return json.loads(table.dump(json=True) or "[]")


def key_of(fields: dict[str, int]) -> Key:
    return tuple(sorted(fields.items()))


def held(path: str) -> dict[Key, Any]:
    return {key_of(one["key"]): (one["action"].split(".")[-1], one["data"]) for one in dump(table_at(path))}


def planned(entries: Any) -> dict[Key, Any]:
    return {key_of(key): (action, data) for key, action, data in entries}


def write_entries(are_new: bool) -> int:
    changes = 0
    for path, entries in TABLES:
        there = held(path)
        for key, (action, data) in planned(entries).items():
            if (key not in there) == are_new and there.get(key) != (action, data):
                print("adds" if are_new else "changes", path, dict(key), action, data)
                getattr(table_at(path), "entry_with_" + action)(**dict(key), **data).push()
                changes += 1
    return changes


def delete_entries() -> int:
    changes = 0
    for path, entries in reversed(TABLES):
        for key in held(path).keys() - planned(entries).keys():
            print("deletes", path, dict(key))
            table_at(path).delete(**dict(key))
            changes += 1
    return changes


def held_lists(table: Any, key: str, data: str, end: int) -> dict[int, list[int]]:
    """The entries whose number is below `end`. Higher numbers belong to somebody else."""
    return {one["key"][key]: sorted(one["data"][data]) for one in dump(table) if one["key"][key] < end}


def held_nodes() -> dict[int, list[int]]:
    return held_lists(bfrt.pre.node, "$MULTICAST_NODE_ID", "$DEV_PORT", (LAST_GROUP + 1) * IDS)


def held_groups() -> dict[int, list[int]]:
    return held_lists(bfrt.pre.mgid, "$MGID", "$MULTICAST_NODE_ID", LAST_GROUP + 1)


def main() -> None:
    nodes = {group * IDS + number: ports for group, copies in COPIES.items() for number, ports in copies.items()}
    groups = {group: [group * IDS + number for number in copies] for group, copies in COPIES.items()}
    old_nodes, old_groups = held_nodes(), held_groups()
    for node, ports in nodes.items():
        if old_nodes.get(node) != ports:
            bfrt.pre.node.entry(
                MULTICAST_NODE_ID=node, MULTICAST_RID=node % IDS, MULTICAST_LAG_ID=[], DEV_PORT=ports
            ).push()
    for group, members in groups.items():
        if old_groups.get(group) != members:
            bfrt.pre.mgid.entry(
                MGID=group,
                MULTICAST_NODE_ID=members,
                MULTICAST_NODE_L1_XID_VALID=[False] * len(members),
                MULTICAST_NODE_L1_XID=[0] * len(members),
            ).push()
    # An entry exists before another one refers to it, and until none does.
    changes = write_entries(are_new=True) + write_entries(are_new=False) + delete_entries()
    for group in old_groups.keys() - groups.keys():
        bfrt.pre.mgid.delete(MGID=group)
    for node in old_nodes.keys() - nodes.keys():
        bfrt.pre.node.delete(MULTICAST_NODE_ID=node)
    wrong = [path for path, entries in TABLES if held(path) != planned(entries)]
    if (held_nodes(), held_groups()) != (nodes, groups):
        wrong.append("the multicast groups")
    if wrong:
        raise RuntimeError("the switch did not apply the changes to " + ", ".join(wrong))
    print(f"{changes} changes of tables, {len(COPIES)} multicast groups written")


main()
