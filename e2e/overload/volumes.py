"""Small ext4 volumes on loop devices. Unlike a tmpfs, they do not count as memory. Needs root."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from lib.process import Failure


@contextlib.contextmanager
def mounted(directory: Path, size: int) -> Iterator[None]:
    image = directory.with_suffix(".ext4")
    directory.mkdir(parents=True)
    try:
        # Like the volumes of a CSI driver, it has no blocks that only root may use.
        run("mkfs.ext4", "-q", "-m0", "-b4096", str(image), f"{size >> 10}k")
        run("mount", "-o", "loop", str(image), str(directory))
        try:
            yield
        finally:
            run("umount", "--lazy", str(directory))
    finally:
        image.unlink(missing_ok=True)


def run(*command: str) -> None:
    if (result := subprocess.run(command, capture_output=True, text=True, check=False)).returncode:
        raise Failure(f"{command[0]} failed, and --volume needs root and loop devices: {result.stderr.strip()}")
