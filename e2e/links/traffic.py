"""Publishers and consumers that use pika at its default settings, and reconnect as applications do."""

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPConnectionError

TIMEOUT_SECONDS = 120
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def wait_until(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_true():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {TIMEOUT_SECONDS} s: {what}")
        time.sleep(0.02)


@contextmanager
def channel(uri: str) -> Iterator[BlockingChannel]:
    with pika.BlockingConnection(pika.URLParameters(uri)) as connection:
        yield connection.channel()


def ready(uri: str, queue: str) -> int:
    with channel(uri) as opened:
        return int(opened.queue_declare(queue, passive=True).method.message_count or 0)


class Client(threading.Thread):
    """Calls `work` until it is stopped, and reconnects whenever its connection fails."""

    def __init__(self, uri: str) -> None:
        super().__init__(daemon=True)
        self.uri = uri
        self.stopping = threading.Event()
        self.failure: Exception | None = None

    def work(self, opened: BlockingChannel) -> None:
        raise NotImplementedError

    def run(self) -> None:
        while not self.stopping.is_set():
            try:
                with channel(self.uri) as opened:
                    self.work(opened)
            except AMQPConnectionError:
                self.stopping.wait(0.1)
            except Exception as error:
                self.failure = error
                return

    def stop(self) -> None:
        self.stopping.set()
        self.join(TIMEOUT_SECONDS)
        if self.failure or self.is_alive():
            raise AssertionError(f"the client of {self.uri} failed or hangs: {self.failure!r}")


class Publisher(Client):
    """Setting `uri` moves it to another broker."""

    def __init__(self, uri: str, exchange: str, routing_key: str, declares: bool = False) -> None:
        super().__init__(uri)
        self.exchange, self.routing_key, self.declares = exchange, routing_key, declares
        self.sent = 0
        self.confirmed: set[int] = set()
        self.start()

    def work(self, opened: BlockingChannel) -> None:
        uri = self.uri
        if self.declares:
            opened.queue_declare(self.routing_key, durable=True)
        opened.confirm_delivery()
        while not self.stopping.is_set() and uri == self.uri:
            self.sent += 1
            opened.basic_publish(self.exchange, self.routing_key, str(self.sent).encode(), PERSISTENT)
            self.confirmed.add(self.sent)

    def await_more(self, count: int = 500) -> None:
        wanted = len(self.confirmed) + count
        wait_until(f"{count} more confirms", lambda: len(self.confirmed) >= wanted or self.failure)


class Consumer(Client):
    def __init__(self, uri: str, queue: str, received: Counter[int]) -> None:
        super().__init__(uri)
        self.queue, self.received = queue, received
        self.start()

    def work(self, opened: BlockingChannel) -> None:
        opened.basic_qos(prefetch_count=100)
        for method, _, body in opened.consume(self.queue, inactivity_timeout=0.1):
            if method and body:
                self.received[int(body)] += 1
                opened.basic_ack(method.delivery_tag or 0)
            if self.stopping.is_set():
                return


def account(publisher: Publisher, received: Counter[int]) -> str:
    """Stops the publisher, and waits until every confirmed message has been received."""
    publisher.stop()
    try:
        wait_until("every confirmed message has arrived", lambda: publisher.confirmed <= set(received))
    except TimeoutError:
        missing = sorted(publisher.confirmed - set(received))
        raise AssertionError(f"{len(missing)} lost for '{publisher.routing_key}': {missing[:20]}") from None
    return f"{len(publisher.confirmed)} confirmed, 0 lost, {received.total() - len(received)} duplicates"
