"""Whether the floor (`crates/floor`) does the work that it is a yardstick for, and no more: its histories are the server's, and it
acknowledges nothing that a majority has not synced.

    cargo xtask e2e floor
    python3 e2e/python/floor.py BINARY FLOOR      with the SDK installed
"""

import asyncio
import re
import subprocess
import sys

from temporalio.api.workflowservice.v1 import StartWorkflowExecutionRequest
from temporalio.client import Client
from temporalio.service import GrpcCompression, RPCError

from loads import bench, new_node
from servers import Floor

NAME = "yardstick"
WORKFLOWS = 200
LOAD = ["--name", NAME, "--activities", "2", "--warmup", "0s"]
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


async def history(address: str) -> list[str]:
    """Of the first workflow, without what differs from run to run."""
    client = await Client.connect(address, grpc_compression=GrpcCompression.NONE)
    events = (await client.get_workflow_handle(f"{NAME}-0").fetch_history()).events
    for event in events:
        assert event.HasField("event_time"), event
        event.ClearField("event_time")
        if event.workflow_task_started_event_attributes.history_size_bytes:
            event.workflow_task_started_event_attributes.history_size_bytes = 1
    return [UUID.sub("an id", str(event)) for event in events]


async def acknowledges(floor: Floor) -> bool:
    """A start, at its leader. A node whose sync fails ends, so that there is no need to wait for an answer that does not come."""
    client = await Client.connect(floor.addresses[-1], grpc_compression=GrpcCompression.NONE)
    start = StartWorkflowExecutionRequest(workflow_id="synced", workflow_type={"name": NAME}, task_queue={"name": NAME})
    try:
        await client.workflow_service.start_workflow_execution(start, retry=False)
    except RPCError:
        return False
    return True


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    binary, program = sys.argv[1:]
    with new_node(binary) as node:
        # One alone, so that no task times out on a busy machine.
        bench(binary, node, [*LOAD, "-c", "1", "--count", "1"])
        expected = asyncio.run(history(node.address))
    for nodes in (1, 3):
        with Floor(program, nodes) as floor:
            bench(binary, floor, [*LOAD, "-c", "20", "--count", str(WORKFLOWS)])
            for address in floor.addresses:
                for event, of_server in zip(asyncio.run(history(address)), expected, strict=True):
                    assert event == of_server, f"the floor has\n{event}\nand the server\n{of_server}"
            assert asyncio.run(acknowledges(floor))
        print(f"floor of {nodes}: {WORKFLOWS} workflows are done, and the {len(expected)} events of the first are the server's")
    for nodes, failing in ((1, (0,)), (3, (2,)), (3, (0, 1))):
        with Floor(program, nodes, failing) as floor:
            assert not asyncio.run(acknowledges(floor)), f"a start is acknowledged although nodes {failing} of {nodes} cannot sync"
            # And not for another reason.
            complaints = [floor.last_words(number) for number in failing]
            assert all("Input/output error" in complaint for complaint in complaints), complaints
    print("floor: nothing is acknowledged without a sync of the leader, or without one of a follower")
    refusal = subprocess.run([program, "127.0.0.1:0", "/nowhere/log", "127.0.0.1:1"], capture_output=True, text=True)
    assert refusal.returncode and "no followers or two" in refusal.stderr, refusal


main()
