"""Tests that a write promises, and outwaits its other attempts. Limits on time are only lower bounds."""

import asyncio
import json
import unittest

import starling
from scripted import (
    TIME_MS, OverlappingTest, both_clients, drop, error, hang, members, patch, problem, reply, written,
)
from starling import _batch, _dispatcher
from starling._process import now
from starling._promises import lifetime

HOUR_MS = 3_600_000
WRITTEN = {"version": "v", "context": "c", "deleted": 0, "spared": 0, "results": [{"written": {}}]}
UNPROVEN = {"unproven": "true", "evicted": "true"}
LOST, BUSY = error("OUTCOME_UNKNOWN", "unknown"), error("OVERLOADED")


def settle(time_ms, clock_offset_ms=0, body=WRITTEN):
    return reply(body, starling_settle=f"{time_ms}, {clock_offset_ms}")


def results(*outcomes):
    return {"results": [{"error": outcome} if outcome else {"written": {}} for outcome in outcomes]}


def too_early(body=WRITTEN):
    """A success after which any wait would outlast the deadline."""
    return settle(TIME_MS - HOUR_MS, body=body)


class PromiseTest(OverlappingTest):
    def writes(self):
        """Return each write that promises, with its method at a node and its body."""
        bucket, session = self.bucket, self.db.session().bucket("b")
        return [
            ("PUT", b"1", bucket.set, "k", 1), ("PUT", b"1", bucket.put, "k", 1),
            ("PUT", b"", session.set, "k", b""), ("DELETE", b"", bucket.delete, "k"),
            ("POST", b"", bucket.touch, "k", 60), ("DELETE", b"", bucket.counter("k").reset),
            ("PUT", b"", bucket.set_at("k").add, "e"), ("DELETE", b"", bucket.set_at("k").discard, "e"),
            ("PUT", b"1", bucket.map_at("k").set, "f", 1), ("DELETE", b"", bucket.map_at("k").discard, "f"),
        ]

    def promises(self):
        return [int(promise) for promise in self.node.sent("Starling-Promise")]

    def wait_for(self, ms, attempt=0, clock_offset_ms=0, body=WRITTEN):
        """Succeed at the time when an attempt's promise has `ms` left."""
        def send(handler):
            self.answered = now()
            settle(self.promises()[attempt] - ms, clock_offset_ms, body)(handler)
        return send

    async def unknown(self, method, *args):
        with self.assertRaisesRegex(starling.OutcomeUnknownError, "use a longer timeout") as raised:
            await self.call(method, *args)
        return raised.exception

    async def test_each_write_promises_and_outwaits_a_lost_attempt(self):
        batches = [("POST", None, self.bucket.set_many, {"k": 1}),
                   ("POST", None, self.bucket.delete_many, ["k"])]
        for method, _, *call in self.writes() + batches:
            self.node.script, self.node.requests = [drop, too_early()], []
            await self.unknown(*call)
            self.assertEqual([request.method for request in self.node.requests], [method, method])
            self.assertEqual(self.node.sent("method") + self.node.sent("ignore_body"), [None] * 4)
            first, second = self.promises()
            self.assertTrue(TIME_MS + 500 <= first <= second < TIME_MS + HOUR_MS, (first, second))

    async def test_success_waits_for_the_expiry_and_the_clock_offset(self):
        for call in (self.bucket.set, "k", 1), (self.bucket.set_many, {"k": 1}):
            self.node.script, self.node.requests = [drop, self.wait_for(100, clock_offset_ms=150)], []
            await self.call(*call)
            self.assertGreater(now() - self.answered, 0.25)

    async def test_success_waits_for_the_latest_of_the_lost_attempts(self):
        self.node.script = [drop, problem("OUTCOME_UNKNOWN", "unknown", **UNPROVEN), drop,
                            self.wait_for(200, attempt=2)]
        await self.call(self.bucket.set, "k", 1)
        self.assertGreater(now() - self.answered, 0.2)

    async def test_success_waits_for_an_attempt_that_began_after_it(self):
        for call in (self.bucket.set, "k", 1), (self.bucket.set_many, {"k": 1}):
            self.node.requests = []
            self.overlap(self.after_arrival(2, self.wait_for(200, attempt=1)), hang)
            await self.call(*call)
            self.assertGreater(now() - self.answered, 0.2)

    async def test_success_does_not_wait_without_need(self):
        for script in [too_early()], [problem("OVERLOADED"), too_early()], [drop, reply(WRITTEN)]:
            for call in (self.bucket.set, "k", 1), (self.bucket.set_many, {"k": 1}):
                self.node.script = script.copy()
                await self.call(*call)

    async def test_malformed_header_leaves_the_outcome_unknown(self):
        self.node.script = [drop, reply(WRITTEN, starling_settle="soon")]
        await self.unknown(self.bucket.set, "k", 1)

    async def test_wait_holds_no_place_in_a_queue(self):
        patch(self, _dispatcher, "MAX_CALLS", 1)
        patch(self, starling._session, "_MAX_IN_FLIGHT", 1)
        self.connect(self.node.url)
        bucket, transport = self.db.session().bucket("b"), self.db._dispatcher.transport
        sleep, others = transport.sleep, []

        async def call_during_sleep(seconds):
            if not others:
                others.append(None)
                other = bucket.set("other", b"", timeout=10)
                if self.library is not starling:
                    await other
                # A blocking call would pass a full queue, because it interrupts another on its thread.
                self.assertFalse(self.db._dispatcher._calls._running or bucket._session._gate._running)
            await sleep(seconds)

        patch(self, transport, "sleep", call_during_sleep)
        self.node.script = [drop, self.wait_for(1000), written]
        await self.call(bucket.set, "k", b"")
        self.assertEqual(len(self.node.requests), 3)

    async def test_cancellation_ends_the_wait(self):
        if self.library is starling:
            self.skipTest("only a task can be canceled")
        self.node.script = [drop, self.wait_for(50_000)]
        task = asyncio.create_task(self.bucket.set("k", 1))
        await self.until(lambda: 2 in self.ended)
        task.cancel()
        await asyncio.wait([task], timeout=20)
        self.assertTrue(task.cancelled())

    async def test_unproven_write_keeps_its_id_and_doubles_its_lifetime(self):
        for refusal in problem("REQUEST_TOO_OLD", **UNPROVEN), problem(
                "OUTCOME_UNKNOWN", "unknown", too_old="true", **UNPROVEN):
            for call in (self.bucket.set, "k", 1), (self.bucket.set_many, {"k": 1}):
                self.node.script, self.node.requests = [refusal, refusal, refusal, reply(WRITTEN)], []
                await self.call(*call)
                self.assertEqual(len({(r.headers["Idempotency-Key"], r.body) for r in self.node.requests}), 1)
                self.assertGreaterEqual(self.promises()[3] - self.promises()[2], 2000)

    async def test_batch_resends_only_its_unproven_items(self):
        refused = error("REQUEST_TOO_OLD", **UNPROVEN)
        self.node.script = [reply(results(None, refused, refused)), reply(results(refused, None)),
                            too_early(results(None))]
        await self.call(self.bucket.set_many, dict.fromkeys("abc", 1))
        first, second, third = [json.loads(request.body)["items"] for request in self.node.requests]
        self.assertEqual((second, third), (first[1:], first[1:2]))
        self.assertEqual(self.node.sent("Starling-Attempt"), ["first"] * 3)
        self.assertGreaterEqual(self.promises()[2] - self.promises()[1], 900)

    async def test_deadline_fails_only_the_items_with_a_lost_attempt(self):
        self.node.script = [too_early(results(None, LOST, BUSY)), too_early(results(None, None))]
        failed = await self.unknown(self.bucket.set_many, dict.fromkeys("abc", 1))
        self.assertEqual(list(failed.errors), ["b"])

    async def test_batch_waits_for_an_attempt_that_fails_after_the_success(self):
        self.overlap(self.after_arrival(2, too_early(results(None, BUSY))),
                     self.after_end(1, reply(results(LOST, None))))
        failed = await self.unknown(self.bucket.set_many, dict.fromkeys("ab", 1))
        self.assertEqual(list(failed.errors), ["a"])

    async def test_batch_waits_after_its_last_request_even_if_that_fails(self):
        patch(self, _batch, "_MAX_ITEMS", 1)
        self.node.script = [drop, self.wait_for(300), problem("FORBIDDEN")]
        with self.assertRaises(starling.BatchError) as raised:
            await self.call(self.bucket.set_many, dict.fromkeys("ab", 1))
        self.assertGreater(now() - self.answered, 0.3)
        self.assertEqual(list(raised.exception.errors), ["b"])

    async def test_proxy_gets_posts_with_a_body(self):
        self.node.discovery = members()
        for method, body, *call in self.writes():
            self.node.script, self.node.requests = [drop, too_early()], []
            await self.unknown(*call)
            for request in self.node.requests:
                self.assertEqual((request.method, request.params.get("method", "POST")), ("POST", method))
                self.assertEqual((request.body, request.params.get("ignore_body")),
                                 (body, None) if body else (b"-", "true"))
            self.assertEqual(self.node.sent("Starling-Attempt"),
                             [None, None] if method == "POST" else ["first", "retry"])

    async def test_proxy_gets_range_deletes_as_posts(self):
        self.node.discovery, self.node.script = members(), [reply(WRITTEN)]
        await self.call(self.bucket.delete_range, "k", all=True)
        await self.call(self.bucket.set_at("k").clear)
        self.assertEqual({(r.method, r.params["method"]) for r in self.node.requests}, {("POST", "DELETE")})

    async def test_release_0_8_behind_a_proxy_is_named(self):
        no_body = error("INVALID_ARGUMENT") | {"detail": "POST /touch does not accept a request body"}
        self.node.discovery = members()
        for refusal in problem("UNKNOWN_ROUTE"), reply(no_body, 400, content_type="application/problem+json"):
            self.node.script = [refusal]
            with self.assertRaisesRegex(starling.StarlingError, "0.8.*upgrade the nodes first") as raised:
                await self.call(self.bucket.delete, "k")
            self.assertEqual(raised.exception.outcome, "rejected")


AsyncioPromiseTest = both_clients(PromiseTest)


class LifetimeTest(unittest.TestCase):
    def test_lifetime(self):
        self.assertEqual(lifetime(0, 0, 0, 1), 0.5)
        self.assertEqual(lifetime(8 << 20, 0, 0, 1), 2.5)
        self.assertEqual(lifetime(0, 1000, 0, 1), 1.5)
        self.assertEqual(lifetime(0, 0, 0.25, 4), 4)
        self.assertEqual(lifetime(0, 0, 9, 1), 2.5)
        self.assertEqual(lifetime(0, 0, 0, 1024), 60)
