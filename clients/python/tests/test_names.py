"""Tests names with several IP addresses. The resolver is scripted, and ports stand in for IP addresses."""

import math
import socket
import sys
import tempfile
import unittest

import starling
from scripted import ClientTest, both_clients, cut, hang, members, patch, problem, self_signed, value
from starling import _policy

URL = "http://db.test:1"


class NameTest(ClientTest):
    def setUp(self):
        super().setUp()
        self.lookups = 0
        real = socket.getaddrinfo

        def getaddrinfo(host, *args, flags=0, **options):
            if host != "db.test" or flags:
                return real(host, *args, flags=socket.AI_NUMERICHOST, **options)
            self.lookups += 1
            return [(socket.AF_INET6 if ":" in one[0] else socket.AF_INET, 0, 0, "", one) for one in self.ips]

        patch(self, socket, "getaddrinfo", getaddrinfo)

    def serve(self, count, *certificate):
        """Start the nodes behind the name. They advertise no address."""
        nodes = [self.start_node(*certificate) for _ in range(count)]
        for node in nodes:
            node.discovery = members()
        self.ips = [node.server_address for node in nodes]
        return nodes

    def freeze(self, node):
        """Let a node hold its requests. Each of them makes one hedge due."""
        node.script, node.discovery = [hang], hang

        def hedge_delay(*_):
            return 0 if node.hanging.is_set() else math.inf

        def report_start(attempt):
            if attempt.number > 1:
                node.hanging.clear()

        patch(self, _policy, "hedge_delay", hedge_delay)
        self.db._dispatcher.hook = report_start
        wait = self.db._dispatcher.transport.wait
        patch(self, self.db._dispatcher.transport, "wait", lambda open, limit: wait(open, min(limit, 0.01)))

    async def test_frozen_address_costs_only_the_first_call(self):
        for discover in False, True:
            frozen, second = self.serve(2)
            self.connect(URL, discover=discover)
            self.freeze(frozen)
            for _ in range(3):
                await self.call(self.bucket.set, "k", 1)
                await self.call(self.db.drop_bucket, "b")
            self.assertEqual(len(frozen.requests), 0)
            self.assertEqual(set(second.sent("Host")), {"db.test:1"})

    async def test_each_address_is_tried_once_although_the_resolver_shuffles(self):
        for reason in "NOT_READY", "QUORUM_UNAVAILABLE":
            *failing, last = nodes = self.serve(5)

            def refuse(handler):
                self.ips = self.ips[-1:] + self.ips[:-1]
                problem(reason)(handler)

            for node in failing:
                node.script = [refuse]
            self.connect(URL, discover=False)
            for _ in range(3):
                await self.call(self.bucket.set, "k", 1)
            self.assertEqual([len(node.requests) for node in nodes], [1, 1, 1, 1, 3])

    async def test_advertised_name(self):
        first, second = self.serve(2)
        first.script = [problem("NOT_READY")]
        first.discovery = second.discovery = self.node.discovery = members(self.node, address="db.test:1")
        self.node.script = [problem("NOT_READY")]
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual((len(first.requests), second.sent("Starling-Attempt")), (1, ["first"]))

    async def test_certificate_must_have_the_name(self):
        with tempfile.TemporaryDirectory() as directory:
            names = self_signed(directory, "IP:127.0.0.1"), self_signed(directory, "DNS:db.test")
            nodes = [self.serve(1, certificate)[0] for certificate in names]
            self.ips = [node.server_address for node in nodes]
            with open(f"{directory}/ca", "w") as ca, open(names[0]) as first, open(names[1]) as second:
                ca.write(first.read() + second.read())
            self.connect("https://db.test:1", ca_file=ca.name)
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual([len(node.requests) for node in nodes], [0, 1])

    async def test_addresses_that_refuse_cost_no_attempt(self):
        self.serve(1)
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            self.ips[:0] = [("::1", 0, 0, 0), unused.getsockname()]
            attempts = []
            self.connect(URL, on_attempt=attempts.append)
            await self.call(self.bucket.set, "k", 1)
        self.assertEqual([attempt.number for attempt in attempts], [1, 1])

    @unittest.skipUnless(sys.platform == "linux", "a full backlog must drop packets")
    async def test_address_that_drops_packets_delays_only_one_connection(self):
        node, = self.serve(1)
        node.script = [value(1, connection="close")]
        with socket.create_server(("127.0.0.1", 0), backlog=0) as full:
            self.ips.insert(0, full.getsockname())
            with socket.create_connection(full.getsockname()), self.assertLogs("starling", "WARNING") as logs:
                self.connect(URL, discover=False)
                await self.call(self.bucket.get, "k")
                # From now on, a call that waits for this address times out.
                patch(self, starling._exchange, "_FIRST_CONNECT_SECONDS", 3600)
                await self.call(self.bucket.get, "k")
        self.assertIn("db.test:1 at 127.0.0.1 failed", logs.output[0])

    async def test_addresses_change(self):
        old = self.serve(3)
        self.connect(URL, discover=False)
        await self.call(self.bucket.set, "k", 1)
        for node in old:
            node.script = [problem("NOT_READY")]
        first, second = self.serve(2)
        first.script = [problem("NOT_READY")]
        await self.call(self.bucket.set, "k", 1)
        self.assertEqual((len(second.requests), len(self.db._dispatcher.cluster.nodes)), (1, 2))

    async def test_open_connection_needs_no_lookup(self):
        self.serve(2)
        self.connect(URL, discover=False)
        patch(self, starling._probes.Probes, "borrow", lambda *_: [])
        for _ in range(3):
            await self.call(self.bucket.set, "k", 1)
        self.assertEqual(self.lookups, 1)

    async def test_feed_resumes_at_another_address(self):
        first, second = self.serve(2)
        first.script = [cut(b"HTTP/1.1 200 OK\r\n\r\nid: 1\n\n"), problem("NOT_READY")]
        second.script = [problem("WATCH_TOO_OLD")]
        self.connect(URL, discover=False)
        with self.assertRaises(starling.WatchTooOldError):
            await self.call(self.collect, self.bucket.watch(since="0"))
        self.assertEqual(second.sent("since"), ["1"])


AsyncioNameTest = both_clients(NameTest)
