"""The features of consumers, channels and connections."""

from random import Random

from model import Queue
from queue_features import draw_size, publish
from workload import CORE, Step, Workload, operation, queue_option, set_up

from client import REPLY_TO, Consumer

MAX_CHANNELS = 6
MAX_CONSUMERS_PER_QUEUE = 4


@queue_option("single-active-consumer")
def single_active_consumer(_: Workload, queue: Queue, generator: Random) -> None:
    if generator.random() < 0.6:
        queue.arguments["x-single-active-consumer"] = True


@queue_option("competing-consumers")
def competing_consumers(_: Workload, queue: Queue, generator: Random) -> None:
    queue.pooled = generator.random() < 0.3 and not queue.has("x-single-active-consumer")


# These features only change how other operations draw their arguments.
for modifier in ("prefetch", "auto-ack", "consumer-priorities", "multiple-acks"):
    set_up(modifier)(lambda *_: None)


@operation(CORE, 18, basic=True)
def consume(step: Step) -> str | None:
    """Which of two equal consumers gets a message is not defined, so consumers are equal only in a pool."""
    workload, generator, channel, queue = step.workload, step.random, step.channel, step.pick_queue()
    others = [consumer.priority for _, consumer in workload.consumers(queue)]
    priority = generator.randrange(4) if "consumer-priorities" in workload.features and not queue.pooled else 0
    has_rival = priority in others and not queue.pooled and not queue.has("x-single-active-consumer")
    # Nor is it defined which consumer gets a shared prefetch.
    is_taken = channel.shared_prefetch and (channel.consumers or channel.unacknowledged())
    if queue.expiring or has_rival or is_taken or len(others) >= MAX_CONSUMERS_PER_QUEUE or not step.claim([queue]):
        return None
    no_ack = queue.pooled or ("auto-ack" in workload.features and generator.random() < 0.25)
    prefetch = generator.choice([0, 1, 1, 2, 3]) if "prefetch" in workload.features else 0
    consumer = Consumer(workload.new_name("k"), queue, no_ack, prefetch, priority)
    channel.consume(consumer)
    return f"consume {queue.name} as {consumer.tag}, no_ack={no_ack}, prefetch={prefetch}, priority={priority}"


@operation(CORE, 7)
def cancel(step: Step) -> str | None:
    if not step.channel.consumers:
        return None
    consumer = step.random.choice(list(step.channel.consumers.values()))
    if not (step.claim([consumer.queue]) if consumer.queue else step.claim_all()):
        return None
    step.channel.send("basic.cancel", consumer_tag=consumer.tag)
    return f"cancel {consumer.tag}"


@operation("gets", 14)
def get(step: Step) -> str | None:
    queue = step.pick_queue()
    # The channel's consumers pause until the answer, so their messages may or may not go to others or be dropped.
    paused = [consumer.queue for consumer in step.channel.consumers.values()]
    if not step.claim([queue, *paused]):
        return None
    no_ack = "auto-ack" in step.workload.features and step.random.random() < 0.3
    step.channel.get(queue, no_ack)
    return f"get from {queue.name}, no_ack={no_ack}"


def settle(step: Step, outcome: str) -> str | None:
    """Chooses by message, because the tags of one step's deliveries from different queues can be in any order."""
    channel = step.channel
    if not channel.held:
        return None
    chosen = step.random.choice(sorted(channel.held.values(), key=lambda it: (it.step, it.copy())))
    multiple = "multiple-acks" in step.workload.features and step.random.random() < 0.4 and outcome != "fail"
    tag = max(it.tag for it in channel.held.values() if it.step == chosen.step) if multiple else chosen.tag
    covered = channel.covered_by(tag, multiple)
    sharing = [consumer.queue for consumer in channel.consumers.values() if channel.shared_prefetch]
    if not step.claim([delivery.queue for delivery in covered] + sharing):
        return None
    channel.settle(tag, multiple, outcome)
    return f"{outcome} {', '.join(' from '.join(copy) for copy in sorted(it.copy() for it in covered))}"


@operation(CORE, 20, basic=True)
def acknowledge(step: Step) -> str | None:
    return settle(step, "ack")


@operation("nacks", 14)
def nack(step: Step) -> str | None:
    return settle(step, step.random.choice(["requeue", "requeue", "reject"]))


@operation("nacks", 2)
def recover(step: Step) -> str | None:
    if step.channel.mode == "tx" or not step.channel.held or not step.claim_all():
        return None
    step.channel.recover()
    return "recover"


@operation("transactions", 30)
def end_transaction(step: Step) -> str | None:
    channel = step.channel
    has_work = channel.uncommitted_publishes or len(channel.unacknowledged()) > len(channel.held)
    if not has_work or not step.claim_all():
        return None
    if step.random.random() < 0.25:
        channel.roll_back()
        return "roll back"
    channel.send("tx.commit")
    return "commit"


@operation("direct-reply-to", 6)
def request(step: Step) -> str | None:
    channel, queue = step.channel, step.random.choice(step.workload.work_queues())
    if channel.mode == "tx" or not step.claim_all():
        return None
    if all(consumer.queue for consumer in channel.consumers.values()):
        channel.consume(Consumer(step.workload.new_name("replies"), None, no_ack=True))
    return f"{publish(step, '', queue.name, {queue}, reply_to=REPLY_TO)} as requests"


@operation("direct-reply-to", 10)
def reply(step: Step) -> str | None:
    requests = step.workload.notebook.requests
    if not requests or step.channel.mode == "tx" or not step.claim_all():
        return None
    name = step.random.choice(sorted(requests))
    message = step.workload.notebook.accounts.create(draw_size(step), set())
    step.channel.publish(message, "", requests.pop(name), False)
    return f"reply to {name} with {message.name} ({message.size} B)"


@operation(CORE, 3, basic=True)
def open_channel(step: Step) -> str | None:
    if len(step.workload.channels()) >= MAX_CHANNELS or not step.claim_all():
        return None
    channel = step.workload.open_channel(step.channel.client, step.random)
    return f"open {channel.name}, shared_prefetch={channel.shared_prefetch}"


@operation("closing", 3)
def close(step: Step) -> str | None:
    if not step.claim_all():
        return None
    endings = {
        "close the channel": step.channel.close,
        "close the connection": step.channel.client.close,
        "drop the connection": step.channel.client.abort,
    }
    ending = step.random.choice(list(endings))
    endings[ending]()
    return ending


@operation("channel-errors", 4)
def cause_channel_error(step: Step) -> str | None:
    """The application does not wait for the error, so it may go on to publish or close."""
    workload, generator, channel = step.workload, step.random, step.channel
    if not step.claim_all():
        return None
    queue, accounts = generator.choice(workload.work_queues()), workload.notebook.accounts
    errors = {
        "publish to a missing exchange": lambda: channel.publish(accounts.create(16, set()), "missing", "", False),
        "get from a missing queue": lambda: channel.send("basic.get", queue="missing"),
        "ack an unknown tag": lambda: channel.send("basic.ack", delivery_tag=1_000_000),
        "redeclare a queue differently": lambda: channel.send("queue.declare", queue=queue.name, auto_delete=True),
    }
    done = [generator.choice(list(errors))]
    errors[done[0]]()
    channel.expects_error = True
    if generator.random() < 0.5:
        message = accounts.create(16, {queue})
        channel.publish(message, "", queue.name, False)
        done.append(f"publish {message.name} to {queue.name}")
    if generator.random() < 0.5:
        channel.close()
        done.append("close the channel")
    return "; ".join(done)
