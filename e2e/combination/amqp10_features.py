"""The features of AMQP 1.0 and JMS. A seed with any of them has the application, and the operations of `LINKS`."""

from collections.abc import Callable, Iterator
from random import Random

import proton  # type: ignore[import-not-found]
from amqp10_application import COLOURS, Action, Application
from amqp10_destination import Destination, Receiver, Source
from failure import Failure
from workload import Workload, set_up

NAMES = tuple(
    f"amqp10-{it}"
    for it in ("links", "transactions", "selectors", "browsers", "subscriptions", "delivery-delay", "annotations")
)
LINKS, TRANSACTIONS, _, BROWSERS, SUBSCRIPTIONS, DELAY, ANNOTATIONS = NAMES
MAX_RECEIVERS = 3
MAX_SUBSCRIPTIONS = 3
DELAY_MS = 40
OPERATIONS: list[tuple[str, Action, int]] = []


def operation(feature: str, weight: int) -> Callable[[Action], None]:
    return lambda action: OPERATIONS.append((feature, action, weight))


def start_application(workload: Workload, generator: Random) -> None:
    if not any(isinstance(it, Application) for it in workload.companions):
        weights = {action: weight for feature, action, weight in OPERATIONS if feature in (LINKS, *workload.features)}
        workload.companions.append(Application(workload, weights, generator))


for name in NAMES:
    set_up(name)(start_application)


def draw_selector(application: Application, destination: Destination) -> str | None:
    return application.random.choice([None, *COLOURS, *COLOURS]) if destination.has_selectors else None


def has_rival(destination: Destination, receiver: Receiver) -> bool:
    """Which of two receivers gets a message is not defined, so only one of those that select it may have credit."""
    others = [it for it in destination.receivers_of(receiver.source) if it is not receiver and it.link.credit]
    return any(not receiver.colour or it.colour in (None, receiver.colour) for it in others)


def attach_with_credit(application: Application, destination: Destination, source: Source, colour: str | None) -> str:
    receiver = destination.attach(source, colour)
    if not has_rival(destination, receiver):
        receiver.link.flow(application.random.choice([0, 2, 6]))
    return f"attach {receiver.link.name} for {colour or 'all'} with credit {receiver.link.credit}"


@operation(LINKS, 10)
def send(application: Application, destination: Destination) -> Iterator[str]:
    generator = application.random
    sizes = generator.choices([16, 5000, 140_000], [16, 3, 1], k=generator.choice([1, 3, 5]))
    yield "send " + ", ".join(destination.send(generator.choice(COLOURS), size) for size in sizes)


@operation(LINKS, 8)
def attach(application: Application, destination: Destination) -> Iterator[str]:
    sources = [it for it in destination.sources if it.is_shared or not destination.receivers_of(it)]
    if sources and len(destination.receivers) < MAX_RECEIVERS:
        source = application.random.choice(sources)
        colour = source.colour if destination.is_topic else draw_selector(application, destination)
        yield attach_with_credit(application, destination, source, colour)


@operation(LINKS, 3)
def detach(application: Application, destination: Destination) -> Iterator[str]:
    if receivers := [it for it in destination.receivers if not it.uncommitted]:
        receiver = application.random.choice(receivers)
        destination.detach(receiver)
        yield f"detach {receiver.link.name}"


@operation(LINKS, 10)
def grant_credit(application: Application, destination: Destination) -> Iterator[str]:
    if not (receivers := [it for it in destination.receivers if not has_rival(destination, it)]):
        return
    receiver, credit = application.random.choice(receivers), application.random.choice([1, 2, 5])
    link, drains = receiver.link, application.random.random() < 0.35
    (link.drain if drains else link.flow)(credit)
    expected = len(receiver.held) + min(link.credit, len(receiver.source.matching(receiver.colour)))
    yield f"give {link.name} credit {credit}, drain={drains}"
    if len(receiver.held) != expected:
        raise Failure(f"the credit of {link.name} ended with {len(receiver.held)} deliveries instead of {expected}")


@operation(LINKS, 16)
def settle(application: Application, destination: Destination) -> Iterator[str]:
    if held := [(receiver, message) for receiver in destination.receivers for message in receiver.held]:
        receiver, message = application.random.choice(held)
        outcome = application.random.choices(["accepted", "rejected", "released", "modified"], [4, 1, 2, 2])[0]
        destination.settle(receiver, message, outcome)
        yield f"settle {message.name} on {receiver.link.name} as {outcome}"


@operation(ANNOTATIONS, 8)
def annotate(application: Application, destination: Destination) -> Iterator[str]:
    if held := [(receiver, message) for receiver in destination.receivers for message in receiver.held]:
        receiver, message = application.random.choice(held)
        note = f"note-{application.random.randrange(1000)}"
        destination.annotate(receiver, message, note)
        destination.settle(receiver, message, "modified")
        yield f"settle {message.name} on {receiver.link.name} as modified, with an annotation"


@operation(TRANSACTIONS, 8)
def declare_or_discharge(application: Application, destination: Destination) -> Iterator[str]:
    if destination.transaction():
        commit = application.random.random() < 0.7
        destination.discharge(commit)
        yield "commit" if commit else "roll back"
    else:
        destination.declare()
        yield "declare a transaction"


@operation(DELAY, 3)
def send_delayed(application: Application, destination: Destination) -> Iterator[str]:
    """The barrier sees the end of the delay only if a queue takes the message."""
    colour = application.random.choice(COLOURS)
    if any(it.colour in (None, colour) for it in destination.sources):
        yield f"send {destination.send(colour, 16, DELAY_MS)} with a delay"


@operation(BROWSERS, 5)
def browse(application: Application, destination: Destination) -> Iterator[str]:
    """Asks for one message before the event, and for the others after it."""
    if destination.is_topic or not destination.sources[0].ready:
        return
    connection, colour = destination.connection, application.random.choice([None, *COLOURS])
    expected, owner = [it.name for it in destination.sources[0].matching(colour)], application.deployment.cluster.focus
    seen: list[str] = []
    link = destination.new_link(destination.new_name(f"{destination.address}.browser"))
    link.source.distribution_mode, link.snd_settle_mode = proton.Terminus.DIST_MODE_COPY, proton.Link.SND_SETTLED
    connection.receive(link, colour, lambda _, message: seen.append(message.id))
    connection.allow_detach(link)
    link.flow(1)
    yield f"browse {colour or 'all'}"
    link.drain(len(expected))
    connection.await_answers(lambda: f"the end of {link.name}" if link.credit and not link.remote_condition else None)
    if link.remote_condition and application.deployment.cluster.focus != owner:
        # A move detaches a browser that has begun (docs/jms.md).
        expected = expected[: len(seen)]
        link.close()
    elif link.remote_condition:
        raise Failure(f"{link.name} was detached with {link.remote_condition}")
    else:
        connection.detach(link)
    if seen != expected:
        raise Failure(f"{link.name} saw {seen} instead of {expected}")


@operation(SUBSCRIPTIONS, 10)
def subscribe(application: Application, destination: Destination) -> Iterator[str]:
    if destination.is_topic and len(destination.sources) < MAX_SUBSCRIPTIONS:
        kind = application.random.choice(["durable", "shared", "shared-durable"])
        colour = draw_selector(application, destination)
        destination.sources.append(Source(destination.new_name(kind), colour, "shared" in kind, "durable" in kind))
        yield attach_with_credit(application, destination, destination.sources[-1], colour)


@operation(SUBSCRIPTIONS, 2)
def change_selector(application: Application, destination: Destination) -> Iterator[str]:
    """This replaces the subscription, and discards its messages."""
    if destination.is_topic and (idle := [it for it in destination.sources if not destination.receivers_of(it)]):
        source = application.random.choice(idle)
        source.colour = application.random.choice([it for it in (None, *COLOURS) if it != source.colour])
        source.ready.clear()
        yield f"{attach_with_credit(application, destination, source, source.colour)}, as a replacement"


@operation(SUBSCRIPTIONS, 2)
def unsubscribe(application: Application, destination: Destination) -> Iterator[str]:
    only = [it for it in destination.receivers if destination.receivers_of(it.source) == [it] and not it.uncommitted]
    if destination.is_topic and only:
        receiver = application.random.choice(only)
        destination.connection.detach(receiver.link, closed=True)
        destination.receivers.remove(receiver)
        destination.sources.remove(receiver.source)
        yield f"unsubscribe {receiver.link.name}"
