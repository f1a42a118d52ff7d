"""What a seed decides before the runs: its features, and the kinds and places of its events."""

from collections.abc import Collection
from dataclasses import dataclass
from random import Random

import amqp10_features  # noqa: F401 (importing it registers its features)
import consumer_features  # noqa: F401
import link_features
import ordering_features  # noqa: F401
import pause_features  # noqa: F401
import queue_features  # noqa: F401
import retry_features  # noqa: F401
import setting_features  # noqa: F401
import spread_features
import stream_features  # noqa: F401
import xa_features  # noqa: F401
from events import ENDING_DIRECT_CONNECTIONS, EVENTS, INTERRUPTIONS, MOVES
from workload import CORE, FEATURES

UPGRADE = "upgrade"
FEATURE_NAMES = sorted(FEATURES.keys() - {CORE})
EVENT_NAMES = [*EVENTS, *MOVES, UPGRADE, *INTERRUPTIONS]
# The first steps use only basic operations, so that the previous release can serve them.
WARM_UP_STEPS = 12
ACT_STEPS = (60, 30)
EVENTS_PER_SEED = 5
# Multiples of this seed run on a group, and the odd ones have a spread virtual host. Any six seeds include both kinds.
GROUP_EVERY = 3
GROUP_SETS = 2
MOVES_PER_SEED = 3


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
    # The number of sets in the run with events.
    sets: int

    def generator(self, purpose: object) -> Random:
        return Random(f"{self.seed} {purpose}")


def draw_plan(seed: int, left_out: Collection[str]) -> Plan:
    """Each seed has only some features, so that rare operations meet often in some seeds."""

    is_group = seed % GROUP_EVERY == 0
    is_spread = is_group and seed % 2 == 1

    def has(feature: str) -> bool:
        if feature in spread_features.NAMES:
            return is_spread
        return Random(f"{seed} has {feature}").random() < (0.25 if feature in link_features.NAMES else 0.65)

    def unless_left_out(name: str) -> str | None:
        return None if name in left_out else name

    generator = Random(f"{seed} plan")
    first, total = ACT_STEPS[0], sum(ACT_STEPS)
    ending, is_direct = generator.choice(list(INTERRUPTIONS)), generator.random() < 0.5
    if is_direct:
        ending = generator.choice([*INTERRUPTIONS, *ENDING_DIRECT_CONNECTIONS])
    eventful = range(WARM_UP_STEPS + 1, first if is_direct else total)
    steps = generator.sample(eventful, EVENTS_PER_SEED)
    kinds = generator.choices(list(EVENTS), [weight for _, weight in EVENTS.values()], k=len(steps))
    if generator.random() < 0.25:
        steps, kinds = [*steps, WARM_UP_STEPS], [*kinds, UPGRADE]
    if is_group:
        generator = Random(f"{seed} moves")
        steps += generator.sample([step for step in eventful if step not in steps], MOVES_PER_SEED)
        kinds += ["move", *generator.choices(list(MOVES), [it for _, it in MOVES.values()], k=MOVES_PER_SEED - 1)]
        # A standby covers only one set.
        ending = "restore" if ending == "promotion" else ending
        ending = "move" if is_direct and not is_spread else ending
    acts = [Act(range(first), unless_left_out(ending)), Act(range(first, total), None)]
    if is_direct:
        # Direct connections come last, because a queue that they have used is flagged by later failovers.
        acts = [Act(range(first), None), Act(range(first, total), unless_left_out(ending), is_direct=True)]
    events = dict(zip(steps, map(unless_left_out, kinds), strict=True))
    features = [name for name in FEATURE_NAMES if has(name) and name not in left_out]
    return Plan(seed, features, acts, events, GROUP_SETS if is_group else 1)
