"""The workloads of ../program.py with Proton's blocking API, on one connection. Any error raises an exception."""

import itertools
import select
import sys
import time

from proton import Message  # type: ignore[import-not-found]
from proton.utils import BlockingConnection, BlockingReceiver  # type: ignore[import-not-found]

PAUSE_SECONDS = 0.005


def body(number: int) -> str:
    return str(number).ljust(200_000 if number % 100 == 99 else 100)


def report(stage: str, number: int = 0, redelivered: bool = False) -> None:
    print(stage, number, str(redelivered).lower(), flush=True)


def receive(receiver: BlockingReceiver, stage: str) -> Message:
    message = receiver.receive()
    receiver.accept()
    number = int(message.body.strip())
    if message.body != body(number):
        raise ValueError(f"the body of message {number} is damaged")
    report(stage, number, not message.first_acquirer)
    return message


def main() -> None:
    connection = BlockingConnection(f"127.0.0.1:{sys.argv[1]}", reconnect=False)
    sender = connection.create_sender(None)
    stream = connection.create_receiver("proton.stream", credit=50)
    requests = connection.create_receiver("proton.rpc")
    replies = connection.create_receiver(None, dynamic=True)
    for number in itertools.takewhile(lambda _: not select.select([sys.stdin], [], [], 0)[0], itertools.count()):
        sender.send(Message(body(number), address="/queues/proton.stream", durable=True))
        report("stream confirmed", number)
        report("rpc called", number)
        sender.send(Message(body(number), address="/queues/proton.rpc", reply_to=replies.remote_source.address))
        request = receive(requests, "rpc served")
        sender.send(Message(request.body, address=request.reply_to))
        receive(replies, "rpc answered")
        time.sleep(PAUSE_SECONDS)
        receive(stream, "stream received")
    report("stream stopped")
    report("rpc stopped")
    sys.stdin.read()
    connection.close()


if __name__ == "__main__":
    main()
