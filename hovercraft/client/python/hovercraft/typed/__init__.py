"""A client for any typed service. docs/reference/client-libraries.md lists the Python type of each Rust type.

    with typed.connect("cluster.ron") as service:
        until = service.hold("A1", uuid4(), time=timedelta(minutes=10))

    async with typed.connect_async("cluster.ron") as service, typed.listen_async(service) as sales:
        async for sale in sales:
            if isinstance(sale, typed.Event):
                await service.billed(sale.number)

The cluster describes its methods, so there is no generated code. Besides `MethodError` and `Rejected`, a call can raise
`NotExecuted` or `Unknown` from `hovercraft`. This subpackage needs cbor2, which the wheel's extra `typed` installs.
"""

from ._errors import MethodError, NotTyped, Rejected
from ._listener import Event, listen, listen_async
from ._service import AsyncService, Method, Service, client_of, connect, connect_async
from ._values import FrozenDict

__all__ = ["connect", "connect_async", "client_of", "Service", "AsyncService", "Method", "FrozenDict"]
__all__ += ["listen", "listen_async", "Event", "MethodError", "NotTyped", "Rejected"]
