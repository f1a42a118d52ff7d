"""Uses version 1 of rabbitmq-amqp-python-client, whose own tests are in none of its packages.

Version 2 is a rewrite with another encoder, so its suite says nothing about version 1.
"""

import contextlib
import signal
import time
import uuid
from datetime import UTC, datetime, timedelta

import pytest
import rabbitmq_amqp_python_client as client
from rabbitmq_amqp_python_client import AddressHelper, Message, symbol
from rabbitmq_amqp_python_client.qpid.proton import ProtonException

URI = "amqp://guest:guest@127.0.0.1:5672/"
# A consumer has no timeout of its own.
TEST_SECONDS = 30
QUEUE_TYPES = {
    "classic": client.ClassicQueueSpecification,
    "quorum": client.QuorumQueueSpecification,
    "stream": client.StreamSpecification,
}


class Enough(BaseException):
    """Ends `Consumer.run`, which only returns by an exception."""


class Collector(client.AMQPMessagingHandler):
    """Settles each delivery with the next of `outcomes`: a method of the delivery context, and its arguments."""

    def __init__(self, outcomes):
        super().__init__()
        self.outcomes, self.messages = outcomes, []

    def on_amqp_message(self, event):
        if len(self.messages) == len(self.outcomes):
            return
        if outcome := self.outcomes[len(self.messages)]:
            getattr(self.delivery_context, outcome[0])(event, *outcome[1:])
        self.messages.append(event.message)
        if len(self.messages) == len(self.outcomes):
            raise Enough


ACCEPT, UNSETTLED = ("accept",), None


@contextlib.contextmanager
def connect():
    connection = client.Connection(URI, recovery_configuration=client.RecoveryConfiguration(active_recovery=False))
    connection.dial()
    with contextlib.closing(connection):
        yield connection


@pytest.fixture(autouse=True)
def deadline():
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail(f"no result after {TEST_SECONDS} s"))
    signal.alarm(TEST_SECONDS)
    yield
    signal.alarm(0)


@pytest.fixture
def connection():
    with connect() as connection:
        yield connection


@pytest.fixture
def management(connection):
    return connection.management()


def declare(management, kind="quorum", **settings):
    # The client must percent-encode this name.
    return management.declare_queue(QUEUE_TYPES[kind](f"python 1/{uuid.uuid4()}", **settings)).name


def publish(connection, queue, *messages):
    with contextlib.closing(connection.publisher(AddressHelper.queue_address(queue))) as publisher:
        for message in messages:
            assert publisher.publish(message).remote_state == client.OutcomeState.ACCEPTED


def numbered(count):
    return [Message(body=b"%d" % number) for number in range(count)]


def bodies(messages):
    return [bytes(message.body) for message in messages]


def consume(queue, outcomes, options=None):
    collector = Collector(outcomes)
    with connect() as connection, pytest.raises(Enough):
        connection.consumer(AddressHelper.queue_address(queue), collector, options).run()
    return collector.messages


def await_depth(management, queue, depth):
    while management.queue_info(queue).message_count != depth:
        time.sleep(0.05)


@pytest.mark.parametrize("kind", QUEUE_TYPES)
def test_a_queue_is_inspected_and_deleted(management, kind):
    queue = declare(management, kind)
    info = management.queue_info(queue)
    assert (info.name, info.queue_type.value, info.is_durable, info.message_count) == (queue, kind, True, 0)
    management.delete_queue(queue)
    with pytest.raises(client.ValidationCodeException, match="404"):
        management.queue_info(queue)
    management.delete_queue(queue)


COMMON = {
    "auto_expires": timedelta(minutes=1),
    "message_ttl": timedelta(seconds=30),
    "overflow_behaviour": "reject-publish",
    "single_active_consumer": True,
    "dead_letter_exchange": "amq.direct",
    "dead_letter_routing_key": "dead",
    "max_len": 10,
}
SETTINGS = {
    "classic": COMMON | {"max_priority": 5},
    "quorum": COMMON
    | {
        "deliver_limit": 3,
        "dead_letter_strategy": "at-least-once",
        "quorum_initial_group_size": 3,
        "cluster_target_group_size": 3,
        "leader_locator": "balanced",
    },
    "stream": {
        "max_age": timedelta(hours=1),
        "stream_max_segment_size_bytes": 10**8,
        "stream_filter_size_bytes": 32,
        "initial_group_size": 3,
        "leader_locator": "balanced",
    },
}


@pytest.mark.parametrize("kind", QUEUE_TYPES)
def test_every_setting_becomes_an_argument(management, kind):
    settings = SETTINGS[kind] | {"max_len_bytes": 10**9}
    arguments = management.queue_info(declare(management, kind, **settings)).arguments
    assert (arguments.pop("x-queue-type"), arguments["x-max-length-bytes"]) == (kind, 10**9)
    assert len(arguments) == len(settings)


def test_invalid_declarations_leave_the_link_usable(management):
    queue = declare(management, max_len=1)
    with pytest.raises(client.ValidationCodeException, match="PreconditionFailed"):
        management.declare_queue(client.QuorumQueueSpecification(queue, max_len=2))
    with pytest.raises(client.ValidationCodeException):
        declare(management, "classic", max_len=-1)
    assert management.queue_info(queue).arguments["x-max-length"] == 1


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_purge_counts_its_messages(connection, management, kind):
    queue = declare(management, kind)
    publish(connection, queue, *numbered(20))
    assert (management.purge_queue(queue), management.purge_queue(queue)) == (20, 0)


@pytest.mark.parametrize("key", ["", "a key;=/"])
@pytest.mark.parametrize("kind", ["direct", "topic", "fanout", "headers"])
def test_a_binding_routes_until_it_is_removed(connection, management, kind, key):
    queue = exchange = declare(management)
    management.declare_exchange(client.ExchangeSpecification(exchange, exchange_type=client.ExchangeType(kind)))
    binding = management.bind(client.ExchangeToQueueBindingSpecification(exchange, queue, key))
    publisher = connection.publisher(AddressHelper.exchange_address(exchange, key))
    publisher.publish(Message(body=b"routed"))
    management.unbind(binding)
    with pytest.raises(ProtonException) as raised:
        publisher.publish(Message(body=b"unroutable"))
    assert raised.value.state == client.OutcomeState.RELEASED
    publisher.close()
    management.delete_exchange(exchange)
    assert management.purge_queue(queue) == 1


def test_an_exchange_is_bound_to_an_exchange(connection, management):
    queue = exchange = declare(management)
    management.declare_exchange(client.ExchangeSpecification(exchange))
    management.bind(client.ExchangeToQueueBindingSpecification(exchange, queue, "key"))
    binding = management.bind(client.ExchangeToExchangeBindingSpecification("amq.direct", exchange, "key"))
    connection.publisher("/exchanges/amq.direct/key").publish(Message(body=b"routed"))
    management.unbind(binding)
    assert management.purge_queue(queue) == 1


def test_a_binding_is_removed_after_its_queue_and_exchange(management):
    queue = exchange = declare(management)
    management.declare_exchange(client.ExchangeSpecification(exchange))
    binding = management.bind(client.ExchangeToQueueBindingSpecification(exchange, queue, "key"))
    management.delete_exchange(exchange)
    management.delete_queue(queue)
    management.unbind(binding)


def test_each_message_names_its_queue(connection, management):
    queues, publisher = [declare(management), declare(management)], connection.publisher()
    for queue in queues:
        publisher.publish(Message(body=b"addressed", address=AddressHelper.queue_address(queue)))
    assert [management.purge_queue(queue) for queue in queues] == [1, 1]


def test_a_full_queue_rejects(connection, management):
    queue = declare(management, "classic", max_len=1, overflow_behaviour="reject-publish")
    with pytest.raises(client.AmqpMessageRejectedException):
        publish(connection, queue, *numbered(2))


def test_accepted_messages_are_removed(connection, management):
    queue = declare(management)
    publish(connection, queue, *numbered(200))
    assert bodies(consume(queue, [ACCEPT] * 200)) == bodies(numbered(200))
    assert management.purge_queue(queue) == 0


def test_unsettled_messages_return(connection, management):
    queue = declare(management)
    publish(connection, queue, *numbered(5))
    consume(queue, [UNSETTLED] * 5)
    await_depth(management, queue, 5)


def test_presettled_messages_do_not_return(connection, management):
    queue = declare(management)
    publish(connection, queue, *numbered(5))
    consume(queue, [UNSETTLED] * 5, client.ConsumerOptions(client.ConsumerSettleStrategy.PreSettled))
    assert management.purge_queue(queue) == 0


@pytest.mark.parametrize("annotations", [{}, {symbol("x-opt-reason"): "later"}], ids=["plain", "annotated"])
def test_a_requeued_message_returns(connection, management, annotations):
    queue = declare(management)
    publish(connection, queue, *numbered(1))
    _, again = consume(queue, [("requeue_with_annotations", annotations) if annotations else ("requeue",), ACCEPT])
    assert annotations.items() <= again.annotations.items()


@pytest.mark.parametrize("annotations", [{}, {symbol("x-opt-reason"): "invalid"}], ids=["plain", "annotated"])
def test_a_discarded_message_is_dead_lettered(connection, management, annotations):
    dead = declare(management)
    queue = declare(management, dead_letter_exchange="", dead_letter_routing_key=dead)
    publish(connection, queue, *numbered(1))
    consume(queue, [("discard_with_annotations", annotations) if annotations else ("discard",)])
    [message] = consume(dead, [ACCEPT])
    assert (annotations | {"x-first-death-reason": "rejected"}).items() <= message.annotations.items()


def direct_reply_consumer(connection, handler):
    options = client.ConsumerOptions(client.ConsumerSettleStrategy.DirectReplyTo)
    return connection.consumer(message_handler=handler, consumer_options=options)


def test_a_direct_reply_has_its_own_kind_of_address(connection):
    assert direct_reply_consumer(connection, Collector([])).address.startswith("/queues/amq.rabbitmq.reply-to.")


def test_a_direct_reply_arrives(connection, management):
    collector = Collector([UNSETTLED])
    with connect() as requester, pytest.raises(Enough):
        consumer = direct_reply_consumer(requester, collector)
        queue = declare(management)
        publish(requester, queue, Message(body=b"request", reply_to=consumer.address))
        [request] = consume(queue, [ACCEPT])
        connection.publisher().publish(Message(body=b"reply", address=request.reply_to))
        consumer.run()
    assert bodies(collector.messages) == [b"reply"]


@pytest.mark.parametrize(
    ("start", "first"),
    [(client.OffsetSpecification.first, 0), (0, 0), (7, 7), (datetime(2020, 1, 1, tzinfo=UTC), 0)],
    ids=["first", "zero", "seven", "time"],
)
def test_a_stream_is_read_from_an_offset(connection, management, start, first):
    stream = declare(management, "stream")
    publish(connection, stream, *numbered(10))
    messages = consume(stream, [ACCEPT] * (10 - first), client.StreamConsumerOptions(start))
    assert [message.annotations["x-stream-offset"] for message in messages] == list(range(first, 10))


FILTERS = {
    "values": ({"values": ["blue"]}, [b"blue"]),
    "unfiltered": ({"values": ["blue"], "match_unfiltered": True}, [b"none", b"blue"]),
    "properties": ({"message_properties": client.MessageProperties(subject="blue", group_id="blue")}, [b"blue"]),
    "application": ({"application_properties": {"colour": "blue"}}, [b"blue"]),
    "sql": ({"sql": "properties.subject LIKE 'b%' AND colour = 'blue'"}, [b"blue"]),
}


@pytest.mark.parametrize("kind", FILTERS)
def test_a_stream_is_filtered(connection, management, kind):
    def coloured(colour):
        properties = {"subject": colour, "group_id": colour, "application_properties": {"colour": colour}}
        return Message(body=colour.encode(), annotations={"x-stream-filter-value": colour}, **properties)

    stream, (filters, expected) = declare(management, "stream"), FILTERS[kind]
    publish(connection, stream, coloured("red"), Message(body=b"none"), coloured("blue"))
    options = client.StreamConsumerOptions(client.OffsetSpecification.first, client.StreamFilterOptions(**filters))
    assert bodies(consume(stream, [ACCEPT] * len(expected), options)) == expected
