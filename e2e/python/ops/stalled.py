"""The disk of one node of three hangs: what its clients, a load balancer and Prometheus see, and that nothing is lost.

    PYTHONPATH=e2e/python python3 e2e/python/ops/stalled.py BINARY
"""

import asyncio
import pathlib
import sys
import tempfile
import urllib.error
import urllib.request
from datetime import timedelta

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.taskqueue.v1 import TaskQueue
from temporalio.api.workflowservice.v1 import DescribeWorkflowExecutionRequest, PollActivityTaskQueueRequest
from temporalio.client import Client
from temporalio.service import RPCError

from servers import Cluster
from troubled import Trouble

# Less than a poll waits by itself.
PATIENCE_SECONDS = 50
# So many are of all shards.
WORKFLOWS = 60
FIRST = DescribeWorkflowExecutionRequest(namespace="default", execution=WorkflowExecution(workflow_id="w0"))


def page(node: dict, path: str) -> tuple[int, str]:
    try:
        answer = urllib.request.urlopen(f"http://{node['metrics_address']}{path}", timeout=PATIENCE_SECONDS)
    except urllib.error.HTTPError as error:
        answer = error
    with answer:
        return answer.status, answer.read().decode()


async def start(client: Client, started: list[str]) -> None:
    name = f"w{len(started)}"
    await client.start_workflow("Wait", id=name, task_queue="nobody")
    started.append(name)


async def until_refused(client: Client) -> None:
    request = PollActivityTaskQueueRequest(namespace="default", task_queue=TaskQueue(name="idle"))
    # It would wait here for tasks that go to other nodes.
    answer = await client.workflow_service.poll_activity_task_queue(request, retry=True, timeout=timedelta(seconds=70))
    assert not answer.task_token
    said = ""
    # A call may also meet the end of its connection.
    while "the disk of node 3 is stalled" not in said:
        try:
            await client.workflow_service.describe_workflow_execution(FIRST, retry=False)
        except RPCError as error:
            said = error.message
        else:
            raise AssertionError("it cannot know")


async def perform(cluster: Cluster, trouble: Trouble) -> None:
    stalled, other = cluster.node(3), cluster.node(1)
    here, there = [await Client.connect(node["grpc_address"]) for node in (stalled, other)]
    started: list[str] = []
    while len(started) < WORKFLOWS:
        await start(here, started)

    trouble.suffer(Trouble.HANGS, pid=stalled["pid"])
    while await here.service_client.check_health(retry=True):
        await start(there, started)
        await asyncio.sleep(0.05)
    status, text = page(stalled, "/readyz")
    assert status == 503 and "[-] stall: the disk is stalled" in text, text
    assert "\nperpetuo_disk_stall 2\n" in page(stalled, "/metrics")[1]
    await until_refused(here)
    for _ in range(WORKFLOWS):
        await start(there, started)

    trouble.suffer(0)
    while not await here.service_client.check_health(retry=True) or page(stalled, "/readyz")[0] != 200:
        await asyncio.sleep(0.05)
    # Now nothing goes without it.
    cluster.kill(2)
    await start(here, started)
    for name in started:
        await here.get_workflow_handle(name).describe()
    print(f"ops: a node stood aside while its disk hung, and came back; all {len(started)} workflows are there")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="perpetuo-ops-") as folder:
        trouble = Trouble(pathlib.Path(folder))
        with Cluster(sys.argv[1], settings=trouble.environment) as cluster:
            try:
                asyncio.run(asyncio.wait_for(perform(cluster, trouble), PATIENCE_SECONDS))
            finally:
                trouble.suffer(0)


main()
