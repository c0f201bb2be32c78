"""The rounds of redis-clients.sh with redis-py. Prints a line for each one, until the file `stop` exists."""

import os
import time

import redis
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.connection import CacheProxyConnection
from redis.retry import Retry

HOST = "127.0.0.1"
PATIENCE = 30
COUNT, COPY, CHANNEL = (f"app:redis-py:{name}" for name in ("count", "copy", "channel"))
TLS = {"ssl": True, "ssl_ca_certs": "ca.crt", "ssl_certfile": "client.crt", "ssl_keyfile": "client.key"}
USER = {"username": "app", "password": "secret", "socket_timeout": PATIENCE}

# redis-py refuses to cache with any server before 7.4, although Debian's 7.0 has the same tracking protocol.
CacheProxyConnection.MIN_ALLOWED_VERSION = "7.0.0"


def set_with_retries(client: redis.Redis, value: int) -> None:
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            client.set(COPY, value)
            return
        except redis.ConnectionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def main() -> None:
    port = int(os.environ["DIRECT_PORT"])
    direct = redis.Redis(HOST, port, protocol=2, retry=Retry(NoBackoff(), 0), **TLS, **USER)
    cached = redis.Redis(HOST, port, protocol=3, cache_config=CacheConfig(), **TLS, **USER)
    sentinels = [(HOST, int(port)) for port in os.environ["SENTINEL_PORTS"].split()]
    discovered = redis.Sentinel(sentinels, sentinel_kwargs=TLS, **TLS, **USER).master_for("mymaster")
    subscriber = direct.pubsub()
    subscriber.subscribe(CHANNEL)
    assert subscriber.get_message(timeout=PATIENCE)["type"] == "subscribe"
    assert direct.acl_whoami() in ("app", b"app")

    number = 0
    while not os.path.exists("stop"):
        number += 1
        assert direct.incr(COUNT) == number
        assert direct.publish(CHANNEL, number) == 1
        assert int(subscriber.get_message(timeout=PATIENCE)["data"]) == number

        set_with_retries(discovered, number)
        deadline = time.monotonic() + PATIENCE
        while int(cached.get(COPY) or 0) != number:
            assert time.monotonic() < deadline, "the cache is stale"
            time.sleep(0.002)
        assert cached.get_cache().size == 1
        print(number, flush=True)


main()
