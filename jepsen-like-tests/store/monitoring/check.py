#!/usr/bin/env python3
"""Checks docs/monitoring with a real Prometheus that scrapes three real members."""

import json
import os
import re
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

ROOT = Path(__file__).resolve().parents[3]
ALERTS = ROOT / "docs/monitoring/alerts.yml"
DASHBOARD = ROOT / "docs/monitoring/dashboard.json"
ENGRAM = os.environ.get("ENGRAM_BIN", str(ROOT / "bin/engram"))
CACHE = Path(os.environ.get("ENGRAM_CACHE", Path.home() / ".cache/engram"))


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]


def start(stack: ExitStack, program: list[str], flags: dict[str, str]) -> subprocess.Popen[bytes]:
    words = program + [f"--{name}={value}" for name, value in flags.items()]
    process = stack.enter_context(subprocess.Popen(words, stderr=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process


def expect_series(prometheus: str, query: str, count: int) -> None:
    url = f"http://{prometheus}/api/v1/query?{urlencode({'query': query})}"
    deadline = time.monotonic() + 90
    while True:
        try:
            found = json.load(build_opener(ProxyHandler({})).open(url, timeout=10))["data"]["result"]
            if len(found) == count:
                return
        except OSError as error:
            found = error
        if time.monotonic() > deadline:
            raise SystemExit(f"FAILED: expected {count} series of {query}, got {found}")
        time.sleep(0.2)


def check(stack: ExitStack, folder: str) -> int:
    """Returns how many checks passed; exits at the first that fails."""
    prometheus, *addresses = free_addresses(7)
    clients, peers = addresses[:3], addresses[3:]
    members = [
        start(stack, [ENGRAM, "server"], {
            "name": f"m{at}",
            "election-timeout": "5000",
            "data-dir": f"{folder}/m{at}",
            "backup-url": f"{folder}/archive",
            "listen-client-urls": f"http://{clients[at]}",
            "advertise-client-urls": f"http://{clients[at]}",
            "peer-auto-tls": "true",
            "listen-peer-urls": f"https://{peers[at]}",
            "initial-advertise-peer-urls": f"https://{peers[at]}",
            "initial-cluster": ",".join(f"m{n}=https://{peer}" for n, peer in enumerate(peers)),
        })
        for at in range(3)
    ]
    Path(folder, "config").write_text(json.dumps({
        "global": {"scrape_interval": "5s", "evaluation_interval": "1s"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [{"job_name": "engram", "static_configs": [{"targets": clients}]}],
    }))
    start(stack, [str(CACHE / "prometheus/usr/bin/prometheus")], {
        "config.file": f"{folder}/config",
        "storage.tsdb.path": f"{folder}/series",
        "web.listen-address": prometheus,
    })
    # Each panel, and each alert without its threshold, has a series for every member.
    queries = [panel["targets"][0]["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"]]
    queries += [rule.rsplit(" ", 2)[0] for rule in re.findall(r"expr: (.*)", ALERTS.read_text())]
    for query in queries:
        expect_series(prometheus, f'count by (instance) ({query.replace("$__rate_interval", "1m")})', 3)
    expect_series(prometheus, 'ALERTS{severity="critical"}', 0)
    for member in members[1:]:
        member.kill()
    expect_series(prometheus, 'ALERTS{alertname="EngramMemberDown"}', 2)
    expect_series(prometheus, 'ALERTS{alertname="EngramNoLeader"}', 1)
    return len(queries) + 3


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as processes:
        print(f"suite dashboard and alerts: {check(processes, scratch)} passed, 0 failed")
