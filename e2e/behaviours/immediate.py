"""The flag `immediate`: a message that no consumer can take now is returned with 313."""

import contextlib
import functools

from behaviour import behaviour, equal


def immediate(test):
    """Registers a test that RabbitMQ must end at its first immediate publish."""

    @functools.wraps(test)
    def run(b):
        with b.either(contextlib.nullcontext(), b.fatal(540, "NOT_IMPLEMENTED - immediate=true", (60, 40))):
            test(b)

    return behaviour(run, differs="supports immediate; RabbitMQ closes the connection with 540")


def returns_before(channel, answer):
    """The codes and bodies of the returns that precede this answer."""
    found = []
    while (method := channel.next()).name == "basic.return":
        found.append((method.code, method.message.body))
    equal(method.name, answer)
    return found


def returns_of(channel, exchange, key, body=b"x", **flags):
    channel.publish(exchange, key, body, immediate=True, **flags)
    return returns_before(channel, "basic.ack")


@immediate
def immediate_without_confirms(b):
    """313 with the properties and the body. The message is not stored."""
    channel = b.channel()
    queue = b.queue(channel)
    channel.publish("", queue, b"x", immediate=True, headers={"h": 1}, message_id="m")
    returned = channel.expect("basic.return")
    equal((returned.code, returned.text, returned.exchange, returned.routing_key), (313, "NO_CONSUMERS", "", queue))
    message = returned.message
    equal((message.body, message.headers, message.properties), (b"x", {"h": 1}, {"message_id": "m"}))
    equal(b.count(channel, queue), 0)


@immediate
def immediate_needs_a_consumer_below_its_prefetch_limit(b):
    """A return precedes its confirm."""
    channel, consumer = b.confirming(), b.channel()
    queue = b.queue(channel)
    equal(returns_of(channel, "", queue, b"early"), [(313, b"early")])
    consumer.call("basic.qos", prefetch_count=1)
    b.consume(consumer, queue)
    for body in b"first", b"second":
        equal(returns_of(channel, "", queue, body), [])
        delivery = consumer.expect("basic.deliver")
        equal(delivery.message.body, body)
        equal(returns_of(channel, "", queue, b"busy"), [(313, b"busy")])
        consumer.send("basic.ack", delivery_tag=delivery.delivery_tag)
        consumer.sync()


@immediate
def immediate_skips_queues_without_a_consumer(b):
    """One consumer is enough to prevent the return."""
    channel, consumer = b.confirming(), b.channel()
    exchange, served, idle = b.exchange(channel, "fanout"), b.queue(channel), b.queue(channel)
    b.bind(channel, served, exchange)
    b.bind(channel, idle, exchange)
    b.consume(consumer, served)
    equal(returns_of(channel, exchange, ""), [])
    equal((b.bodies(consumer, 1), b.count(channel, idle)), (["x"], 0))


@immediate
def immediate_with_mandatory(b):
    """One return, which is 312 only for a mandatory message without a route."""
    channel = b.confirming()
    equal(returns_of(channel, "", b.name(), mandatory=True), [(312, b"x")])
    equal(returns_of(channel, "", b.queue(channel), mandatory=True), [(313, b"x")])
    equal(returns_of(channel, "", b.name()), [(313, b"x")])


@immediate
def immediate_is_decided_at_commit(b):
    """Earlier messages of the transaction count against the prefetch limit. A rollback returns nothing."""
    channel, consumer = b.channel(), b.channel()
    queue = b.queue(channel)
    channel.call("tx.select")
    channel.publish("", queue, b"rolled back", immediate=True)
    channel.call("tx.rollback")
    channel.publish("", queue, b"taken", immediate=True)
    channel.publish("", b.name(), b"unrouted", mandatory=True, immediate=True)
    channel.publish("", queue, b"surplus", immediate=True)
    channel.sync()
    equal(list(channel.inbox), [])
    consumer.call("basic.qos", prefetch_count=1)
    b.consume(consumer, queue)
    channel.send("tx.commit")
    equal(returns_before(channel, "tx.commit-ok"), [(312, b"unrouted"), (313, b"surplus")])
    equal((b.bodies(consumer, 1), b.count(channel, queue)), (["taken"], 0))


@immediate
def immediate_with_a_large_body(b):
    """3 MB, which the broker stores in parts, are returned or delivered whole."""
    channel, transacted, consumer = b.confirming(), b.channel(), b.channel()
    queue, body = b.queue(channel), bytes(range(251)) * 12_000
    equal(returns_of(channel, "", queue, body), [(313, body)])
    transacted.call("tx.select")
    transacted.publish("", queue, body, immediate=True)
    transacted.send("tx.commit")
    equal(returns_before(transacted, "tx.commit-ok"), [(313, body)])
    equal(b.count(channel, queue), 0)
    b.consume(consumer, queue)
    equal(returns_of(channel, "", queue, body), [])
    equal(consumer.expect("basic.deliver").message.body, body)
