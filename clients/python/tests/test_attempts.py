"""Tests overlapping attempts, addresses and bursts. The tests decide when a hedge is due, not the clock."""

import asyncio
import json
import socket
import sys
import threading
import time
import unittest

import starling
from scripted import (
    PATIENCE, ClientTest, OverlappingTest, both_clients, drop, error, hang, members, no_hedging, patch,
    problem, reply, value, written,
)
from starling import _policy, _probes
from starling._exchange import Exchange
from starling._http import Address
from starling._process import now

TOO_OLD = error("OUTCOME_UNKNOWN", "unknown", too_old="true")


def results(*outcomes):
    return reply({"results": [{"error": o} if o else {"written": {}} for o in outcomes]})


class OverlapTest(OverlappingTest):
    async def test_silence_at_one_address_starts_a_retry_on_a_new_connection(self):
        self.overlap(hang, written)
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual(self.node.sent("Starling-Attempt"), ["first", "retry"])
        self.assertEqual(len(set(self.node.sent("Idempotency-Key"))), 1)
        self.assertEqual(len({r.connection for r in self.node.requests}), 2)
        self.assertEqual(self.ended, {2: None, 1: "ABANDONED"})

    async def test_reply_that_begins_closes_the_other_attempts_of_a_read(self):
        def in_two_parts(handler):
            handler.wfile.write(b"HTTP/1.1 200 OK\r\nStarling-Context: c\r\nStarling-Version: v\r\n"
                                b"Content-Length: 2\r\n\r\n1")
            self.after_end(2, lambda h: h.wfile.write(b"2"))(handler)

        self.overlap(self.after_arrival(2, in_two_parts), hang)
        self.assertEqual((await self.call(self.bucket.get, "k", timeout=20)).value, 12)
        self.assertEqual(self.ended, {2: "ABANDONED", 1: None})

    async def test_overtaken_address_is_avoided(self):
        other = self.start_node()
        self.connect([self.node.url, other.url], discover=False, on_attempt=self.observe)
        self.overlap(hang, value(1))
        other.script, other.requests = self.node.script, self.node.requests
        await self.call(self.bucket.get, "k")
        self.node.script = other.script = [value(1)]
        other.discovery = self.node.discovery = hang
        for _ in range(4):
            await self.call(self.bucket.get, "k")
        silent, *later = self.node.sent("Host")
        self.assertNotIn(silent, later)

    async def test_earlier_attempt_can_win_with_its_session_token(self):
        self.overlap(self.after_arrival(2, value(1, starling_session="first.")), hang)
        session = self.db.session()
        self.assertEqual((await self.call(session.bucket("b").get, "k")).value, b"1")
        self.assertEqual(session.token, "first.")

    async def test_fifth_attempt_closes_the_second(self):
        self.overlap(self.after_arrival(5, written), hang, hang, hang, hang)
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual(list(self.ended.items())[:2], [(2, "ABANDONED"), (1, None)])

    async def test_rejection_beside_an_open_attempt_is_unknown(self):
        self.overlap(hang, problem("FORBIDDEN"))
        with self.assertRaises(starling.OutcomeUnknownError):
            await self.call(self.bucket.set, "k", 1)

    async def test_full_counter_gets_the_delta_after_both_attempts_are_rejected(self):
        full = problem("TOO_MANY_SIBLINGS")
        self.overlap(self.after_end(2, lambda h: (full if "writer" in h.path else written)(h)), full)
        await self.call(self.bucket.counter("k").add, 5)
        self.assertEqual([r.params.get("delta") for r in self.node.requests], [None, None, "5"])

    async def test_full_counter_gets_no_delta_if_the_open_attempt_counts(self):
        self.overlap(self.after_end(2, written), problem("TOO_MANY_SIBLINGS"))
        await self.call(self.bucket.counter("k").add, 5)
        self.assertEqual(self.node.sent("total"), ["5", "5"])

    async def test_acquire_without_a_wait_learns_that_the_lease_is_held(self):
        self.overlap(self.after_end(2, problem("LEASE_HELD")), problem("LEASE_HELD"))
        with self.assertRaises(starling.LeaseHeldError):
            await self.db.lease("l", ttl=3600, wait=0)._acquire()

    async def test_acquire_that_waits_asks_again_beside_a_silent_attempt(self):
        granted = reply({"token": "ff", "valid_for_ms": 3_600_000})
        self.overlap(lambda h: (granted if 2 in self.ended else hang)(h), problem("LEASE_HELD"))
        await self.db.lease("l", ttl=3600)._acquire()
        self.assertEqual(self.ended[1], "ABANDONED")

    async def test_failed_condition_of_an_earlier_attempt_settles_nothing(self):
        self.overlap(self.after_arrival(2, problem("PRECONDITION_FAILED")), self.after_end(1, written))
        self.assertEqual((await self.call(self.bucket.set, "k", 1, if_absent=True)).version, "v")

    async def test_failed_condition_of_a_retry_settles_an_open_attempt(self):
        self.overlap(hang, problem("PRECONDITION_FAILED"))
        with self.assertRaises(starling.PreconditionError):
            await self.call(self.bucket.set, "k", 1, if_absent=True)

    async def test_refused_id_waits_for_the_open_attempt(self):
        self.overlap(self.after_end(2, written), problem("REQUEST_TOO_OLD"))
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual(len(self.node.requests), 2)

    async def test_expired_id_waits_for_the_open_attempt(self):
        self.overlap(self.after_end(2, written), problem("OUTCOME_UNKNOWN", "unknown", too_old="true"))
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual(len(self.node.requests), 2)

    async def test_increment_of_an_open_attempt_stays_in_the_total(self):
        self.overlap(hang, problem("FORBIDDEN"))
        with self.assertRaises(starling.OutcomeUnknownError):
            await self.call(self.bucket.counter("k").add, 1)
        self.node.script = [written]
        await self.call(self.bucket.counter("k").add, 10)
        self.assertEqual(self.node.sent("total"), ["1", "1", "11"])

    async def test_increment_with_a_lost_reply_stays_in_the_total_of_a_full_counter(self):
        self.overlap(self.after_end(2, drop), problem("TOO_MANY_SIBLINGS"))
        with self.assertRaises(starling.OutcomeUnknownError):
            await self.call(self.bucket.counter("k").add, 1)
        self.node.script = [written]
        await self.call(self.bucket.counter("k").add, 10)
        self.assertEqual(self.node.sent("total"), ["1", "1", "1", "11"])

    async def test_lease_is_dated_by_the_attempt_that_won(self):
        self.overlap(self.after_arrival(2, reply({"token": "ff", "valid_for_ms": 3_600_000})), hang)
        lease = self.db.lease("l", ttl=3600)
        await lease._acquire()
        self.assertLess(lease._until + starling._lease._MARGIN, self.started[2] + 3600)

    async def test_batch_matches_an_earlier_reply_to_the_items_that_it_carried(self):
        self.overlap(self.after_end(2, results(TOO_OLD, None)), results(None, TOO_OLD))
        await self.call(self.bucket.set_many, {"a": 1, "b": 2})

    async def test_batch_item_that_an_earlier_attempt_rejects_waits_for_the_retry(self):
        self.overlap(self.after_arrival(2, results(error("FORBIDDEN"))), self.after_end(1, results(None)))
        await self.call(self.bucket.set_many, {"a": 1})

    async def test_batch_item_that_is_rejected_beside_an_open_attempt_is_unknown(self):
        self.overlap(hang, results(None, error("FORBIDDEN")))
        with self.assertRaises(starling.BatchError) as caught:
            await self.call(self.bucket.set_many, {"a": 1, "b": 2})
        self.assertEqual({key: e.outcome for key, e in caught.exception.errors.items()}, {"b": "unknown"})

    async def test_rejected_item_leaves_time_for_the_rest_of_a_batch(self):
        def retry(handler):
            self.node.script = [results(None)]
            results(error("FORBIDDEN"))(handler)

        self.overlap(hang, retry)
        with self.assertRaises(starling.BatchError) as caught:
            await self.call(self.db.bucket("b").set_many, {"a": bytes(1 << 20), "b": b""}, timeout=20)
        self.assertEqual({key: e.outcome for key, e in caught.exception.errors.items()}, {"a": "unknown"})

    async def test_creation_leaves_time_to_compare_the_bucket_of_a_rival(self):
        def retry(handler):
            self.node.script = [reply({"conflict": "siblings"})]
            problem("BUCKET_EXISTS")(handler)

        def missing(handler):
            self.overlap(hang, retry)
            self.node.requests.clear()
            problem("UNKNOWN_BUCKET")(handler)

        self.node.script = [missing]
        await self.call(self.db.create_bucket, "b", exist_ok=True, timeout=20)

    async def test_delta_is_not_repeated_after_the_timeout_of_a_proxy(self):
        no_hedging(self)
        self.node.script = [problem("TOO_MANY_SIBLINGS"), reply("stream timeout", 408), written]
        with self.assertRaises(starling.OutcomeUnknownError):
            await self.call(self.bucket.counter("k").add, 5)
        self.assertEqual(self.node.sent("delta"), [None, "5"])


class BatchTest(ClientTest):
    def ids(self):
        return [[item["request_id"] for item in json.loads(r.body)["items"]] for r in self.node.requests]

    async def test_first_attempt_declares_itself_and_a_refused_item_gets_a_new_id(self):
        def lww(handler):  # a node rejects only an ID that is known to be unused
            first = handler.headers["Starling-Attempt"] == "first"
            results(None, error("REQUEST_TOO_OLD") if first else TOO_OLD)(handler)

        self.node.script = [lww, results(None)]
        await self.call(self.bucket.set_many, {"a": 1, "b": 2})
        (_, refused), [new] = self.ids()
        self.assertNotEqual(new, refused)

    async def test_item_that_may_be_applied_keeps_its_id_and_spares_the_others(self):
        refusal = error("REQUEST_TOO_OLD")
        for second in results(refusal, refusal), problem("CLOCK_OFFSET"):
            self.node.script = [results(error("OUTCOME_UNKNOWN", "unknown"), refusal), second, results(None)]
            with self.assertRaises(starling.BatchError) as caught:
                await self.call(self.bucket.set_many, {"a": 1, "b": 2})
            self.assertEqual({key: e.outcome for key, e in caught.exception.errors.items()}, {"a": "unknown"})


class AddressTest(ClientTest):
    async def test_failed_address_is_trusted_only_after_a_probe(self):
        patch(self, starling._cluster, "PROBE_SECONDS", 0)
        other = self.start_node()
        self.node.discovery = members(self.node, other)
        self.node.script, other.script, other.discovery = [value(1)], [drop, value(1)], hang
        await self.calls_until(lambda: other.requests and other.discoveries)
        for _ in range(10):
            await self.call(self.bucket.get, "k")
        self.assertEqual(len(other.requests), 1)
        other.discovery = self.node.discovery
        patch(self, _probes, "PROBE_SECONDS", 0)
        for node in self.db._dispatcher.cluster.nodes:
            node.probe_at = 0
        await self.calls_until(lambda: len(other.requests) > 1)

    async def test_only_long_silence_at_the_deadline_fails_an_address(self):
        await self.call(self.bucket.set, "k", 1)
        self.node.script, self.node.discovery = [hang], hang
        for threshold, failed in (PATIENCE, False), (0, True):
            patch(self, _policy, "SILENCE_SECONDS", threshold)
            self.node.requests = []
            while not self.node.requests:  # a stalled machine can miss the deadline before it sends
                with self.assertRaises(starling.DeadlineError):
                    await self.call(self.bucket.get, "k", timeout=0.05)
            self.assertEqual(self.db._dispatcher.cluster.nodes[0].failed, failed)

    async def test_retry_at_the_same_address_has_a_new_connection(self):
        self.node.script = [problem("OVERLOADED"), written]
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual(len({r.connection for r in self.node.requests}), 2)

    async def test_retry_after_a_rate_quota_keeps_the_connection(self):
        self.node.script = [problem("RATE_QUOTA"), problem("RATE_QUOTA"), written]
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual(len({r.connection for r in self.node.requests}), 1)

    async def test_possible_proxy_is_asked_three_times_but_a_node_once(self):
        for discover, attempts in (False, 3), (True, 1):
            self.connect(self.node.url, discover=discover)
            self.node.script, self.node.requests = [problem("QUORUM_UNAVAILABLE")], []
            with self.assertRaises(starling.UnavailableError):
                await self.call(self.bucket.get, "k")
            self.assertEqual(len({r.connection for r in self.node.requests}), attempts)

    async def test_drop_goes_to_an_address_that_has_answered(self):
        unproven = self.start_node()
        self.node.discovery, unproven.discovery = members(self.node, unproven), hang
        for _ in range(4):
            await self.call(self.db.drop_bucket, "b")
        self.assertEqual(unproven.requests, [])

    async def test_name_with_a_dead_first_address(self):
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            addresses = unused.getsockname(), self.node.server_address
            targets = [(socket.AF_INET, 0, 0, "", address) for address in addresses]

            def getaddrinfo(*args, flags=0, **options):
                if flags:
                    raise socket.gaierror
                return targets.copy()

            def no_threads(*args):
                raise RuntimeError("can't start new thread")

            patch(self, socket, "getaddrinfo", getaddrinfo)
            for start in starling._exchange._thread.start_new_thread, no_threads:
                patch(self, starling._exchange, "_thread", type("", (), {"start_new_thread": start}))
                self.connect("http://node.test:1", discover=False)
                self.assertEqual((await self.call(self.bucket.set, "k", 1)).version, "v")

    async def calls_until(self, condition):
        deadline = now() + PATIENCE
        while not condition():
            self.assertLess(now(), deadline)
            await self.call(self.bucket.get, "k")


AsyncioOverlapTest, AsyncioBatchTest = both_clients(OverlapTest), both_clients(BatchTest)
AsyncioAddressTest = both_clients(AddressTest)


class BurstTest(ClientTest):
    library = starling.asyncio

    def limit(self, calls):
        patch(self, starling._dispatcher, "MAX_CALLS", calls)
        self.order = []
        self.connect(self.node.url, on_attempt=lambda attempt: self.order.append(attempt.bucket))

    async def test_burst_runs_in_order_after_one_discovery(self):
        self.limit(32)
        names = [f"b{n}" for n in range(80)]
        await asyncio.gather(*(self.db.bucket(name).set("k", b"") for name in names))
        self.assertEqual(self.node.discoveries, 1)
        self.assertEqual(self.order, [None, *names])
        self.assertLessEqual(len({r.connection for r in self.node.requests}), 32)

    async def test_call_that_times_out_in_the_queue_leaves_no_trace(self):
        self.limit(1)
        self.node.script = [hang, written]
        blocker = asyncio.create_task(self.bucket.get("k"))
        await self.until(self.node.hanging.is_set)
        later = asyncio.create_task(self.bucket.counter("k").add(10))
        with self.assertRaises(starling.DeadlineError):
            await self.bucket.counter("k").add(1, timeout=0.02)
        blocker.cancel()
        await later
        self.assertEqual(self.node.requests[1].params["total"], "10")
        self.assertFalse(self.db._dispatcher.cluster.nodes[0].failed)

    async def test_call_without_time_to_finish_is_not_sent(self):
        self.limit(1)
        await self.bucket.set("k", 1)
        self.db._dispatcher.cluster._durations = [PATIENCE] * 16
        _, late = await asyncio.gather(*(self.bucket.set("k", n) for n in (2, 3)), return_exceptions=True)
        self.assertIsInstance(late, starling.DeadlineError)
        self.assertEqual([r.body for r in self.node.requests], [b"1", b"2"])

    async def test_waits_hold_up_neither_other_calls_nor_each_other(self):
        self.limit(1)
        self.node.script = [lambda h: (hang if "wait=" in h.path else written)(h)]
        for bucket in self.db.bucket("b"), self.db.session().bucket("b"):
            self.node.requests = []
            waits = [asyncio.create_task(bucket.wait_for_change("k", None)) for _ in range(5)]
            await self.until(lambda: len(self.node.requests) == len(waits))
            await bucket.set("other", b"")
            for wait in waits:
                self.assertTrue(wait.cancel())

    async def test_waits_leave_open_files_for_other_calls(self):
        self.assertEqual([_policy.max_waits(files) for files in (256, 1024)], [128, 768])
        patch(self, starling._dispatcher, "open_files_limit", lambda: 4)
        self.limit(128)
        self.node.script = [lambda h: (hang if "wait=" in h.path else written)(h)]
        waits = [asyncio.create_task(self.bucket.wait_for_change("k", None)) for _ in range(3)]
        await self.until(lambda: len(self.node.requests) >= 2)
        await self.bucket.set("other", 1)
        self.assertEqual(len(self.node.requests), 3)
        waits[0].cancel()
        await self.until(lambda: len(self.node.requests) == 4)
        for wait in waits[1:]:
            self.assertTrue(wait.cancel())

    async def test_later_total_acknowledges_a_rejected_increment_only_with_the_same_options(self):
        def first_is_rejected(handler):
            if "sequence=1&" not in handler.path:
                return written(handler)
            while len(self.node.requests) < 2:
                time.sleep(0.002)
            problem("TOO_MANY_SIBLINGS")(handler)

        for key, level, outcome in ("same", None, None), ("stronger", "all", "unknown"):
            self.node.script, self.node.requests, counter = [first_is_rejected], [], self.bucket.counter(key)
            first, _ = await asyncio.gather(counter.add(1, w=level), counter.add(10), return_exceptions=True)
            self.assertEqual(first and first.outcome, outcome)
            self.assertCountEqual(self.node.sent("total"), ["1", "11"])

    async def test_renewal_skips_the_queue(self):
        self.limit(1)
        granted = reply({"token": "ff", "valid_for_ms": 3_600_000})
        self.node.script = [lambda h: (hang if h.command == "GET" else granted)(h)]
        async with self.db.lease("l", ttl=36_000):  # a renewal is due at all times
            blocker = asyncio.create_task(self.bucket.get("k"))
            await self.until(self.node.hanging.is_set)
            count = len(self.node.requests)
            await self.until(lambda: len(self.node.requests) > count + 1)
            blocker.cancel()

    async def test_loop_that_cannot_watch_sockets(self):
        def unsupported(*args):
            raise NotImplementedError

        for name in "add_reader", "add_writer":
            patch(self, asyncio.get_running_loop(), name, unsupported)
        self.assertEqual((await self.bucket.set("k", 1)).version, "v")


class ProgressTest(unittest.TestCase):
    """The test is the server, so it knows that bytes have moved before it looks at the exchange."""

    def exchange(self, request):
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        exchange = Exchange(Address(*listener.getsockname()), None, request, None)
        self.addCleanup(exchange.close)
        exchange.advance()
        server = listener.accept()[0]
        self.addCleanup(server.close)
        self.advance_until(exchange, lambda: exchange.sent)
        return exchange, server

    def advance_until(self, exchange, condition):
        deadline = now() + PATIENCE
        while not condition():
            self.assertLess(now(), deadline)
            time.sleep(0.001)
            exchange.advance()

    def test_download_is_progress_but_waiting_is_not(self):
        exchange, server = self.exchange(b"request")
        exchange.progress_at = 0
        exchange.advance()
        self.assertEqual(exchange.progress_at, 0)
        server.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nx")
        self.advance_until(exchange, lambda: exchange.progress_at)
        self.assertIsNone(exchange.result)

    @unittest.skipUnless(sys.platform == "linux", "only Linux reports its send buffer")
    def test_upload_is_progress_until_the_send_buffer_is_empty(self):
        exchange, server = self.exchange(bytes(1 << 18))
        self.advance_until(exchange, lambda: not exchange.writes)
        exchange.progress_at = 0
        reader = threading.Thread(target=server.recv, args=(1 << 18, socket.MSG_WAITALL))
        reader.start()
        self.advance_until(exchange, lambda: exchange.progress_at)
        reader.join()
