#!/usr/bin/env python3
"""start_unit.py ROOT UNIT: runs a service's command line in ROOT, as its user, and returns when it reports READY=1.

Knows only the settings that Engram's units need to start. debian.sh runs them under the real systemd.
"""

import select
import socket
import subprocess
import sys
from pathlib import Path
from string import Template

READY_SECONDS_MAX = 180


def assignments(file: Path) -> dict[str, str]:
    lines = file.read_text().replace("\\\n", " ").splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))


def command_line(line: str, environment: dict[str, str]) -> list[str]:
    words: list[str] = []
    for word in line.split():
        value = Template(word).substitute(environment)
        words += value.split() if word.startswith("$") else [value]
    return words


def make_folders(root: Path, unit: dict[str, str]) -> None:
    users = (line.split(":") for line in (root / "etc/passwd").read_text().splitlines())
    uid = next(user[2] for user in users if user[0] == unit["User"])
    for key, parent in ("StateDirectory", "var/lib"), ("RuntimeDirectory", "run"):
        if key in unit:
            mode = unit.get(key + "Mode", "0755")
            subprocess.run(["install", "-d", "-o", uid, "-m", mode, root / parent / unit[key]], check=True)


def start(root: Path, name: str) -> None:
    unit = assignments(root / f"usr/lib/systemd/system/{name}.service")
    environment = dict(word.split("=", 1) for word in unit.get("Environment", "").split())
    environment |= assignments(root / unit["EnvironmentFile"].lstrip("-/"))
    make_folders(root, unit)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify, open(f"{name}.log", "ab") as log:
        notify.bind(f"\0{name}")
        command = ["/usr/sbin/chroot", f"--userspec={unit['User']}", str(root), *command_line(unit["ExecStart"], environment)]
        process = subprocess.Popen(command, env=environment | {"NOTIFY_SOCKET": f"@{name}"}, stdout=log, stderr=log)
        for _ in range(READY_SECONDS_MAX):
            if select.select([notify], [], [], 1)[0] and notify.recv(64) == b"READY=1":
                return
            if process.poll() is not None:
                sys.exit(f"{name} ended with {process.returncode}")
    sys.exit(f"{name} did not report readiness")


if __name__ == "__main__":
    start(Path(sys.argv[1]), sys.argv[2])
