"""A Celery application with only a broker and the `rpc://` backend configured.

Workers record their start and each execution in files, so that counting does not depend on the broker under test.
"""

import contextlib
import time
from pathlib import Path

import celery
import celery.signals
import celery.worker.consumer
from program import ADDRESSES, DIRECTORY

TASK_SECONDS = 0.1
EXECUTIONS = Path(DIRECTORY, "executions")
# While this directory exists, tasks wait. Each worker that has a waiting task puts its name there.
HOLD = Path(DIRECTORY, "hold")

app = celery.Celery("defaults", broker=f"amqp://guest:guest@{ADDRESSES[0]}//", backend="rpc://")


def ready_file(worker: str) -> Path:
    return Path(DIRECTORY, f"{worker}.ready")


@celery.signals.worker_ready.connect
def note_ready(sender: celery.worker.consumer.Consumer, **_: object) -> None:
    ready_file(sender.hostname).touch()


@app.task(bind=True, name="square")
def square(self: celery.Task, number: int) -> int:
    with contextlib.suppress(FileNotFoundError):
        (HOLD / self.request.hostname).touch()
    time.sleep(TASK_SECONDS)
    while (HOLD / self.request.hostname).exists():
        time.sleep(TASK_SECONDS)
    with EXECUTIONS.open("a") as file:
        file.write(f"{number} {self.request.hostname} {time.monotonic()}\n")
    return number * number
