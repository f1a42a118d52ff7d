"""A tenant whose worker drains a backlog through the gateway while the others have used up the memory or the disks."""

import time

from connections import DISCONNECTS, REFUSALS, Endpoint, message
from lib.process import WAIT_SECONDS, Failure
from system import System

TENANT = "worker"
QUEUE, REJECTED = "backlog", "rejected"
# More than the requests that a session may have uncommitted.
MESSAGES = 10_000
REJECTS_EVERY = 1000


class Worker:
    def __init__(self, system: System) -> None:
        self._system = system
        system.add_tenant(TENANT)

    def fill(self) -> None:
        """Call it while there is no alarm."""
        with Endpoint(self._system.port("primary"), TENANT, WAIT_SECONDS).channel() as channel:
            arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": REJECTED}
            channel.call("queue.declare", queue=REJECTED, durable=True, arguments={"x-max-length": 1})
            channel.call("queue.declare", queue=QUEUE, durable=True, arguments=arguments)
            channel.connection.send_raw(message("", QUEUE, 20) * MESSAGES)
            if (count := channel.call("queue.declare", queue=QUEUE, passive=True).message_count) != MESSAGES:
                raise Failure(f"the worker's backlog has {count} messages instead of {MESSAGES}")
            channel.connection.close()

    def drain(self) -> None:
        """Like many frameworks, it first declares a queue of its own. Its dead letters may have to wait for room."""
        number = 0
        try:
            with Endpoint(self._system.port("gateway"), TENANT, WAIT_SECONDS).channel() as channel:
                channel.call("queue.declare", exclusive=True)
                channel.call("basic.qos", prefetch_count=500)
                channel.call("basic.consume", queue=QUEUE)
                for number in range(MESSAGES):
                    channel.connection.deadline = time.monotonic() + WAIT_SECONDS
                    tag = channel.expect("basic.deliver").delivery_tag
                    if number % REJECTS_EVERY:
                        channel.send("basic.ack", delivery_tag=tag)
                    else:
                        channel.send("basic.reject", delivery_tag=tag, requeue=False)
                channel.connection.close()
        except (*DISCONNECTS, *REFUSALS) as error:
            raise Failure(f"the worker stopped at message {number} of {MESSAGES}: {error!r}") from error
