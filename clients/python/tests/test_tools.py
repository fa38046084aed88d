"""Tests the library with Python's standard tools: isinstance, unittest.mock, pickle and logging."""

import contextvars
import inspect
import pickle
import unittest
from datetime import datetime, timezone
from unittest import mock

import starling
from scripted import ClientTest, both_clients, drop, members, problem, reply, written
from starling import Attempt, AttemptResult, Item, Key, Version
from starling._retry import outcome_unknown


def item(*values, codec=starling.JSON):
    return Item(Key(b"k"), [Version(str(n), data) for n, data in enumerate(values)], "c", codec)


class ClassesTest(ClientTest):
    def test_isinstance(self):
        db, bucket = self.db, self.db.session().bucket("b")
        handles = {"Bucket": bucket, "Counter": bucket.counter("k"), "Lease": db.lease("l"),
                   "Map": bucket.map_at("k"), "Number": bucket.number("k"), "Session": db.session(),
                   "Set": bucket.set_at("k"), "Transaction": db.transaction().delete(self.bucket, "k")}
        other = starling.asyncio if self.library is starling else starling
        for name, handle in handles.items():
            self.assertIsInstance(handle, getattr(self.library, name))
            self.assertNotIsInstance(handle, getattr(other, name))
            self.assertIsInstance(mock.create_autospec(type(handle), instance=True), type(handle))
        self.assertIs(self.library.Bucket[bytes].__origin__, self.library.Bucket)
        self.assertIs(self.library.Map[str].__origin__, self.library.Map)

    async def test_mocks_know_signatures_attributes_and_coroutines(self):
        bucket = mock.create_autospec(self.library.Bucket, instance=True)
        for mocked in bucket, mock.AsyncMock(spec=self.library.Bucket):
            mocked.get.return_value = 1
            self.assertEqual(mocked.get("k") if self.library is starling else await mocked.get("k"), 1)
            self.assertFalse(inspect.isawaitable(mocked.scan()))
        with self.assertRaises(TypeError):
            await bucket.get("k", w=1)
        lease = mock.create_autospec(self.library.Lease, instance=True)
        self.assertTrue(all([bucket.name, bucket.codec, lease.token, lease.lost]))


class ItemTest(unittest.TestCase):
    def test_items_pickle_with_any_codec(self):
        custom = starling.Codec(lambda n: b"%d" % n, lambda data: int(data) + 1)
        for codec, value in (starling.BYTES, b"1"), (starling.TEXT, "1"), (starling.JSON, 1), (custom, 2):
            copy = pickle.loads(pickle.dumps(item(b"1", codec=codec)))
            self.assertEqual((copy.value, copy.key, copy.context, copy.version), (value, Key(b"k"), "c", "0"))

    def test_errors_pickle_with_their_cause(self):
        cause = starling.DeadlineError("late", "TIMEOUT", {"a": "b"})
        copy = pickle.loads(pickle.dumps(outcome_unknown(cause))).__cause__
        self.assertEqual((type(copy), str(copy), vars(copy)), (type(cause), "late", vars(cause)))

    def test_equal_siblings_are_one_value_that_lasts_as_long_as_any(self):
        equal = item(b"1", b"1")
        self.assertEqual((equal.value, equal.values), (1, [1, 1]))
        equal.versions[0] = equal.versions[0]._replace(expires=datetime.now(timezone.utc))
        self.assertIsNone(equal.expires)
        self.assertRaises(starling.SiblingsError, lambda: item(b"1", b"1", b"1.0").value)


class ObserveTest(ClientTest):
    async def test_hook_sees_each_attempt_in_the_context_of_the_caller(self):
        def hook(attempt):
            attempt.headers["traceparent"] = trace.get()
            return lambda result: seen.append((attempt, result))

        trace, seen = contextvars.ContextVar("trace"), []
        self.connect(self.node.url, on_attempt=hook)
        self.node.script = [drop, problem("OVERLOADED"), written]
        trace.set("t")
        await self.call(self.bucket.set, "k", 1)
        ends = [(None, "UNREACHABLE"), (409, "OVERLOADED"), (200, None)]
        self.assertEqual(seen[1:], [
            (Attempt("put", "b", self.node.address, n, {"traceparent": "t"}), AttemptResult(*end))
            for n, end in enumerate(ends, 1)])
        self.assertEqual(self.node.sent("traceparent"), ["t"] * 3)

    async def test_faulty_hook_changes_no_request_or_outcome(self):
        def inject(attempt):
            attempt.headers.update({"A": "b\r\nInjected: 1", "Injected: 1\r\nA": "b", "idempotency-key": "x"})

        for hook in inject, lambda _: 1 / 0, lambda _: lambda _: 1 / 0:
            self.connect(self.node.url, on_attempt=hook)
            with self.assertLogs("starling", "ERROR"):
                self.assertEqual((await self.call(self.bucket.set, "k", 1)).version, "v")
        self.assertEqual(self.node.sent("Injected"), [None] * 3)
        self.assertEqual(len(self.node.requests[0].headers.get_all("Idempotency-Key")), 1)

    async def test_log_shows_retries_and_an_unknown_datacenter_without_data(self):
        self.node.discovery = members(self.node, datacenter="east")
        self.connect(self.node.url, datacenter="eats")
        refusal = {"reason": "NOT_READY", "detail": "secret"}
        self.node.script = [reply(refusal, 503, content_type="application/problem+json"), written]
        with self.assertLogs("starling", "INFO") as logs:
            await self.call(self.bucket.set, "secret", "secret")
        text = "\n".join(logs.output)
        for expected in "datacenter 'eats'", f"{self.node.address} failed (NOT_READY)", "attempt 2":
            self.assertIn(expected, text)
        self.assertNotRegex(text, "secret|c2VjcmV0")


AsyncioClassesTest, AsyncioObserveTest = both_clients(ClassesTest), both_clients(ObserveTest)
