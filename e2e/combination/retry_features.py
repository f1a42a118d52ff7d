"""Delayed retry on the work queues. Only an administrator ends these delays, because the clock would race with events.

`ordering_features.py` has delays that end by themselves.
"""

from random import Random

from consumer_features import settle
from model import Queue
from workload import Step, Workload, operation, queue_option

# Longer than any run.
LONG_DELAY_MS = 3_600_000


@queue_option("delayed-retry")
def delayed_retry(_: Workload, queue: Queue, generator: Random) -> None:
    if generator.random() < 0.6:
        kind = generator.choice(["failed", "returned", "all", "all", None])
        growth: list[dict[str, object]] = [{}, {"x-delayed-retry-multiplier": 2}, {"x-delayed-retry-jitter": 0.5}]
        queue.arguments |= {"x-delayed-retry-min": LONG_DELAY_MS, **generator.choice(growth)}
        queue.arguments |= {"x-delayed-retry-type": kind} if kind else {}


@operation("delayed-retry", 14)
def fail(step: Step) -> str | None:
    return settle(step, "fail")


@operation("delayed-retry", 3, blocking=True)
def retry_now(step: Step) -> str | None:
    queues = [queue for queue in step.workload.queues if step.workload.delayed.get(queue.name)]
    if not queues:
        return None
    queue = step.random.choice(queues)
    step.workload.retry_now(queue)
    return f"retry the messages of {queue.name} now"
