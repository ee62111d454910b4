"""For clients of clusters whose leaders are killed."""

from temporalio.service import RetryConfig

# The SDK gives up after 10 s, which a busy machine may need to elect a leader. It is to repeat for longer.
RETRIES = RetryConfig(max_elapsed_time_millis=60_000, max_retries=100)
