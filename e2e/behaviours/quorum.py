"""Features of quorum queues: at-least-once dead-lettering, and consumer priorities with a single active consumer."""

from behaviour import behaviour, equal

QUORUM = {"durable": True, "x_queue_type": "quorum"}
AT_LEAST_ONCE = {"x_dead_letter_strategy": "at-least-once", "x_overflow": "reject-publish"}


def expiring_into(b, channel, target, **arguments):
    dead_letters = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": target}
    return b.queue(channel, x_message_ttl=0, **dead_letters, **arguments)


@behaviour
def at_least_once_letters_wait_for_their_target(b):
    channel, target = b.confirming(), b.name()
    source = expiring_into(b, channel, target, **QUORUM, **AT_LEAST_ONCE)
    for number in range(10):
        b.confirmed(channel, "", source, str(number))
    b.await_count(channel, source, 0)
    b.queue(channel, target)
    if not b.ours:
        # RabbitMQ retries after three minutes, or when the source queue's policy changes.
        b.policy(source, {"dead-letter-routing-key": target, "max-length": 100})
    b.await_count(channel, target, 10)
    equal(sorted(b.drain(channel, target)), [str(number) for number in range(10)])


@behaviour
def at_least_once_letters_count_against_the_length_limit(b):
    """A purge leaves them. RabbitMQ accepts a few publishes above the limit."""
    channel = b.confirming()
    source = expiring_into(b, channel, b.name(), x_max_length=2, **QUORUM, **AT_LEAST_ONCE)
    b.eventually(lambda: b.count(channel, source) == 0 and b.confirmed(channel, "", source, "x") == "nack")
    b.await_count(channel, source, 0)
    equal(channel.call("queue.purge", queue=source).message_count, 0)
    equal(b.confirmed(channel, "", source, "x"), "nack")


@behaviour
def an_unknown_dead_letter_strategy(b):
    channel, queue = b.channel(), b.name()
    argument = f"invalid arg 'x-dead-letter-strategy' for queue '{queue}' in vhost '/'"
    with b.refused(406, f"PRECONDITION_FAILED - {argument}: invalid_dlx_strategy", (50, 10)):
        b.queue(channel, queue, x_dead_letter_strategy="twice", **QUORUM)


@behaviour
def a_full_queue_rejects_dead_letters(b):
    """With reject-publish-dlx it dead-letters them in turn."""
    channel = b.confirming()
    last = b.queue(channel)
    onward = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": last}
    target = b.queue(channel, x_max_length=1, x_overflow="reject-publish-dlx", **onward)
    source = expiring_into(b, channel, target)
    for body in "abc":
        b.confirmed(channel, "", source, body)
    b.await_count(channel, last, 2)
    equal((b.drain(channel, target), b.drain(channel, last)), (["a"], ["b", "c"]))


@behaviour
def a_higher_priority_replaces_a_single_active_consumer(b):
    """After the active one has settled its messages."""
    channel, first, second = b.confirming(), b.channel(), b.channel()
    queue = b.queue(channel, x_single_active_consumer=True, **QUORUM)
    b.consume(first, queue)
    b.confirmed(channel, "", queue, "a")
    equal(b.bodies(first, 1), ["a"])
    b.consume(second, queue, arguments={"x-priority": 5})
    b.confirmed(channel, "", queue, "b")
    b.silent(second)
    first.send("basic.ack", delivery_tag=1)
    equal(b.bodies(second, 1), ["b"])


@behaviour
def a_redeclare_may_omit_the_consumer_timeout(b):
    channel = b.channel()
    queue = b.queue(channel, x_consumer_timeout=600_000, **QUORUM)
    equal(b.queue(channel, queue, **QUORUM), queue)
