"""Memory cgroups of version 1 or 2, below this process's own."""

import contextlib
import os
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path

from lib.process import Failure, await_that

MOUNT = Path("/sys/fs/cgroup")
IS_V2 = (MOUNT / "cgroup.controllers").exists()


class Cgroup:
    def __init__(self, path: Path) -> None:
        self._path, self.procs = path, path / "cgroup.procs"
        path.mkdir()

    def limit(self, size: int) -> None:
        (self._path / ("memory.max" if IS_V2 else "memory.limit_in_bytes")).write_text(str(size))
        swap = self._path / ("memory.swap.max" if IS_V2 else "memory.swappiness")
        if swap.exists():
            swap.write_text("0")
        if not IS_V2:
            # Any limit turns the accounting of sockets on.
            (self._path / "memory.kmem.tcp.limit_in_bytes").write_text(str(1 << 50))

    def unreclaimable_bytes(self) -> tuple[int, int]:
        """Anonymous memory and socket buffers. Only version 2 charges both to the same limit."""
        statistics = dict(line.split() for line in (self._path / "memory.stat").read_text().splitlines())
        if IS_V2:
            return int(statistics["anon"]), int(statistics["sock"])
        return int(statistics["rss"]), int((self._path / "memory.kmem.tcp.usage_in_bytes").read_text())

    def pids(self) -> list[int]:
        return [int(pid) for pid in self.procs.read_text().split()]

    def oom_kills(self) -> int:
        lines = (self._path / ("memory.events" if IS_V2 else "memory.oom_control")).read_text().splitlines()
        return int(dict(line.split() for line in lines)["oom_kill"])

    def remove(self) -> None:
        await_that(f"the removal of {self._path}", self._try_removal)

    def _try_removal(self) -> bool:
        for pid in self.pids():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        # It is busy until the last thread has exited.
        with contextlib.suppress(OSError):
            self._path.rmdir()
        return not self._path.exists()


@contextlib.contextmanager
def limited(names: Sequence[str], size: int) -> Iterator[dict[str, Cgroup]]:
    """A cgroup of `size` bytes for each name. On exit, their processes are killed and they are removed."""
    own, prefix, groups = own_cgroup(), f"understudy-overload-{os.getpid()}", {}
    with contextlib.ExitStack() as stack:
        try:
            if IS_V2 and "memory" not in (own / "cgroup.subtree_control").read_text().split():
                enable_controller(stack, own, own / prefix)
            for name in names:
                groups[name] = Cgroup(own / f"{prefix}-{name}")
                stack.callback(groups[name].remove)
                groups[name].limit(size)
        except OSError as error:
            remedy = "run the test alone in a cgroup with a delegated memory controller" if IS_V2 else "run it as root"
            raise Failure(f"cannot create memory cgroups in {own}: {error}; {remedy}") from error
        yield groups


def own_cgroup() -> Path:
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if (controller := "" if IS_V2 else "memory") in controllers.split(","):
            # A container may have its own cgroup at the root of the mount.
            for candidate in MOUNT / controller / path.lstrip("/"), MOUNT / controller:
                if candidate.exists() and str(os.getpid()) in (candidate / "cgroup.procs").read_text().split():
                    return candidate
    raise Failure(f"this process's memory cgroup is not mounted below {MOUNT}")


def enable_controller(stack: contextlib.ExitStack, own: Path, leaf: Path) -> None:
    """Version 2 limits children only of a cgroup without processes, so this process moves to `leaf` meanwhile."""

    def move_back() -> None:
        for pid in (leaf / "cgroup.procs").read_text().split():
            (own / "cgroup.procs").write_text(pid)
        leaf.rmdir()

    leaf.mkdir()
    stack.callback(move_back)
    (leaf / "cgroup.procs").write_text(str(os.getpid()))
    (own / "cgroup.subtree_control").write_text("+memory")
    stack.callback((own / "cgroup.subtree_control").write_text, "-memory")
