"""For clients of clusters whose leaders are killed."""

import asyncio
import time
from typing import Any

from temporalio.client import Client
from temporalio.service import RetryConfig

SECONDS = 60
# The SDK gives up after 10 s, which a busy machine may need to elect a leader. It is to repeat for longer.
RETRIES = RetryConfig(max_elapsed_time_millis=SECONDS * 1000, max_retries=100)


async def connect(address: str, rough: bool, **options: Any) -> Client:
    """A client; if `rough`, one that outlasts a kill. That may hit the greeting too, which the SDK does not repeat."""
    if not rough:
        return await Client.connect(address, **options)
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            return await Client.connect(address, retry_config=RETRIES, **options)
        except RuntimeError:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.05)
