"""Tests cancellation, KeyboardInterrupt, and calls that interrupt other calls on the same thread."""

import asyncio
import faulthandler
import os
import signal
import sys
import threading
import unittest

import starling
from scripted import PATIENCE, ClientTest, Node, hang, no_hedging, patch, problem, reply, written

granted = reply({"token": "ff", "valid_for_ms": 3_600_000})


class CancelTest(ClientTest):
    library = starling.asyncio

    async def cancel_and_close(self, ready, answer=lambda: None):
        async def lead():
            async with self.db.lease("l", ttl=3600):
                self.entered = True
                await asyncio.Event().wait()

        self.entered, task = False, asyncio.create_task(lead())
        await self.until(ready)
        task.cancel()
        asyncio.get_running_loop().call_later(0.01, answer)
        await self.db.aclose()
        methods = [r.method for r in self.node.requests]
        with self.assertRaises(asyncio.CancelledError):
            await task
        return methods

    async def cancel_before(self, *replies):
        answer = threading.Event()
        self.node.script = [lambda h: answer.wait(PATIENCE) and replies[0](h), *replies[1:], written]
        return await self.cancel_and_close(lambda: self.node.requests, answer.set)

    async def test_grant_after_the_cancellation_is_released(self):
        self.assertEqual(await self.cancel_before(granted), ["POST", "DELETE"])
        self.assertEqual(self.node.sent("token")[1], "00000000000000ff")

    async def test_unknown_outcome_is_resolved_with_the_same_key(self):
        methods = await self.cancel_before(problem("OUTCOME_UNKNOWN", "unknown"), granted)
        self.assertEqual(methods, ["POST", "POST", "DELETE"])
        self.assertEqual(len(set(self.node.sent("Idempotency-Key")[:2])), 1)

    async def test_refused_acquire_needs_no_release(self):
        self.assertEqual(await self.cancel_before(problem("LEASE_HELD")), ["POST"])

    async def test_held_lease_is_released_although_the_client_closes(self):
        self.node.script = [granted]
        self.assertEqual(await self.cancel_and_close(lambda: self.entered), ["POST", "DELETE"])


class SignalTest(unittest.TestCase):
    def setUp(self):
        no_hedging(self)
        patch(self, starling._dispatcher, "MAX_CALLS", 1)
        patch(self, starling._session, "_MAX_IN_FLIGHT", 1)
        self.node = Node()
        self.addCleanup(self.node.stop)
        self.db = starling.Client(self.node.url, timeout=PATIENCE)
        self.addCleanup(self.db.close)
        faulthandler.dump_traceback_later(5 * PATIENCE, exit=True)  # a deadlock has no timeout
        self.addCleanup(faulthandler.cancel_dump_traceback_later)

    def test_keyboard_interrupt_releases_the_lease(self):
        def interrupt(handler):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            hang(handler)

        previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGUSR1, previous)
        self.node.script = [interrupt, granted, written]
        with self.assertRaises(KeyboardInterrupt), self.db, self.db.lease("l", ttl=3600):
            self.fail("the block must not run")
        self.assertEqual([r.method for r in self.node.requests], ["POST", "POST", "DELETE"])
        self.assertEqual(len(set(self.node.sent("Idempotency-Key")[:2])), 1)

    def interrupt_each_line(self, call, handler):
        """Run the handler once before each line of the library, as a signal or a finalizer could."""
        seen, source = set(), os.path.dirname(starling.__file__)

        def trace(frame, event, arg):
            if not frame.f_code.co_filename.startswith(source):
                return None
            if event == "line" and (line := (frame.f_code, frame.f_lineno)) not in seen:
                seen.add(line)
                handler()
            return trace

        previous = sys.gettrace()
        sys.settrace(trace)
        try:
            call()
        finally:
            sys.settrace(previous)
        return len(seen)

    def test_increment_in_a_session_can_interrupt_another_anywhere(self):
        self.node.script = [reply({"bucket_id": "1"}, starling_session="t.")]
        session = self.db.session()
        counter = session.bucket("b").counter("k")
        interruptions = self.interrupt_each_line(counter.add, counter.add)
        self.assertGreater(interruptions, 100)
        latest = {r.params["writer"]: int(r.params["total"])
                  for r in sorted(self.node.requests, key=lambda r: int(r.params["sequence"]))}
        self.assertEqual(sum(latest.values()), interruptions + 1)
        self.assertEqual(session.token, "t.")

    def test_exception_after_a_probe_does_not_share_its_connection(self):
        def advance_and_interrupt(borrowed):
            if not (unfinished := advance(borrowed)) and borrowed:
                del probes.advance
                raise KeyboardInterrupt
            return unfinished

        def answer_after_the_request(handler):
            self.node.hanging.wait(PATIENCE)
            discovery(handler)

        bucket, dispatcher, discovery = self.db.bucket("b"), self.db._dispatcher, self.node.discovery
        bucket.set("k", b"")
        probes, advance = dispatcher.probes, dispatcher.probes.advance
        probes.advance, probes._check_at, dispatcher.cluster.refresh_at = advance_and_interrupt, 0, 0
        self.node.script, self.node.discovery = [hang, written], answer_after_the_request
        with self.assertRaises(KeyboardInterrupt):
            bucket.set("k", b"")
        bucket.set("k", b"")
        (idle,) = dispatcher.pool._idle.values()
        self.assertEqual(len(idle), len(set(idle)))

    def test_call_can_interrupt_the_first_discovery(self):
        def interrupt(attempt):
            if not nested:
                nested.append(None)
                nested.append(db.bucket("b").set("k", b""))

        nested = []
        with starling.Client(self.node.url, timeout=PATIENCE, on_attempt=interrupt) as db:
            db.bucket("b").set("k", b"")
        self.assertEqual(nested[1].version, "v")

    def test_lease_can_interrupt_another_anywhere(self):
        def hold():
            with self.db.lease("l", ttl=3600) as lease:
                lease.lost.wait(0)

        self.node.script = [granted]
        interruptions = self.interrupt_each_line(hold, hold)
        self.assertEqual([r.method for r in self.node.requests].count("DELETE"), interruptions + 1)

    def test_threads_share_a_full_queue(self):
        counter = self.db.bucket("b").counter("k")
        threads = [threading.Thread(target=lambda: [counter.add() for _ in range(10)]) for _ in range(6)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(sorted(map(int, self.node.sent("total"))), list(range(1, 61)))
