#!/usr/bin/env python3
"""Runs a test program, and reports its time and what the servers that it starts have used.

The program can create the file $SAMPLE_REQUEST, which is removed after the next whole sample.
"""

import atexit
import ctypes
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

INTERVAL_SECONDS = 0.2
PR_SET_CHILD_SUBREAPER = 36


@dataclass(frozen=True)
class Usage:
    """One sample of a process. Its memory counts each shared page in proportion."""

    memory_kib: int
    written_bytes: int
    cpu_ticks: int


def read_usage(process: Path) -> Usage | None:
    """Returns None for a process that has ended."""
    try:
        memory = re.search(r"^Pss: +(\d+)", (process / "smaps_rollup").read_text(), re.MULTILINE)
        written = re.search(r"^write_bytes: (\d+)", (process / "io").read_text(), re.MULTILINE)
        ticks = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
    except OSError:
        return None
    return Usage(int(memory[1]), int(written[1]), sum(map(int, ticks))) if memory and written else None


def list_children(pid: int) -> list[str]:
    """Returns the IDs of a process's children."""
    try:
        return [it for path in Path(f"/proc/{pid}/task").glob("*/children") for it in path.read_text().split()]
    except OSError:
        return []


def sample_children(pid: int) -> dict[str, Usage]:
    """Returns a sample of each child of a process."""
    return {child: usage for child in list_children(pid) if (usage := read_usage(Path("/proc", child)))}


def kill_children() -> None:
    """Kills the children of this process, and the orphans that it inherits from them."""
    while children := list_children(os.getpid()):
        for child in map(int, children):
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)


def main() -> int:
    """Returns the exit code of the test program."""
    # envtest gives each server its own process group, so an interrupted test would leave them running.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    atexit.register(kill_children)
    for number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    last: dict[str, Usage] = {}
    peak_kib, began = 0, time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        request = Path(folder, "request")
        with subprocess.Popen(sys.argv[1:], env=os.environ | {"SAMPLE_REQUEST": str(request)}) as test:
            while test.poll() is None:
                is_requested = request.exists()
                samples = sample_children(test.pid)
                peak_kib = max(peak_kib, sum(it.memory_kib for it in samples.values()))
                last.update(samples)
                if is_requested:
                    request.unlink()
                with suppress(subprocess.TimeoutExpired):
                    test.wait(INTERVAL_SECONDS)
    cpu_seconds = sum(it.cpu_ticks for it in last.values()) / os.sysconf("SC_CLK_TCK")
    written_mb = sum(it.written_bytes for it in last.values()) / 1e6
    print(
        f"measured: {time.monotonic() - began:.1f} s; the servers used {cpu_seconds:.1f} s of CPU "
        f"and at most {peak_kib / 1024:.0f} MiB, and wrote {written_mb:.1f} MB"
    )
    return test.returncode


if __name__ == "__main__":
    sys.exit(main())
