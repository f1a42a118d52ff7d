"""What a seed decides before the runs: its features, and the kinds and places of its events."""

from collections.abc import Collection
from dataclasses import dataclass
from random import Random

import consumer_features  # noqa: F401 (importing it registers its features)
import link_features
import queue_features  # noqa: F401
import setting_features  # noqa: F401
from events import ENDING_DIRECT_CONNECTIONS, EVENTS, INTERRUPTIONS
from workload import CORE, FEATURES

UPGRADE = "upgrade"
FEATURE_NAMES = sorted(FEATURES.keys() - {CORE})
EVENT_NAMES = [*EVENTS, UPGRADE, *INTERRUPTIONS]
# The first steps use only basic operations, so that the previous release can serve them.
WARM_UP_STEPS = 12
ACT_STEPS = (60, 30)
EVENTS_PER_SEED = 5


@dataclass(frozen=True)
class Act:
    """Steps, after which the applications take the contents of all queues and reconnect."""

    steps: range
    interruption: str | None
    # The applications bypass the gateway even in the run with events, so the steps have no events.
    is_direct: bool = False


@dataclass(frozen=True)
class Plan:
    seed: int
    features: list[str]
    acts: list[Act]
    # The steps that can have an event. Leaving out an event keeps its step here, so that the workload stays the same.
    events: dict[int, str | None]

    def generator(self, purpose: object) -> Random:
        return Random(f"{self.seed} {purpose}")


def draw_plan(seed: int, left_out: Collection[str]) -> Plan:
    """Each seed has only some features, so that rare operations meet often in some seeds."""

    def has(feature: str) -> bool:
        return Random(f"{seed} has {feature}").random() < (0.25 if feature in link_features.NAMES else 0.65)

    def unless_left_out(name: str) -> str | None:
        return None if name in left_out else name

    generator = Random(f"{seed} plan")
    first, total = ACT_STEPS[0], sum(ACT_STEPS)
    acts = [Act(range(first), unless_left_out(generator.choice(list(INTERRUPTIONS)))), Act(range(first, total), None)]
    if generator.random() < 0.5:
        # Direct connections come last, because a queue that they have used is flagged by later failovers.
        ending = generator.choice([*INTERRUPTIONS, *ENDING_DIRECT_CONNECTIONS])
        acts = [Act(range(first), None), Act(range(first, total), unless_left_out(ending), is_direct=True)]
    steps = generator.sample(range(WARM_UP_STEPS + 1, first if acts[1].is_direct else total), EVENTS_PER_SEED)
    kinds = generator.choices(list(EVENTS), [weight for _, weight in EVENTS.values()], k=len(steps))
    events = dict(zip(steps, map(unless_left_out, kinds), strict=True))
    if generator.random() < 0.25:
        events[WARM_UP_STEPS] = unless_left_out(UPGRADE)
    features = [name for name in FEATURE_NAMES if has(name) and name not in left_out]
    return Plan(seed, features, acts, events)
