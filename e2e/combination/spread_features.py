"""The operations in a spread virtual host. Many end with a publish from the other set, which must see their effect."""

from collections.abc import Callable, Iterator
from random import Random

from model import REPLY_QUEUE, Queue
from spread_host import EXCHANGE, Action, Operation, SpreadHost
from workload import Workload, set_up

from client import REPLY_TO, Channel, Consumer

NAMES = ("spread", "spread-temporary-queues", "spread-deletions", "spread-reply-to")
OPERATIONS: dict[str, list[Operation]] = {name: [] for name in NAMES}
MAX_QUEUES = 5
# Longer than any run, and shorter than a step may take.
LONG_EXPIRY_MS, SHORT_EXPIRY_MS = 3_600_000, 50


def operation(feature: str, weight: int) -> Callable[[Action], None]:
    return lambda action: OPERATIONS[feature].append(Operation(action, weight))


@set_up("spread")
def add_host(workload: Workload, generator: Random) -> None:
    operations = [it for name in NAMES if name in workload.features for it in OPERATIONS[name]]
    host = SpreadHost(workload.deployment, operations, generator)
    workload.companions.append(host)


# These features only add operations.
for addition in NAMES[1:]:
    set_up(addition)(lambda *_: None)


def publish(host: SpreadHost, channel: Channel, exchange: str, key: str, count: int, **properties: object) -> list[str]:
    queues = host.bound if exchange else [queue for queue in host.queues if queue.name == key]
    names = []
    for _ in range(count):
        message = host.notebook.accounts.create(host.random.choices([16, 5000, 140_000], [30, 8, 1])[0], set())
        channel.publish(message, exchange, key, True, delivery_mode=host.random.choice([1, 2, 2]), **properties)
        for queue in queues:
            host.copies.expect(message.name, queue.name)
        names.append(message.name)
    return names


def pick_queue(host: SpreadHost, channel: Channel) -> Queue:
    """Returns a queue that the channel may use."""
    return host.random.choice([it for it in host.queues if it.owner in (None, channel.client.name)])


def subscribe(host: SpreadHost, channel: Channel, queue: Queue) -> str:
    no_ack, prefetch = host.random.choice([(True, 0), (False, 0), (False, 0), (False, 5)])
    consumer = Consumer(host.new_name("k"), queue, no_ack, prefetch)
    channel.consume(consumer)
    return f"consume {queue.name} as {consumer.tag}, no_ack={no_ack}, prefetch={prefetch}"


@operation("spread", 10)
def publish_to_queue(host: SpreadHost, channel: Channel) -> Iterator[str]:
    """Prefers queues that only the other set consumes from, so that messages cross sets."""
    local = [consumer.queue for consumer in channel.consumers.values()]
    weights = [6 if host.consumers(queue) and queue not in local else 1 for queue in host.queues]
    queue = host.random.choices(host.queues, weights)[0]
    yield f"publish {', '.join(publish(host, channel, '', queue.name, host.random.choice([1, 4, 15])))} to {queue.name}"


@operation("spread", 4)
def publish_to_exchange(host: SpreadHost, channel: Channel) -> Iterator[str]:
    yield f"publish {', '.join(publish(host, channel, EXCHANGE, '', host.random.choice([1, 4])))} to {EXCHANGE}"


@operation("spread", 8)
def consume(host: SpreadHost, channel: Channel) -> Iterator[str]:
    queue = pick_queue(host, channel)
    if all(consumer.queue is not queue for consumer in channel.consumers.values()):
        yield subscribe(host, channel, queue)


@operation("spread", 4)
def cancel(host: SpreadHost, channel: Channel) -> Iterator[str]:
    if tags := [tag for tag, consumer in channel.consumers.items() if consumer.queue]:
        channel.send("basic.cancel", consumer_tag=(tag := host.random.choice(tags)))
        yield f"cancel {tag}"


@operation("spread", 3)
def bind(host: SpreadHost, channel: Channel) -> Iterator[str]:
    if (queue := pick_queue(host, channel)) not in host.bound:
        host.bound.append(queue)
        channel.send("queue.bind", queue=queue.name, exchange=EXCHANGE)
        yield f"bind {queue.name}"
        publish(host, host.opposite(channel), EXCHANGE, "", 1)


@operation("spread", 1)
def close(host: SpreadHost, channel: Channel) -> Iterator[str]:
    channel.client.close()
    yield "close the connection"


def declare(host: SpreadHost, channel: Channel, queue: Queue, is_server_named: bool = False) -> Iterator[str]:
    if len(host.queues) >= MAX_QUEUES:
        return
    flags = {"durable": not queue.is_temporary(), "exclusive": bool(queue.owner), "auto_delete": queue.auto_delete}
    channel.send("queue.declare", queue="" if is_server_named else queue.name, arguments=queue.arguments, **flags)
    yield f"declare {queue.name}, server_named={is_server_named}, {flags}, {queue.arguments}"
    if is_server_named:
        host.labels[channel.declared], queue.name = queue.name, channel.declared
    host.queues.append(queue)
    publish(host, host.opposite(channel), "", queue.name, 1)
    if host.random.random() < 0.6:
        subscribe(host, channel, queue)


@operation("spread", 1)
def declare_durable_queue(host: SpreadHost, channel: Channel) -> Iterator[str]:
    yield from declare(host, channel, Queue(host.new_name("durable"), pooled=True))


@operation("spread-temporary-queues", 7)
def declare_temporary_queue(host: SpreadHost, channel: Channel) -> Iterator[str]:
    exclusive, auto_delete = host.random.choice([(True, False), (False, True), (True, True)])
    owner = channel.client.name if exclusive else None
    arguments: dict[str, object] = {"x-expires": LONG_EXPIRY_MS} if host.random.random() < 0.3 else {}
    queue = Queue(host.new_name("temporary"), arguments, pooled=True, owner=owner, auto_delete=auto_delete)
    yield from declare(host, channel, queue, is_server_named=host.random.random() < 0.4)


@operation("spread-temporary-queues", 1)
def declare_expiring_queue(host: SpreadHost, channel: Channel) -> Iterator[str]:
    """The barrier waits until no set has it."""
    name = host.new_name("expiring")
    channel.send("queue.declare", queue=name, durable=True, arguments={"x-expires": SHORT_EXPIRY_MS})
    yield f"declare {name}"


@operation("spread-temporary-queues", 2)
def use_foreign_queue(host: SpreadHost, channel: Channel) -> Iterator[str]:
    """An exclusive queue is locked in the other set too."""
    if foreign := [queue for queue in host.queues if queue.owner not in (None, channel.client.name)]:
        queue, method = host.random.choice(foreign), host.random.choice(["basic.consume", "queue.declare"])
        channel.client.open_channel("plain").send(method, queue=queue.name)
        yield f"{method} {queue.name}, which is locked"


@operation("spread-deletions", 2)
def unbind(host: SpreadHost, channel: Channel) -> Iterator[str]:
    if (queue := pick_queue(host, channel)) in host.bound:
        host.bound.remove(queue)
        channel.send("queue.unbind", queue=queue.name, exchange=EXCHANGE)
        yield f"unbind {queue.name}"
        publish(host, host.opposite(channel), EXCHANGE, "", 1)


@operation("spread-deletions", 3)
def purge(host: SpreadHost, channel: Channel) -> Iterator[str]:
    """A queue with waiting messages has no consumers, so nothing is being pulled."""
    if host.copies.waiting((queue := pick_queue(host, channel)).name):
        host.copies.discard(queue.name)
        channel.send("queue.purge", queue=queue.name)
        yield f"purge {queue.name}"


@operation("spread-deletions", 4)
def delete(host: SpreadHost, channel: Channel) -> Iterator[str]:
    if not (queue := pick_queue(host, channel)).name.startswith("work"):
        host.remove(queue)
        channel.send("queue.delete", queue=queue.name)
        yield f"delete {queue.name}"
        publish(host, host.opposite(channel), "", queue.name, 1)


@operation("spread-reply-to", 4)
def request(host: SpreadHost, channel: Channel) -> Iterator[str]:
    if served := [queue for queue in host.queues if host.consumers(queue)]:
        queue = host.random.choice(served)
        if all(consumer.queue for consumer in channel.consumers.values()):
            channel.consume(Consumer(host.new_name("replies"), None, no_ack=True))
        (name,) = publish(host, channel, "", queue.name, 1, reply_to=REPLY_TO)
        host.requesters[name] = channel
        yield f"publish the request {name} to {queue.name}"


@operation("spread-reply-to", 12)
def reply(host: SpreadHost, channel: Channel) -> Iterator[str]:
    """Always crosses sets."""
    if names := [name for name, requester in host.requesters.items() if requester is host.opposite(channel)]:
        del host.requesters[name := host.random.choice(names)]
        message = host.notebook.accounts.create(16, set())
        channel.publish(message, "", host.notebook.requests[name], False)
        host.copies.expect(message.name, REPLY_QUEUE)
        yield f"reply to {name} with {message.name}"
