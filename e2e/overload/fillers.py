"""Applications that fill a volume. Each writes to it in another way."""

from collections.abc import Iterator
from typing import Any

from connections import Endpoint, message
from misbehaviours import FANOUT, MIB, declare_queues, repeating
from tenant import Client, Misbehaviour

STREAM = {"x-queue-type": "stream"}


def large_backlog(channel: Any, _limit_mib: int) -> list[Client]:
    declare_queues(channel, 5)
    return [repeating(message(FANOUT, "", 100_000) * 20), repeating(message(FANOUT, "", 5 * MIB))] * 2


def stream_fanout(channel: Any, _limit_mib: int) -> list[Client]:
    """Because of the queue, each message is logged once. Packing then copies it for every stream."""
    declare_queues(channel, 50, arguments=STREAM)
    channel.call("queue.declare", queue="work", durable=True)
    channel.call("queue.bind", queue="work", exchange=FANOUT)
    return [repeating(message(FANOUT, "", 10_000) * 200)] * 2


def sparse_segments(channel: Any, _limit_mib: int) -> list[Client]:
    """Two fifths of every segment die at once, so only an alarm compacts it."""
    [stream] = declare_queues(channel, 1, arguments=STREAM)
    channel.call("queue.declare", queue="latest", durable=True, arguments={"x-max-length": 1})
    return [repeating((message("", stream, 100_000) * 3 + message("", "latest", 100_000) * 2) * 4)] * 2


def expiring_backlog(channel: Any, _limit_mib: int) -> list[Client]:
    """Its dead letters are written while the volume is full."""
    declare_queues(channel, 2)
    arguments = {"x-message-ttl": 6000, "x-dead-letter-exchange": FANOUT}
    channel.call("queue.declare", queue="expiring", durable=True, arguments=arguments)
    return [repeating(message("", "expiring", 50_000) * 40)] * 2


def large_commits(channel: Any, _limit_mib: int) -> list[Client]:
    [queue] = declare_queues(channel, 1)
    frames = message("", queue, 200_000) * 10

    def client(endpoint: Endpoint) -> Iterator[None]:
        with endpoint.channel() as channel:
            channel.call("tx.select")
            while True:
                yield
                channel.connection.send_raw(frames)
                channel.call("tx.commit")

    return [client] * 4


FILLERS: dict[str, Misbehaviour] = {
    function.__name__.replace("_", "-"): function
    for function in (large_backlog, stream_fanout, sparse_segments, expiring_backlog, large_commits)
}
