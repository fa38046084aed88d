"""Tests the pure parts: delays, the choice of addresses, and the HTTP parser."""

import math
import unittest

from starling._call import DROP, READ, RENEWAL, TOUCH, WRITE, Call
from starling._cluster import Cluster
from starling._http import Address, ResponseParser
from starling._policy import Retries, hedge_delay, node_timeout

GET = Call(READ, "GET", "/")


def cluster_of(count):
    return Cluster([Address("127.0.0.1", port) for port in range(count)], None, None, False)


class PolicyTest(unittest.TestCase):
    def test_hedge_delay(self):
        self.assertEqual([hedge_delay(GET, n, 60, 0) for n in range(1, 7)], [1, 1, 1, 2, 4, 8])
        self.assertEqual(hedge_delay(Call(WRITE, "PUT", "/", body=bytes(8 << 20)), 1, 60, 0), 3)
        self.assertEqual(hedge_delay(GET, 1, 0.75, 0), 0.25)
        self.assertEqual(hedge_delay(GET, 1, 0.01, 0), 0.05)
        self.assertEqual(hedge_delay(GET, 1, 0.75, 2), 4)
        self.assertEqual(hedge_delay(Call(RENEWAL, "PUT", "/"), 1, 0.75, 2), 0.25)
        self.assertEqual(hedge_delay(Call(TOUCH, "POST", "/"), 1, 0.75, 0), 0.25)
        self.assertEqual(hedge_delay(Call(READ, "GET", "/", slow=True), 1, 10, 0), 5)
        self.assertEqual(hedge_delay(Call(DROP, "DELETE", "/"), 1, 10, 0), math.inf)

    def test_node_gets_almost_all_of_the_time(self):
        self.assertEqual([node_timeout(GET, limit) for limit in (1, 10)], [0.9, 9.75])

    def test_median_covers_the_last_sixteen_attempts(self):
        cluster = cluster_of(1)
        for seconds in [9] * 100 + [1] * 7:
            cluster.add_duration(seconds)
        self.assertEqual(cluster.median, 9)
        cluster.add_duration(1)
        self.assertEqual(cluster.median, 1)

    def test_hedges_prefer_untried_then_healthy_then_failed_addresses(self):
        cluster = cluster_of(3)
        first, failed, _ = cluster.nodes
        cluster.mark_failed(failed, "test", 1)
        retries, chosen = Retries(GET, cluster, first, iter([])), [first]
        for _ in range(4):
            chosen.append(retries.after_silence(chosen))
            retries.uses[chosen[-1]] += 1
        self.assertEqual([node.address.port for node in chosen], [0, 2, 0, 2, 1])

    def test_answer_to_an_earlier_request_does_not_restore_trust(self):
        cluster = cluster_of(1)
        [node] = cluster.nodes
        cluster.mark_failed(node, "test", 5)
        cluster.mark_answered(node, 4)
        self.assertTrue(node.failed)
        cluster.mark_answered(node, 6)
        self.assertFalse(node.failed)

    def test_reply_that_was_read_late_only_bounds_the_time(self):
        cluster, offsets = cluster_of(1), []
        for time, now, asked in (1000, 0, None), (1010, 70, 10), (900, 21, 20), (2000, 31, 30):
            reply = {"cluster_id": "a", "time_ms": time * 1000, "datacenter": ""}
            cluster.learn(cluster.nodes[0], reply, now, asked)
            offsets.append(cluster.clock_offset)
        self.assertEqual(offsets, [1000, 1000, 880, 1969])


class ParserTest(unittest.TestCase):
    def test_responses_survive_every_split(self):
        for response in (
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nA: b:c\r\nContent-Length: 4\r\n\r\nx\r\ny",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nA:b:c\r\n\r\n"
            b"3;e=1\r\nx\r\n\r\n1\r\ny\r\n0\r\nT: u\r\n\r\n",
        ):
            for i in range(1, len(response)):
                parser = ResponseParser()
                parser.feed(response[:i])
                self.assertFalse(parser.done)
                self.assertRaises(ConnectionError, parser.feed, b"")
                parser.feed(response[i:])
                self.assertEqual((parser.done, parser.keep_alive, parser.headers["a"], parser.take_body()),
                                 (True, True, "b:c", b"x\r\ny"))

    def test_connection_is_not_reused_after_a_surplus_or_a_close(self):
        for response in (b"HTTP/1.1 204 No Content\r\n\r\nx", b"HTTP/1.0 304 Not Modified\r\n\r\n",
                         b"HTTP/1.1 200 OK\r\nConnection: Close\r\nContent-Length: 0\r\n\r\n"):
            parser = ResponseParser()
            parser.feed(response)
            self.assertEqual((parser.done, parser.keep_alive), (True, False))

    def test_invalid_responses_are_connection_errors(self):
        ok = b"HTTP/1.1 200 OK\r\n"
        for response in (b"SSH-2.0\r\n\r\n", ok + b"Content-Length: -1\r\n\r\n", ok + bytes(2 << 20),
                         ok + b"Transfer-Encoding: chunked\r\n\r\nzz\r\n"):
            self.assertRaises(ConnectionError, ResponseParser().feed, response)
