"""What an operator sees: a real Prometheus looks at a cluster under load, at nodes in trouble, and at a worker.

    PYTHONPATH=e2e/python python3 e2e/python/ops/monitoring.py BINARY

Every query of every dashboard and of every alert must find data. No alert fires while all is well, and each does once
its cause is there.
"""

import asyncio
import contextlib
import itertools
import logging
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import timedelta

from temporalio.api.enums.v1 import ArchivalState
from temporalio.api.namespace.v1 import NamespaceConfig
from temporalio.api.workflowservice.v1 import StartWorkflowExecutionRequest, UpdateNamespaceRequest
from temporalio.client import Client, TLSConfig
from temporalio.runtime import LoggingConfig, PrometheusConfig, Runtime, TelemetryConfig, TelemetryFilter
from temporalio.service import RPCError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from deeds import QUEUE, Deed, deeds, work
from prometheus import RULES, Prometheus, alerts, queries
from servers import Cluster, free_port
from troubled import Forsaken, Lonely, Slow, Tight

# These look at how fast a machine is, or at how full its disk: they may fire where the tests run.
OF_THE_MACHINE = {
    "PerpetuoBusy",
    "PerpetuoCommitsSlow",
    "PerpetuoDiskFillsUp",
    "PerpetuoDiskSlow",
    "PerpetuoStartsSlow",
}
PATIENCE_SECONDS = 90
# Longer than anybody waits for the leader of a shard.
PAUSE_SECONDS = 2


class Stage:
    """A cluster, nodes on their own that are in trouble, and who watches them. One job is one cluster."""

    def __init__(self, binary: str, folder: pathlib.Path, cluster: Cluster, worker: str) -> None:
        self.begun = time.monotonic()
        self.binary, self.folder, self.cluster = binary, folder, cluster
        self.nodes = cluster.description["nodes"]
        kinds = (Tight, Slow, Lonely, Forsaken)
        self.alone = {kind: kind(binary, folder / kind.__name__) for kind in kinds}
        jobs = {kind.__name__.lower(): node for kind, node in self.alone.items()}
        targets = {f"perpetuo-{name}": [node.metrics] for name, node in jobs.items()}
        targets |= {"perpetuo": [node["metrics_address"] for node in self.nodes], "workers": [worker]}
        self.prometheus = Prometheus(folder, targets)

    def say(self, line: str) -> None:
        print(f"ops: {time.monotonic() - self.begun:4.0f} s: {line}", flush=True)

    async def until(self, what: str, missing: Callable[[], set[str]]) -> None:
        """Until nothing is missing any more."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while left := await asyncio.to_thread(missing):
            if time.monotonic() > deadline:
                raise AssertionError(f"{what}:\n  " + "\n  ".join(sorted(left)))
            await asyncio.sleep(0.5)

    async def fires(self, *names: str) -> None:
        assert not set(names) - set(alerts()), names
        await self.until("these alerts do not fire", lambda: set(names) - self.prometheus.fired())
        self.say(f"fired: {', '.join(names)}")

    def stop(self) -> None:
        self.prometheus.stop()
        for node in self.alone.values():
            node.stop()


async def refused(call) -> None:
    try:
        await call
    except RPCError:
        return
    raise AssertionError("the call should have failed")


async def insist(client: Client, name: str) -> None:
    """Asks for a workflow that cannot be had, again and again."""
    request = StartWorkflowExecutionRequest(namespace="default", workflow_id=name, request_id=name)
    request.workflow_type.name, request.task_queue.name = "Deed", QUEUE
    while True:
        call = client.workflow_service.start_workflow_execution(request, retry=False, timeout=timedelta(seconds=2))
        await refused(call)


@contextlib.asynccontextmanager
async def meanwhile(trouble: Awaitable) -> AsyncIterator[None]:
    task = asyncio.ensure_future(trouble)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def assert_ready(node: dict) -> None:
    try:
        with urllib.request.urlopen(f"http://{node['metrics_address']}/readyz?verbose") as page:
            assert page.read().endswith(b"ok\n")
    except urllib.error.HTTPError as error:
        raise AssertionError(f"node {node['id']} is not ready:\n{error.read().decode()}") from error


async def all_are_seen(stage: Stage) -> None:
    """Until Prometheus has looked at each node anew, and has gone through its rules after that. All are ready meanwhile."""

    def ask_until(query: str) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not stage.prometheus.has(query):
            assert time.monotonic() < deadline, query
            for node in stage.nodes * 20:
                assert_ready(node)

    await asyncio.to_thread(ask_until, f'count(timestamp(perpetuo_ready{{job="perpetuo"}}) > {time.time()}) == {len(stage.nodes)}')
    # The node that is alone makes an alert fire all the time.
    await asyncio.to_thread(ask_until, f"timestamp(ALERTS) > {time.time()}")


async def all_is_well(stage: Stage, client: Client) -> None:
    disturbing = lambda seconds: stage.prometheus.fired("perpetuo", seconds) - OF_THE_MACHINE  # noqa: E731
    # Leaders are handed over in the first seconds, and later if the machine stands still. Alerts that do not wait may tell of that.
    for attempt in range(5):
        await all_are_seen(stage)
        terms = stage.cluster.terms()
        await all_are_seen(stage)
        await stage.until("these alerts go on firing", lambda: disturbing(2))
        begun = time.monotonic()
        for number in range(50):
            await client.execute_workflow(Deed.run, "complete", id=f"well-{attempt}-{number}", task_queue=QUEUE)
        await all_are_seen(stage)
        fired = disturbing(int(time.monotonic() - begun) + 1)
        if stage.cluster.terms() == terms:
            assert not fired, f"all is well, and these alerts fire: {fired}"
            return stage.say("no alert fires while all is well")
    raise AssertionError("leaders change all the time")


async def one_without_answer(stage: Stage, client: Client) -> None:
    """Who gives up may be faster than the server that says that the time is over: then that was no error."""
    asked = await client.start_workflow(Deed.run, "wait", id="asked", task_queue="nobody-at-all")

    async def ask() -> None:
        while True:
            await refused(asked.query("__stack_trace", rpc_timeout=timedelta(seconds=1)))

    errors = 'service_error_with_type{job="perpetuo",error_type="DeadlineExceeded"}'
    async with meanwhile(ask()):
        await stage.until("no error is counted", lambda: set() if stage.prometheus.has(errors) else {errors})


async def one_without_room(stage: Stage) -> None:
    node = stage.alone[Tight]
    node.serving()
    tls = TLSConfig(server_root_ca_cert=node.ca)
    client = await Client.connect(node.address, tls=tls)
    await asyncio.to_thread(node.fill)
    await stage.fires("PerpetuoDiskFull", "PerpetuoDiskFillsUp")
    node.leave_no_handles()
    async with meanwhile(insist(client, "no-room")):
        await stage.fires(
            "PerpetuoCallsRefused", "PerpetuoCertificateExpires", "PerpetuoCertificateExpiresNow", "PerpetuoFileHandles"
        )


async def one_that_is_slow(stage: Stage) -> None:
    node = stage.alone[Slow]
    node.serving()
    client = await Client.connect(node.address)
    await client.start_workflow("Deed", "wait", id="early", task_queue="nobody-at-all")
    node.trouble.suffer(sync_ms=1500, ahead_seconds=600)
    for number in range(3):
        await client.start_workflow("Deed", "wait", id=f"late-{number}", task_queue="nobody-at-all")
    node.trouble.suffer(sync_ms=0, ahead_seconds=600)
    await stage.fires(
        "PerpetuoDiskSlow", "PerpetuoCommitsSlow", "PerpetuoStartsSlow", "PerpetuoTasksWait", "PerpetuoNoWorkers"
    )


async def one_without_archive(stage: Stage) -> None:
    node = stage.alone[Forsaken]
    node.serving()
    client = await Client.connect(node.address)
    config = NamespaceConfig(history_archival_state=ArchivalState.ARCHIVAL_STATE_ENABLED)
    await client.workflow_service.update_namespace(UpdateNamespaceRequest(namespace="default", config=config))
    node.lose_archive()
    run = await client.start_workflow("Deed", "wait", id="kept", task_queue="nobody-at-all")
    await run.terminate()
    await stage.fires("PerpetuoArchiveFails")


async def each_stands_still(stage: Stage) -> None:
    """One node after the other, for longer than its peers wait for it, while there is work in all shards."""
    addresses = ",".join(node["grpc_address"] for node in stage.nodes)
    options = ["--scenario", "start", "--address", addresses, "--rate", "40", "--duration", f"{PATIENCE_SECONDS}s"]
    load = subprocess.Popen([stage.binary, "bench", *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    async def stand_still() -> None:
        for node in itertools.cycle(stage.nodes):
            os.kill(node["pid"], signal.SIGSTOP)
            try:
                await asyncio.sleep(PAUSE_SECONDS)
            finally:
                os.kill(node["pid"], signal.SIGCONT)
            await asyncio.sleep(PAUSE_SECONDS)

    try:
        async with meanwhile(stand_still()):
            await stage.fires("PerpetuoBusy", "PerpetuoLeadersChange")
    finally:
        load.terminate()
        load.wait()


def another_build(binary: str, folder: pathlib.Path) -> str:
    """The same program, compiled from another commit, as far as anybody can see."""
    line = subprocess.run([binary, "--version"], capture_output=True, check=True, text=True).stdout
    commit = re.search(r"\((\w+)", line)[1].encode()
    copy = folder / "perpetuo"
    copy.write_bytes(pathlib.Path(binary).read_bytes().replace(commit, commit[::-1]))
    copy.chmod(0o755)
    return str(copy)


async def one_that_dies(stage: Stage, client: Client) -> None:
    victim = stage.nodes[1]["id"]
    command = stage.cluster.command_of(victim)
    stage.cluster.kill(victim)
    await stage.fires("PerpetuoNodeDown", "PerpetuoShardsUnderReplicated")
    # One after the other, each is an entry of the same shard, however slow the machine is. The alert wants more than 1,000.
    options = ["--scenario", "signals", "--concurrency", "1", "--warmup", "0s", "--count", "1500"]
    load = [stage.binary, "bench", "--address", stage.nodes[0]["grpc_address"], *options]
    await asyncio.to_thread(subprocess.run, load, check=True, stdout=subprocess.DEVNULL)
    await deeds(client, 2)
    await stage.fires("PerpetuoFollowersBehind")
    queries_left = dict(queries())

    def unseen() -> set[str]:
        for place, query in list(queries_left.items()):
            if stage.prometheus.has(query):
                del queries_left[place]
        return {f"{place}: {query}" for place, query in queries_left.items()}

    count = len(queries_left)
    await stage.until("these queries find nothing", unseen)
    stage.say(f"{count} queries find data")
    command[0] = another_build(stage.binary, stage.folder)
    starts = f"process_start_time_seconds{{instance='{stage.nodes[1]['metrics_address']}'}}"
    seen = set()

    def unseen_start() -> set[str]:
        now = {series["value"][1] for series in stage.prometheus.ask(starts)} - seen
        seen.update(now)
        return set() if now else {starts}

    for _ in range(4):
        stage.cluster.start(victim, command)
        await stage.until("the node is not seen again", unseen_start)
        stage.cluster.kill(victim)
    stage.cluster.start(victim, command)
    await stage.fires("PerpetuoRestarts", "PerpetuoVersionsDiffer")


async def most_die(stage: Stage) -> None:
    for node in stage.nodes[1:]:
        stage.cluster.kill(node["id"])
    client = await Client.connect(stage.nodes[0]["grpc_address"])
    # As many as were served in the minutes before, or a few errors would not count.
    everybody = asyncio.gather(*(insist(client, f"lost-{number}") for number in range(300)))
    async with meanwhile(everybody):
        await stage.fires(
            "PerpetuoNoMetadataLeader", "PerpetuoShardsUnavailable", "PerpetuoErrors", "PerpetuoNodeNotReady"
        )


async def perform(binary: str, folder: pathlib.Path, cluster: Cluster) -> None:
    worker_metrics = f"127.0.0.1:{free_port()}"
    # Much fails here as it should, and the SDK would tell of it at length.
    quiet = LoggingConfig(filter=TelemetryFilter(core_level="ERROR", other_level="ERROR"))
    metrics = PrometheusConfig(bind_address=worker_metrics)
    Runtime.set_default(Runtime(telemetry=TelemetryConfig(logging=quiet, metrics=metrics)))
    client = await Client.connect(cluster.addresses[0])
    stage = Stage(binary, folder, cluster, worker_metrics)
    try:
        runner = UnsandboxedWorkflowRunner()
        async with Worker(client, task_queue=QUEUE, workflows=[Deed], activities=[work], workflow_runner=runner):
            await all_is_well(stage, client)
            await client.start_workflow(Deed.run, "broken", id="broken", task_queue=QUEUE)
            await one_without_answer(stage, client)
            await deeds(client, 1)
            await asyncio.gather(one_without_room(stage), one_that_is_slow(stage), one_without_archive(stage))
            await stage.fires("PerpetuoWorkflowTasksFail")
            await each_stands_still(stage)
            await one_that_dies(stage, client)
            await most_die(stage)
        unfired = set(alerts()) - stage.prometheus.fired()
        assert not unfired, f"nothing here makes these alerts fire: {unfired}"
    finally:
        stage.stop()


def main() -> None:
    binary = sys.argv[1]
    logging.disable()
    subprocess.run(["promtool", "check", "rules", RULES], check=True)
    with tempfile.TemporaryDirectory(prefix="perpetuo-ops-") as folder, Cluster(binary) as cluster:
        asyncio.run(perform(binary, pathlib.Path(folder), cluster))


main()
