"""Clients whose `:authority` is not a host name, on three members.

Arguments: `grpcio` or `etcdctl`, the endpoints with commas, and the path of a member's unix socket.
"""

import subprocess
import sys
from functools import partial

import grpc
from etcd3 import etcdrpc
from step_log import StepLog, equal

ETCDCTL = "../../old-etcdctl/usr/bin/etcdctl"
TIMEOUT_S = 30


def put_get_and_watch(target: str) -> int:
    """Makes enough calls, with changing metadata, to replace the HPACK table several times."""
    options = [("grpc.lb_policy_name", "round_robin")]
    with grpc.insecure_channel(target, options=options) as channel:
        kv, key, calls = etcdrpc.KVStub(channel), target.encode(), 60
        for number in range(calls):
            value, metadata = b"%d" % number, [("x-request", f"{number:0400}")]
            put = kv.Put(etcdrpc.PutRequest(key=key, value=value), timeout=TIMEOUT_S, metadata=metadata)
            equal(kv.Range(etcdrpc.RangeRequest(key=key), timeout=TIMEOUT_S).kvs[0].value, value)
        create = etcdrpc.WatchCreateRequest(key=key, start_revision=put.header.revision)
        requests = iter([etcdrpc.WatchRequest(create_request=create)])
        responses = etcdrpc.WatchStub(channel).Watch(requests, timeout=TIMEOUT_S)
        equal(next(response for response in responses if response.events).events[0].kv.value, value)
        return calls


def etcdctl(endpoints: list[str], command: str) -> str:
    """Runs a command of etcdctl 3.4 and counts the lines of its output."""
    urls = ",".join(f"http://{endpoint}" for endpoint in endpoints)
    flags = [f"--endpoints={urls}", f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={TIMEOUT_S}s"]
    ran = subprocess.run([ETCDCTL, *flags, *command.split()], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    return f"{len(ran.stdout.splitlines())} lines"


def main() -> None:
    """Runs the steps of one client."""
    client, endpoints, socket = sys.argv[1:]
    log = StepLog()
    if client == "grpcio":
        log.step("address_list", partial(put_get_and_watch, f"ipv4:{endpoints}"))
        log.step("unix_socket", partial(put_get_and_watch, f"unix:{socket}"))
    else:
        for command in ["put k v", "get k", "member list", "endpoint status", "endpoint hashkv", "defrag"]:
            log.step(command, partial(etcdctl, endpoints.split(","), command))
    log.end()


if __name__ == "__main__":
    main()
