"""With a count, publishes that many events to a new queue. Without, waits until it is empty, and has no dead letter."""

import json
import os
import sys
import time

import pika

name, *count = sys.argv[1:]
with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
    channel = connection.channel()
    channel.confirm_delivery()
    limit = {"x-delivery-limit": 2, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{name}-dead"}

    def length(queue, **arguments):
        return channel.queue_declare(queue, durable=True, arguments=arguments).method.message_count

    deadline = time.monotonic() + 60
    while length(name, **limit, **{"x-queue-type": "quorum"}):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    assert length(f"{name}-dead") == 0

    for number in range(int(count[0]) if count else 0):
        for _ in range(2 if number % 10 == 5 else 1):  # producers retry too
            channel.basic_publish("", name, json.dumps({"id": number}))
