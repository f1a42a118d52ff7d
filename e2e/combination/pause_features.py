"""A queue that an administrator pauses and resumes. It is checked against a model."""

from random import Random

from comparison import Streams
from failure import Failure
from workload import Workload, set_up

QUEUE = "queues/%2F/wait.paused"


class Administrator:
    def __init__(self, workload: Workload, generator: Random) -> None:
        self._deployment, self._random = workload.deployment, generator
        self._is_paused = False
        self._deployment.cluster.write("PUT", QUEUE, {"durable": True})

    def replenish(self) -> None:
        """The queue is paused for most steps, so that most events meet a pause."""
        cluster = self._deployment.cluster
        if self._random.random() < (0.05 if self._is_paused else 0.5):
            self.check_contents(False)
            self._is_paused = not self._is_paused
            cluster.write("PUT", f"{QUEUE}/{'pause' if self._is_paused else 'resume'}")

    def check_contents(self, is_interrupted: bool) -> None:
        state = self._deployment.cluster.read(f"{QUEUE}?columns=state")["state"]
        if (state == "paused") != self._is_paused:
            raise Failure(f"{QUEUE} has become {state} by itself")

    def send_step(self, may_have_event: bool) -> str | None:
        return None

    def await_rest(self) -> None:
        pass

    def leave(self, is_interrupted: bool) -> None:
        pass

    def disconnect(self) -> None:
        pass

    def observations(self) -> Streams:
        return {}

    def finish(self) -> Streams:
        return {}


@set_up("pauses")
def add_administrator(workload: Workload, generator: Random) -> None:
    workload.companions.append(Administrator(workload, Random(generator.random())))
