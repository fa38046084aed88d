"""Tests both clients against exact sequences of failures. test/clients runs them against real nodes."""

import asyncio
import contextlib
import importlib
import inspect
import json
import os
import pickle
import random
import signal
import socket
import ssl
import tempfile
import threading
import traceback
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import starling
from scripted import (
    PATIENCE, TIME_MS, Node, cut, drop, error, hang, item, members, no_hedging, problem, reply,
    self_signed, trickle, value, written,
)

OK = b"HTTP/1.1 200 OK\r\n"


async def done(result):
    return await result if inspect.isawaitable(result) else result


def granted(ms):
    return reply({"token": "ff", "valid_for_ms": ms})


class CommonTests:
    def setUp(self):
        no_hedging(self)
        self.node = self.start_node()
        self.connect(self.node)

    def start_node(self, certificate=None):
        node = Node(certificate)
        self.addCleanup(node.stop)
        return node

    def connect(self, node, **options):
        self.db = importlib.import_module(self.module).Client(node.url, timeout=PATIENCE, **options)
        self.bucket = self.db.bucket("b", codec=starling.JSON)

    async def test_retries_keep_the_id_and_flag_unknown_outcomes(self):
        self.node.script = [problem("OVERLOADED"), drop, problem("OVERLOADED"), written]
        await done(self.bucket.set("k", 1))
        self.assertEqual(self.node.sent("Starling-Attempt"), ["first", "first", "retry", "retry"])
        [request_id] = map(uuid.UUID, set(self.node.sent("Idempotency-Key")))
        self.assertEqual(request_id.version, 7)
        self.assertAlmostEqual(request_id.int >> 80, TIME_MS, delta=PATIENCE * 1000)

    async def test_no_rejection_hides_an_unknown_outcome(self):
        for lost in drop, cut(OK), cut(OK + b"Content-Length: 9\r\n\r\n{}"), reply("proxy", 502):
            for reason in "FORBIDDEN", "REQUEST_TOO_OLD":
                self.node.script = [lost, problem(reason), written]
                with self.assertRaises(starling.OutcomeUnknownError) as caught:
                    await done(self.bucket.set("k", 1))
                self.assertEqual(caught.exception.__cause__.reason, reason)

    async def test_failed_condition_settles_an_unknown_outcome(self):
        for reason in "PRECONDITION_FAILED", "STALE_TOKEN":
            self.node.script = [drop, problem(reason)]
            with self.assertRaises(starling.PreconditionError):
                await done(self.bucket.set("k", 1, if_absent=True, fence=1))

    async def test_request_that_a_proxy_may_repeat_never_claims_to_be_first(self):
        self.node.discovery, self.node.script = members(), [drop, written]
        await done(self.bucket.number("k").add(1))
        self.assertEqual(self.node.sent("Starling-Attempt"), [None, "retry"])

    async def test_slow_call_is_not_sent_to_a_silent_address(self):
        silent = self.start_node()
        self.node.discovery, silent.discovery = members(self.node, silent), hang
        for _ in range(4):
            await done(self.db.create_bucket("b", exist_ok=True))
        self.assertEqual(silent.requests, [])

    async def test_token_reaches_only_a_node_with_the_advertised_name(self):
        trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with tempfile.TemporaryDirectory() as directory:
            files = [self_signed(directory, name) for name in ("IP:127.0.0.1", "DNS:a.test", "DNS:b.test")]
            seed, named, misnamed = map(self.start_node, files)
            for file in files:
                trust.load_verify_locations(file)
        seed.discovery = named.discovery = members(named, misnamed, tls_name="a.test")
        seed.script, named.script = [problem("NOT_READY")], [problem("NOT_READY"), written]
        self.connect(seed, ssl_context=trust, token="secret")
        await done(self.bucket.set("k", 1))
        self.assertEqual(set(named.sent("Authorization")), {"Bearer secret"})
        self.assertEqual(set(named.sent("Host")), {named.address})
        self.assertEqual(misnamed.requests, [])

    async def test_update_keeps_a_lone_surrogate_from_javascript(self):
        self.node.script = [item(["\ud83d"]), written]
        await done(self.bucket.update("k", lambda texts: texts + ["é"]))
        self.assertEqual(self.node.requests[-1].body.decode(), r'["\ud83d","é"]')

    async def test_refused_id_is_replaced(self):
        self.node.script = [problem("REQUEST_TOO_OLD"), written]
        await done(self.bucket.set("k", 1))
        self.assertEqual(len(set(self.node.sent("Idempotency-Key"))), 2)

    async def test_drop_is_not_repeated(self):
        self.node.script = [drop, written]
        with self.assertRaises(starling.OutcomeUnknownError):
            await done(self.db.drop_bucket("b"))

    async def test_update_repeats_only_after_a_rejection(self):
        conflict, seen = problem("PRECONDITION_FAILED"), []
        self.node.script = [item(1), conflict, item(2), drop, conflict, item(3), drop, problem("FORBIDDEN")]
        with self.assertRaises(starling.OutcomeUnknownError):
            await done(self.bucket.update("k", lambda n: seen.append(n) or n + 1))
        self.assertEqual(seen, [1, 2, 3])

    async def test_update_needs_merge_for_any_siblings(self):
        for siblings, merged in ((1, 1), 2), ((1, 2), 3), ((1, None), 1), ((None, 1, 1), 2):
            self.node.script = [item(*siblings, conflict="siblings")] * 2 + [written]
            with self.assertRaises(starling.SiblingsError):
                await done(self.bucket.update("k", self.fail))
            self.assertEqual(await done(self.bucket.update("k", lambda n: n, merge=sum)), merged)

    async def test_update_asks_a_node_of_release_0_8_for_the_policy(self):
        read, bucket = item(conflict=None), self.db.session().bucket("b", codec=starling.JSON)
        self.node.script = [read, reply({"conflict": "siblings"}), written, read, reply({"conflict": "lww"})]
        self.assertEqual(await done(bucket.update("k", lambda n: n + 1, default=0)), 1)
        with self.assertRaisesRegex(starling.InvalidArgumentError, "policy lww.*use set"):
            await done(bucket.update("k", self.fail))
        self.assertEqual(self.node.sent("Starling-Session"), ["new", None, "new", "new", None])

    async def test_cut_headers_are_not_an_empty_value(self):
        self.node.script = [cut(OK + b"Starling-Context: c\r\nStarling-Version: v\r\n"), value(1)]
        self.assertEqual((await done(self.bucket.get("k"))).value, 1)

    async def test_oversized_context_comes_from_the_body(self):
        self.node.script = [value(1, starling_context="too-large"), reply({"versions": [], "context": "big"})]
        self.assertEqual((await done(self.bucket.get("k"))).context, "big")

    async def test_deadline_ends_an_endless_reply(self):
        for start in OK + b"Slow: ", OK + b"Content-Length: 1000000\r\n\r\n":
            self.node.script = [trickle(start)]
            with self.assertRaises(starling.DeadlineError):
                await done(self.bucket.get("k", timeout=0.2))

    async def test_connection_is_reused_until_the_node_closes_it(self):
        await done(self.bucket.set("k", 1))
        await done(self.bucket.set("k", 2))
        self.node.close_last_connection()
        await asyncio.sleep(0.05)  # an event loop must run to notice it
        await done(self.bucket.set("k", 3))
        self.assertEqual(self.node.sent("Starling-Attempt"), ["first"] * 3)
        self.assertEqual(len({r.connection for r in self.node.requests}), 2)

    async def test_batch_tracks_each_outcome(self):
        first = [{"written": {}}, {"error": error("OUTCOME_UNKNOWN", "unknown")},
                 {"error": error("OVERLOADED")}]
        self.node.script = [reply({"results": first}), problem("FORBIDDEN")]
        with self.assertRaises(starling.OutcomeUnknownError) as caught:
            await done(self.bucket.set_many({"a": 1, "b": 2, "c": 3}))
        errors = pickle.loads(pickle.dumps(caught.exception)).errors
        self.assertEqual({key: e.outcome for key, e in errors.items()}, {"b": "unknown", "c": "rejected"})
        sent, resent = (json.loads(r.body)["items"] for r in self.node.requests)
        self.assertEqual(resent, sent[1:])

    async def test_only_rejected_increments_leave_the_total(self):
        self.node.script = [problem("FORBIDDEN"), drop, problem("FORBIDDEN"), written]
        for delta in 1, 10, 100:
            with contextlib.suppress(starling.StarlingError):
                await done(self.bucket.counter("k").add(delta))
        self.assertEqual(self.node.sent("total"), ["1", "10", "10", "110"])
        self.assertEqual(self.node.sent("sequence"), ["1", "2", "2", "3"])

    async def test_old_node_is_named(self):
        self.node.discovery = problem("UNKNOWN_ROUTE")
        with self.assertRaisesRegex(starling.StarlingError, "before 0.8; upgrade") as caught:
            await done(self.bucket.get("k"))
        self.assertEqual(caught.exception.reason, "UNSUPPORTED")

    async def test_old_node_among_current_ones_is_skipped(self):
        old = self.start_node()
        old.discovery = problem("UNKNOWN_ROUTE")
        self.node.script = [written]
        self.db = importlib.import_module(self.module).Client([old.url, self.node.url], timeout=PATIENCE)
        await done(self.db.bucket("b", codec=starling.JSON).set("k", 1))

    async def test_unknown_option_is_rejected(self):
        with self.assertRaises(TypeError):
            await done(self.bucket.get("k", w="all"))

    async def test_version_of_a_missing_item_is_a_condition(self):
        await done(self.bucket.set("k", 1, if_version=None))
        self.assertEqual(self.node.sent("If-None-Match"), ["*"])

    async def test_child_shares_no_lock_socket_writer_or_id(self):
        async def write():
            random.seed(1)
            await done(self.bucket.counter("k").add())
            await done(self.bucket.set("k", 1))

        await write()
        with self.db._dispatcher.writers._lock:  # as if another thread were in a call
            if (pid := os.fork()) == 0:
                try:
                    signal.alarm(PATIENCE)
                    asyncio.run(write())
                    os._exit(0)
                finally:
                    traceback.print_exc()
                    os._exit(1)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)
        await write()
        before, child, after = self.node.requests[::2]
        self.assertIs(after.connection, before.connection)
        self.assertIsNot(child.connection, before.connection)
        self.assertNotEqual(child.params["writer"], before.params["writer"])
        self.assertEqual(len(set(self.node.sent("Idempotency-Key")[1::2])), 3)


class BlockingTest(CommonTests, unittest.IsolatedAsyncioTestCase):
    module = "starling"

    def tearDown(self):
        self.db.close()

    def test_lease_is_lost_while_its_renewal_hangs(self):
        self.node.script = [lambda h: (granted(500) if h.command == "POST" else hang)(h)]
        with self.assertRaises(starling.LeaseLostError), self.db.lease("l", ttl=3600) as lease:
            self.assertTrue(lease.lost.wait(PATIENCE / 2))
            self.assertFalse(lease.held)

    def test_child_neither_holds_nor_releases_a_lease(self):
        self.node.script = [granted(3_600_000)]
        with self.db.lease("l", ttl=3600) as lease:
            pid = os.fork()
            state = lease.held, lease.lost.is_set()
        if pid == 0:
            os._exit(state != (False, True))
        self.assertEqual(os.waitpid(pid, 0)[1], 0)
        self.assertEqual([r.method for r in self.node.requests], ["POST", "DELETE"])

    def test_early_reply_to_a_large_body_is_read(self):
        with tempfile.TemporaryDirectory() as directory:
            certificate = self_signed(directory, "IP:127.0.0.1")
            self.connect(self.start_node(certificate), ca_file=certificate)
        refuse = reply("proxy", 413, connection="close")
        with mock.patch("scripted.Handler.do_PUT", refuse), self.assertRaises(starling.InvalidArgumentError):
            self.db.bucket("b").set("k", bytes(16 << 20))

    def test_deadline_ends_a_name_lookup(self):
        def getaddrinfo(*args, flags=0, **kwargs):
            if not flags:
                self.node.stopped.wait()
            raise socket.gaierror

        with mock.patch("socket.getaddrinfo", getaddrinfo), self.assertRaises(starling.DeadlineError):
            self.bucket.set("k", 1, timeout=0.1)

    def test_iterator_outlives_an_event_loop(self):
        self.node.script = [reply({"elements": [{"name": "a"}, {"name": "b"}]})]
        members = self.bucket.set_at("k").members()

        async def first():
            return next(members)

        with ThreadPoolExecutor() as pool:
            self.assertEqual([pool.submit(asyncio.run, first()).result(), *members], [b"a", b"b"])

    def test_feed_resumes_from_the_last_complete_event(self):
        self.node.script = [cut(OK + b"\r\n"), cut(OK + b"\r\nid: 1\n\nid: 2\n"), problem("WATCH_TOO_OLD")]
        feed = self.bucket.watch()
        self.assertEqual(next(feed), starling.Checkpoint("1"))
        self.assertRaises(starling.WatchTooOldError, next, feed)
        start, *later = self.node.sent("since")
        self.assertRegex(start, "^2001-")
        self.assertEqual(later, [start, "1"])


class AsyncioTest(CommonTests, unittest.IsolatedAsyncioTestCase):
    module = "starling.asyncio"

    async def asyncTearDown(self):
        await self.db.aclose()

    async def test_lease_is_lost_while_its_renewal_hangs(self):
        self.node.script = [lambda h: (granted(500) if h.command == "POST" else hang)(h)]
        with self.assertRaises(starling.LeaseLostError):
            async with self.db.lease("l", ttl=3600) as lease:
                await asyncio.wait_for(lease.lost.wait(), PATIENCE / 2)

    async def test_cancellation_releases_the_lease_and_the_session(self):
        bucket = self.db.session().bucket("b")

        async def lead():
            async with self.db.lease("l", ttl=3600):
                await bucket.set("k", b"")

        for _ in range(5):  # more than a session allows in flight
            self.node.script = [granted(3_600_000), hang, written]
            self.node.hanging.clear()
            task = asyncio.create_task(lead())
            self.assertTrue(await asyncio.to_thread(self.node.hanging.wait, PATIENCE))
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
        self.assertEqual([r.method for r in self.node.requests], ["POST", "PUT", "DELETE"] * 5)

    async def test_session_keeps_the_tokens_of_concurrent_calls(self):
        both = threading.Barrier(2, timeout=PATIENCE)
        self.node.script = [lambda h: value(1, starling_session=f"{both.wait()}.")(h)]
        session = self.db.session("old.")
        await asyncio.gather(session.bucket("b").get("a"), session.bucket("b").get("b"))
        self.assertIn(session.token, ["0.1.", "1.0."])
