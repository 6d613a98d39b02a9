import os

broker_url = os.environ["HOLDFAST_TEST_BROKER_URL"]
task_default_queue = os.environ["LOCK_NAME"]
