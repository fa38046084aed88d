"""Tests that the requests which the library sizes itself fit the default limits of proxies."""

import asyncio
import base64
import json
import threading
import unittest

import starling
from scripted import PATIENCE, ClientTest, both_clients, reply, value
from starling._gate import Gate, Ticket
from starling._transport_blocking import BlockingTransport, run

BODY_LIMIT = 1_000_000


class SizeTest(ClientTest):
    def answer_batch(self, handler):
        body = self.node.requests[-1].body
        if len(body) > BODY_LIMIT:
            return reply("proxy", 413)(handler)
        result = {"written": {}, "item": {"versions": []}}
        reply({"results": [result] * len(json.loads(body)["items"])})(handler)

    def sent_keys(self):
        return [[base64.b64decode(item["partition_key_base64"]).decode()
                 for item in json.loads(request.body)["items"]] for request in self.node.requests]

    async def test_batches_fill_their_requests_in_order(self):
        self.node.script = [self.answer_batch]
        keys = [f"{n:0700}" for n in range(1000)]  # the limit is exceeded only with the fields' names
        longer = [key + 30 * "k" for key in keys]
        for method, argument in ((self.bucket.set_many, dict.fromkeys(keys, 1)),
                                 (self.bucket.delete_many, keys), (self.bucket.get_many, longer)):
            self.node.requests = []
            await self.call(method, argument)
            first, second = self.sent_keys()
            self.assertEqual(first + second, list(argument))
            self.assertGreater(len(self.node.requests[0].body), 0.9 * BODY_LIMIT)

    async def test_item_above_the_limit_fails_alone(self):
        self.node.script = [self.answer_batch]
        with self.assertRaises(starling.BatchError) as caught:
            await self.call(self.bucket.set_many, {"a": 1, "large": "x" * BODY_LIMIT, "b": 2, "c": 3})
        self.assertEqual(self.sent_keys(), [["a"], ["large"], ["b", "c"]])
        errors = caught.exception.errors
        self.assertEqual({key: e.outcome for key, e in errors.items()}, {"large": "rejected"})
        self.assertRegex(str(caught.exception), "wrote nothing.*client_max_body_size")

    async def test_refusal_of_a_long_head_names_the_limit(self):
        for status in 400, 414, 431:
            self.node.script, self.node.requests = [reply("proxy", status)], []
            with self.assertRaisesRegex(starling.StarlingError, "wrote nothing.*large_client_header_buffers"):
                await self.call(self.bucket.set, "k", 1)
            self.assertEqual(len(self.node.requests), 1)


AsyncioSizeTest = both_clients(SizeTest)


class SessionTest(ClientTest):
    library = starling.asyncio

    async def test_long_tokens_leave_two_calls_in_flight(self):
        for is_resumed in False, True:
            release, token, started = threading.Event(), "t" * 3532 + ".", []
            self.connect(self.node.url, on_attempt=started.append)
            self.node.script = [value(1, starling_session=token)]
            bucket = self.db.session(token if is_resumed else None).bucket("b")
            await (self.bucket if is_resumed else bucket).get("k")
            self.node.script = [lambda handler: release.wait(PATIENCE) and value(1)(handler)]
            started.clear()
            calls = asyncio.gather(*(bucket.get("k") for _ in range(4)))
            await self.until(lambda: len(started) >= 2)
            count = len(started)
            release.set()
            await calls
            self.assertEqual(count, 2)


class GateTest(unittest.TestCase):
    def test_threads_cannot_both_take_the_last_place(self):
        transport = BlockingTransport()
        for is_waiting in False, True:
            gate, ticket, rival = Gate(transport, 1), Ticket(transport), Ticket(transport)
            rival.thread = None

            class Running(set):
                def add(self, added):  # as if another thread had just been admitted
                    self.update([rival, added])

            gate._running = Running()
            self.assertFalse(run(gate.wait(ticket, 0)) if is_waiting else gate.enter(ticket))
            self.assertEqual((gate._running, ticket in gate._waiting), ({rival}, is_waiting))
