"""Increments a counter (apps/counter) a given number of times, with 64 calls in flight, and then reads it.

    python3 examples/count.py cluster.ron 10000
"""

import asyncio
import sys

import hovercraft


async def main(config: str, number: int) -> None:
    ended = 0

    async def add(client: hovercraft.AsyncClient, calls: int) -> None:
        nonlocal ended
        for _ in range(calls):
            try:
                await client.write(b"add 1")
            except (hovercraft.Failed, hovercraft.NotExecuted, hovercraft.Unknown) as error:
                print(f"count: {type(error).__name__}: {error}", file=sys.stderr)
            ended += 1
            if ended == number // 2:
                print("half", flush=True)

    async with hovercraft.AsyncClient(config, connect_timeout=30, request_timeout=30) as client:
        shares = [number // 64 + (task < number % 64) for task in range(64)]
        await asyncio.gather(*(add(client, share) for share in shares))
    with hovercraft.Client(config, connect_timeout=30) as client:
        print(client.read(b"read").body.decode())


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: count.py CLUSTER.RON NUMBER")
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
