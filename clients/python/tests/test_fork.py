"""Tests that a forked child neither uses nor disturbs its parent's state, however it was forked."""

import asyncio
import contextlib
import gc
import importlib
import inspect
import os
import queue
import signal
import subprocess
import sys
import threading
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable
from unittest import mock

from scripted import Node, cut, no_hedging, reply

PATIENCE = 60  # seconds; only a failing test waits this long
STREAM = b"HTTP/1.1 200 OK\r\n\r\n"


def import_without_fork_handlers(name: str) -> Any:
    """Return a copy of the library that is not notified of a fork, as under uWSGI.

    A real fork from C could inherit the interpreter's own locks from the threads of the scripted node.
    """
    importlib.import_module(name)  # its dependencies keep their handlers
    with mock.patch.dict(sys.modules), mock.patch("os.register_at_fork"):
        for loaded in [module for module in sys.modules if module.split(".")[0] == "starling"]:
            del sys.modules[loaded]
        return __import__(name)


class CommonTests:
    module: str
    load = staticmethod(import_without_fork_handlers)

    def setUp(self) -> None:
        self.node = Node()
        self.addCleanup(self.node.stop)
        self.loop = asyncio.new_event_loop()
        self.addCleanup(self.loop.close)
        library = self.load("starling.asyncio")
        no_hedging(self, library._policy)
        clients = library if self.module == "starling" else library.asyncio
        self.db = clients.Client(self.node.url, timeout=PATIENCE)
        self.addCleanup(self.close)

    def close(self) -> None:
        self.done(self.db.close() if self.module == "starling" else self.db.aclose())

    def done(self, result: Any) -> Any:
        return self.loop.run_until_complete(result) if inspect.isawaitable(result) else result

    def add(self) -> None:
        self.done(self.db.bucket("b").counter("k").add())

    def in_child(self, function: Callable[[], object]) -> None:
        if (pid := os.fork()) == 0:
            try:
                signal.alarm(PATIENCE)
                self.loop = asyncio.new_event_loop()
                function()
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        self.assertEqual(os.waitpid(pid, 0)[1], 0, "the child failed")

    def test_each_generation_has_its_own_connection_writer_and_ids(self) -> None:
        def write(descendants: int) -> None:
            self.add()
            if descendants:
                self.in_child(lambda: write(descendants - 1))
            self.done(self.db.bucket("b").set("k", b""))

        write(2)
        connections = [r.connection for r in self.node.requests]
        self.assertEqual([connections.index(c) for c in connections], [0, 1, 2, 2, 1, 0])
        self.assertEqual(len(set(self.node.sent("writer")[:3])), 3)
        self.assertEqual(len(set(self.node.sent("Idempotency-Key")[3:])), 3)

    def test_child_does_not_wait_for_the_threads_of_its_parent(self) -> None:
        session, dispatcher = self.db.session(), self.db._dispatcher
        with contextlib.ExitStack() as held:
            for gate in session._session._gate, dispatcher._calls, dispatcher._first_discovery:
                gate._running.update(mock.Mock() for _ in range(128))
            held.enter_context(dispatcher.writers._lock)
            self.in_child(lambda: self.done(session.bucket("b").counter("k").add()))

    def test_child_leaves_the_connection_of_its_parent_usable(self) -> None:
        def discard() -> None:
            self.close()
            del self.db
            gc.collect()

        self.add()
        self.in_child(discard)
        self.add()
        before, after = self.node.requests
        self.assertIs(after.connection, before.connection)

    def test_child_resumes_a_feed_on_its_own_connection(self) -> None:
        chunks: queue.Queue[bytes] = queue.Queue()
        self.addCleanup(chunks.put, b"")

        def stream(handler: Any) -> None:
            while chunk := chunks.get():
                handler.wfile.write(chunk)

        def expect(since: str) -> None:
            self.assertEqual(self.done(next(feed) if self.module == "starling" else anext(feed)).since, since)
            gc.collect()

        self.node.script = [stream, cut(STREAM + b"id: child\n\n")]
        feed = self.db.bucket("b").watch(since="start")
        chunks.put(STREAM + b"id: both\n\n")
        expect("both")
        chunks.put(b"id: parent\n\n")
        self.in_child(lambda: expect("child"))
        expect("parent")
        self.done(feed.close() if self.module == "starling" else feed.aclose())
        self.assertEqual(self.node.sent("since"), ["start", "both"])

    def test_lease_is_lost_only_in_the_child(self) -> None:
        def leave() -> None:
            self.assertFalse(lease.held)
            self.assertTrue(lost.is_set())
            self.assertTrue(self.done(lost.wait()))
            self.done(block.aclose())

        self.node.script = [reply({"token": "ff", "valid_for_ms": 3_600_000})]
        block = contextlib.AsyncExitStack()
        enter = block.enter_context if self.module == "starling" else block.enter_async_context
        lease = self.done(enter(self.db.lease("l", ttl=3600)))
        lost = lease.lost
        self.in_child(leave)
        self.assertFalse(lost.is_set())
        self.done(block.aclose())
        self.assertEqual([r.method for r in self.node.requests], ["POST", "DELETE"])


class BlockingTest(CommonTests, unittest.TestCase):
    module = "starling"

    def test_threads_of_a_child_share_one_new_writer(self) -> None:
        writers = self.db._dispatcher.writers
        reset = writers._reset

        def slow_reset() -> None:
            threading.Event().wait(0.05)  # the other threads arrive meanwhile
            reset()

        def add_concurrently() -> None:
            writers._reset = slow_reset
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(lambda _: self.add(), range(4)))

        self.add()
        self.in_child(add_concurrently)
        parent, *children = self.node.sent("writer")
        self.assertNotIn(parent, children)
        self.assertEqual(sorted(self.node.sent("total")[1:]), ["1", "2", "3", "4"])

    def test_child_does_not_reuse_the_connection_of_an_unfinished_call(self) -> None:
        pool = self.db._dispatcher.pool
        with mock.patch.object(pool, "give_back") as postponed:
            self.add()

        def finish() -> None:
            pool.give_back(*postponed.call_args.args)
            self.add()

        self.in_child(finish)
        parent, child = self.node.requests
        self.assertIsNot(child.connection, parent.connection)

    def test_fork_from_c(self) -> None:
        program = f"""if True:
            import ctypes, os, starling
            counter = starling.Client("{self.node.url}", timeout={PATIENCE}).bucket("b").counter("k")
            counter.add()
            if ctypes.PyDLL(None).fork():
                os.wait()
            counter.add()
        """
        subprocess.run([sys.executable, "-c", program], check=True, timeout=PATIENCE)
        self.assertEqual(self.node.sent("total"), ["1", "1", "2"])
        self.assertEqual(len({r.connection for r in self.node.requests}), 2)


class AsyncioTest(CommonTests, unittest.TestCase):
    module = "starling.asyncio"


class SamePIDTests(CommonTests):
    """A child in a new PID namespace can have the ID of its parent."""

    load = staticmethod(__import__)

    def in_child(self, function: Callable[[], object]) -> None:
        with mock.patch("os.getpid", return_value=os.getpid()):
            super().in_child(function)


class BlockingSamePIDTest(SamePIDTests, unittest.TestCase):
    module = "starling"


class AsyncioSamePIDTest(SamePIDTests, unittest.TestCase):
    module = "starling.asyncio"
