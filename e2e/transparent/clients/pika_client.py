"""The workloads of ../program.py with pika's BlockingConnection: one thread and one connection for each role."""

import itertools
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from functools import partial

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic, BasicProperties

PREFETCH = 50
CIRCULATING = 5
PAUSE_SECONDS = 0.005
POLL_SECONDS = 0.1
PERSISTENT = BasicProperties(delivery_mode=2)

Delivery = tuple[Basic.Deliver, BasicProperties, int]

stopping = threading.Event()
closing = threading.Event()


def report(workload: str, stage: str, number: int = 0, redelivered: bool = False) -> None:
    os.write(1, f"{workload} {stage} {number} {str(redelivered).lower()}\n".encode())


def body(number: int) -> bytes:
    return str(number).encode().ljust(200_000 if number % 100 == 99 else 100)


def declare(channel: BlockingChannel, name: str) -> str:
    channel.queue_declare(f"pika.{name}", durable=True)
    return f"pika.{name}"


def consume(channel: BlockingChannel, queue: str, auto_ack: bool = False) -> Iterator[Delivery]:
    """Starts a consumer at once. The iterator ends when the program closes."""
    pending: list[Delivery] = []

    def receive(_: BlockingChannel, method: Basic.Deliver, properties: BasicProperties, content: bytes) -> None:
        if content != body(int(content)):
            raise ValueError(f"the body of message {int(content)} is damaged")
        pending.append((method, properties, int(content)))

    def deliveries() -> Iterator[Delivery]:
        while pending or not closing.is_set():
            if pending:
                yield pending.pop(0)
            elif channel.is_open and channel.consumer_tags:
                channel.connection.process_data_events(POLL_SECONDS)
            else:
                raise ConnectionError(f"the broker ended the consumer of {queue}")

    channel.basic_qos(prefetch_count=PREFETCH)
    channel.basic_consume(queue, receive, auto_ack=auto_ack)
    return deliveries()


def ack(channel: BlockingChannel, method: Basic.Deliver) -> None:
    assert method.delivery_tag
    channel.basic_ack(method.delivery_tag)


def numbers(workload: str) -> Iterator[int]:
    for number in itertools.count():
        if stopping.wait(PAUSE_SECONDS):
            break
        yield number
    report(workload, "stopped")


def publish(channel: BlockingChannel) -> None:
    queue = declare(channel, "stream")
    channel.confirm_delivery()
    for number in numbers("stream"):
        channel.basic_publish("", queue, body(number), PERSISTENT, mandatory=True)
        report("stream", "confirmed", number)


def receive(workload: str, channel: BlockingChannel) -> None:
    for method, _, number in consume(channel, declare(channel, workload)):
        ack(channel, method)
        report(workload, "received", number, method.redelivered)


def serve(workload: str, channel: BlockingChannel) -> None:
    for method, request, number in consume(channel, declare(channel, workload)):
        assert request.reply_to
        channel.basic_publish(
            "", request.reply_to, body(number), BasicProperties(correlation_id=request.correlation_id)
        )
        ack(channel, method)
        report(workload, "served", number, method.redelivered)


def call(workload: str, channel: BlockingChannel) -> None:
    requests = declare(channel, workload)
    direct = workload == "direct-rpc"
    reply_to = "amq.rabbitmq.reply-to" if direct else channel.queue_declare("", exclusive=True).method.queue
    assert reply_to
    replies = consume(channel, reply_to, auto_ack=direct)
    for number in numbers(workload):
        report(workload, "called", number)
        channel.basic_publish(
            "", requests, body(number), BasicProperties(reply_to=reply_to, correlation_id=str(number))
        )
        method, reply, answer = next(replies)
        if reply.correlation_id != str(answer):
            raise ValueError(f"reply {answer} has the correlation id {reply.correlation_id}")
        if not direct:
            ack(channel, method)
        report(workload, "answered", answer, method.redelivered)
    for method, _, answer in replies:
        report(workload, "answered", answer, method.redelivered)


def transact(channel: BlockingChannel) -> None:
    ring, output = declare(channel, "tx-ring"), declare(channel, "tx")
    channel.tx_select()
    for number in range(CIRCULATING):
        channel.basic_publish("", ring, body(number), PERSISTENT)
    channel.tx_commit()
    retired = 0
    for method, _, number in consume(channel, ring):
        report("tx", "taken", number, method.redelivered)
        if number % 4 == 3:
            ack(channel, method)
            channel.basic_publish("", output, body(-number), PERSISTENT)
            channel.tx_rollback()
            report("tx", "rolled-back", number)
        ack(channel, method)
        channel.basic_publish("", output, body(number), PERSISTENT)
        # Pausing here makes faults hit open transactions.
        if stopping.wait(PAUSE_SECONDS):
            retired += 1
        else:
            channel.basic_publish("", ring, body(number + CIRCULATING), PERSISTENT)
        channel.tx_commit()
        report("tx", "committed", number)
        if retired == CIRCULATING:
            report("tx", "stopped")


def run(role: Callable[[BlockingChannel], None]) -> None:
    try:
        connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", int(sys.argv[1])))
        role(connection.channel())
        connection.close()
    except BaseException:
        traceback.print_exc()
        os._exit(1)


def main() -> None:
    roles: list[Callable[[BlockingChannel], None]] = [publish, transact]
    roles += [partial(receive, workload) for workload in ("stream", "tx")]
    roles += [partial(role, workload) for role in (serve, call) for workload in ("rpc", "direct-rpc")]
    for role in roles:
        threading.Thread(target=run, args=(role,)).start()
    sys.stdin.readline()
    stopping.set()
    sys.stdin.read()
    closing.set()


if __name__ == "__main__":
    main()
