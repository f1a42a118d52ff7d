"""A Celery application with only a broker and the `rpc://` backend configured.

Workers record their start and each execution in files, so that counting does not depend on the broker under test.
"""

import time
from pathlib import Path

import celery
import celery.signals
import celery.worker.consumer
from program import ADDRESSES, DIRECTORY

TASK_SECONDS = 0.1
EXECUTIONS = Path(DIRECTORY, "executions")

app = celery.Celery("defaults", broker=f"amqp://guest:guest@{ADDRESSES[0]}//", backend="rpc://")


def ready_file(worker: str) -> Path:
    return Path(DIRECTORY, f"{worker}.ready")


@celery.signals.worker_ready.connect
def note_ready(sender: celery.worker.consumer.Consumer, **_: object) -> None:
    ready_file(sender.hostname).touch()


@app.task(bind=True, name="square")
def square(self: celery.Task, number: int) -> int:
    time.sleep(TASK_SECONDS)
    with EXECUTIONS.open("a") as file:
        file.write(f"{number} {self.request.hostname} {time.monotonic()}\n")
    return number * number
