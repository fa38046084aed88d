"""Tests of the parts that need no server."""

import pathlib
import re
import traceback
import unittest

import starling
from starling._feed import EventParser
from starling._wire import parse_time
from starling._writers import Writers

SECRET = "hunter2"
URL = "https://127.0.0.1:1"


class ValuesTest(unittest.TestCase):
    def test_version_is_that_of_the_server(self):
        package = pathlib.Path(__file__).resolve().parents[1]
        [version] = re.findall('Version = (".*")', (package / "../../node/version.go").read_text())
        self.assertIn(f"\nversion = {version}\n", (package / "pyproject.toml").read_text())

    def test_secrets_stay_out_of_reprs_and_errors(self):
        db = starling.Client(URL, token=SECRET)
        for handle in db, db.bucket("b"), db.session(SECRET), db.lease("l"):
            self.assertNotIn(SECRET, f"{handle!r} {vars(handle)}")
        for url, token in [(URL, SECRET + "\nx"), ("http://127.0.0.1:1", SECRET),
                           (f"https://ann:{SECRET}@127.0.0.1", None), (f"https://ann:{SECRET}", None)]:
            with self.assertRaises(ValueError) as caught:
                starling.Client(url, token=token)
            self.assertNotIn(SECRET, "".join(traceback.format_exception(caught.exception)))

    def test_invalid_arguments_fail_before_any_request(self):
        with starling.Client(URL) as db:
            bucket = db.bucket("b")
        for options in ({"ttl": 0}, {"timeout": float("nan")}, {"if_version": "a\r\nb"},
                        {"if_absent": True, "if_value": b""}):
            self.assertRaises(ValueError, bucket.set, "k", b"", **options)
        self.assertRaises(ValueError, bucket.delete, "k", context="")
        self.assertRaises(ValueError, bucket.set_at("k").discard, "")
        self.assertRaises(ValueError, bucket.counter("k").add, 2**63)
        self.assertRaises(TypeError, bucket.counter("k").add, 1.5)
        self.assertRaises(TypeError, bucket.set, "k", 5)
        for key in "key", ("partition", "sort"):
            self.assertRaises(TypeError, bucket.delete_many, key)

    def test_events_survive_every_split(self):
        stream = "event: change\ndata: é: \u2028\n\n: keepalive\n\nid: 1\n\nid: 2\n".encode()
        for i in range(len(stream)):
            parser = EventParser()
            self.assertEqual([*parser.parse(stream[:i]), *parser.parse(stream[i:])],
                             [{"event": "change", "data": "é: \u2028"}, {}, {"id": "1"}])

    def test_times_have_any_number_of_decimals(self):
        for decimals, microseconds in ("", 0), (".5", 500000), (".123456789", 123456):
            self.assertEqual(parse_time(f"2027-01-02T03:04:05{decimals}Z").microsecond, microseconds)

    def test_writer_is_replaced_before_it_overflows_or_expires(self):
        writers, key = Writers(), starling.Key(b"k")
        totals = [writers.add("b", key, delta, 0, deadline)[1]["total"]
                  for delta, deadline in [(2**63 - 1, 0), (1, 0), (1, 50), (1, 539)]]
        self.assertEqual(totals, [2**63 - 1, 1, 2, 1])

    def test_increment_in_a_later_total_cannot_be_withdrawn(self):
        writers, key = Writers(), starling.Key(b"k")
        writer, first = writers.add("b", key, 1, 0, 0)
        writers.add("b", key, 1, 0, 0)
        self.assertFalse(writers.withdraw(writer, first["sequence"], 1))

    def test_only_the_first_writer_is_short_lived(self):
        writers, key = Writers(), starling.Key(b"k")
        expirations = [writers.add("b", key, 1, time, time + 5)[0].expires for time in (0, 50, 60, 590, 600)]
        self.assertEqual(expirations, [65, 65, 600, 600, 1140])
