"""Tests what both clients send, and what they make of truncated, unusual and foreign responses."""

import contextlib
import gzip
import itertools
import json
import logging
import select
import socket
import socketserver
import ssl
import struct
import tempfile
import threading
import unittest
from types import SimpleNamespace

import starling
from scripted import ClientTest, both_clients, cut, hang, patch, problem, self_signed, value, written
from starling._http import Address, ResponseParser, encode_request

OK = b"HTTP/1.1 200 OK\r\n"
VALUE = OK + b"Starling-Context: c\r\nStarling-Version: v\r\n"
JSON = b"Content-Type: application/json\r\n"
PROBLEM = b"Content-Type: application/problem+json\r\n"
HTML = b"Content-Type: text/html\r\n"
EVENTS = OK + b"Content-Type: text/event-stream\r\n"
PAGE = b'{"items":[{"partition_key":"k","versions":[{"version":"v","value":"12"}]}]}'


def sized(head, body):
    return head + b"Connection: close\r\nContent-Length: %d\r\n\r\n" % len(body) + body


def chunked(head, body):
    chunks = b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in (body[:1], body[1:]) if part)
    return head + b"Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks + b"0\r\n\r\n"


def unframed(head, body):
    return head + b"\r\n" + body


def status(code, content_type=HTML):
    return b"HTTP/1.1 %d X\r\n" % code + content_type


def event(name, data):
    return f"event: {name}\ndata: {json.dumps(data)}\n\n".encode()


def abort(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def reset(data):
    def send(handler):
        cut(data)(handler)
        handler.rfile.close()  # it would keep the socket open
        abort(handler.connection)
    return send


def hold(data):
    def send(handler):
        handler.wfile.write(data)
        hang(handler)
    return send


def breaks(response):
    return [end(response[:offset]) for offset in range(len(response)) for end in (cut, reset)]


def truncations(head, body):
    """Return whole responses with a part of the body, as a proxy makes them when the node dies."""
    return [cut(frame(head, body[:offset])) for offset in range(len(body)) for frame in (chunked, unframed)]


class MessageTest(unittest.TestCase):
    def test_host_omits_only_the_default_port(self):
        for host, port, secure, expected in [
            ("db.test", 80, False, "db.test"), ("db.test", 443, True, "db.test"),
            ("db.test", 443, False, "db.test:443"), ("db.test", 80, True, "db.test:80"),
            ("::80", 80, False, "[::80]"), ("::1", 8080, False, "[::1]:8080"),
        ]:
            request = encode_request(Address(host, port), "GET", "/", {}, None, secure)
            self.assertIn(f"\r\nHost: {expected}\r\n", request.decode())

    def test_response_may_arrive_in_any_two_pieces(self):
        response = (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nContent-Length: 9\r\n\r\n"
                    b"HTTP/1.1 200\r\nTRANSFER-ENCODING:Chunked\r\nConnection: close\r\nconnection: x\r\n\r\n"
                    b"A;name=value\r\n0123\n56789\r\n02 \r\n\r\n\r\n0\r\nTrailer: 1\r\n\r\n")
        for offset in range(1, len(response)):
            parser = ResponseParser()
            parser.feed(response[:offset])
            self.assertFalse(parser.done)
            parser.feed(response[offset:])
            self.assertEqual((parser.done, parser.keep_alive, parser.status, parser.take_body()),
                             (True, False, 200, b"0123\n56789\r\n"))

    def test_malformed_chunks_are_refused(self):
        for chunks in b"1\r\na0\r\n\r\n", b"0x0\r\n\r\n", b"-0\r\n\r\n", b"\r\n0\r\n\r\n":
            with self.assertRaises(ConnectionError):
                ResponseParser().feed(OK + b"Transfer-Encoding: chunked\r\n\r\n" + chunks)


class HttpTest(ClientTest):
    def setUp(self):
        super().setUp()
        for module in starling._attempts, starling._feed, starling._history:
            patch(self, module, "backoff", lambda: itertools.repeat(0))
        patch(self, logging.getLogger("starling"), "disabled", True)

    async def outlasts(self, failures, whole, call):
        """Check that a call is repeated after each failure, and return its result."""
        self.node.script, self.node.requests = [*failures, cut(whole)], []
        result = await call()
        self.assertEqual(len(self.node.requests), len(failures) + 1)
        return result

    def get(self, **options):
        return self.call(self.bucket.get, "k", **options)

    async def scan(self):
        return [item.value for item in await self.collect(self.bucket.scan())]

    async def test_request_looks_like_that_of_other_clients(self):
        await self.call(self.db.bucket("a.b").set, "..", b"")
        self.connect(self.node.url, on_attempt=lambda attempt: attempt.headers.update({"user-agent": "shop"}))
        await self.call(self.db.bucket("..").delete, "/")
        first, second = self.node.requests
        self.assertEqual((first.path, second.path),
                         ("/v1/buckets/a.b/items/Li4", "/v1/buckets/%2E%2E/items/Lw"))
        self.assertEqual([r.headers.get_all("User-Agent") for r in (first, second)],
                         [["starling-python"], ["shop"]])
        self.assertEqual(self.node.sent("Content-Length"), ["0", "0"])

    async def test_get_is_repeated_after_a_break_at_any_byte(self):
        for whole in sized(VALUE, b"1234"), chunked(VALUE, b"1234"):
            self.assertEqual((await self.outlasts(breaks(whole), whole, self.get)).value, 1234)

    async def test_read_is_repeated_if_a_proxy_completes_a_truncated_body(self):
        values = await self.outlasts(truncations(OK + JSON, PAGE), unframed(OK + JSON, PAGE), self.scan)
        self.assertEqual(values, [12])
        for head, body, values in [
            (status(300, JSON), b'[{"version":"a","value":"1"},{"version":"b","value":"2"}]', [1, 2]),
            (status(404, PROBLEM), b'{"reason":"NOT_FOUND","detail":""}', []),
        ]:
            head += b"Starling-Context: c\r\n"
            item = await self.outlasts(truncations(head, body), chunked(head, body), self.get)
            self.assertEqual(list(item.values), values)

    async def test_truncated_reply_to_a_write_leaves_its_outcome_unknown(self):
        head, body = status(202, JSON), b'{"deleted":1}'
        for failure in truncations(head, body) + breaks(sized(head, body))[::7]:
            self.node.script, self.node.requests = [failure, written], []
            with self.assertRaises(starling.OutcomeUnknownError):
                await self.call(self.bucket.delete_range, "k", prefix="a")
            self.assertEqual(len(self.node.requests), 1)
        await self.outlasts(truncations(OK + JSON, b"{}"), sized(OK, b"{}"),
                            lambda: self.call(self.bucket.set, "k", 1))
        self.assertEqual(self.node.sent("Starling-Attempt"), ["first"] + ["retry"] * 4)

    async def test_history_yields_each_change_once_after_a_break_at_any_byte(self):
        time = "2040-01-01T00:00:00Z"
        entry = {"change": "written", "time": time, "at": time, "uncertain": False,
                 "versions": [{"version": "v", "value": "12"}]}
        body = event("entry", entry) + event("end", {})
        failures = [cut(chunked(EVENTS, body[:offset])) for offset in range(len(body))]
        changes = await self.outlasts(failures, chunked(EVENTS, body),
                                      lambda: self.collect(self.bucket.history("k")))
        self.assertEqual([change.item.value for change in changes], [12])

    async def test_long_history_starts_again_while_it_gets_further(self):
        clock = SimpleNamespace(ahead=0)
        patch(self, starling._history, "now", lambda: starling._process.now() + clock.ahead)

        def slow(count):
            def send(handler):
                clock.ahead += 2 * starling._history.SILENCE_SECONDS
                cut(unframed(EVENTS, event("progress", {"bytes_read": count})))(handler)
            return send

        self.node.script = [slow(1), slow(2), slow(2), cut(unframed(EVENTS, event("end", {})))]
        with self.assertRaises(starling.UnavailableError):
            await self.collect(self.bucket.history("k"))
        self.assertEqual(len(self.node.requests), 3)

    async def test_feed_resumes_after_a_break_at_any_byte(self):
        whole = chunked(EVENTS, event("change", json.loads(PAGE)["items"][0]) + b"id: next\n\n")
        failures = [cut(whole[:offset]) for offset in range(whole.index(b"next\n\n") + 6)]
        self.node.script = [*failures, cut(whole), problem("WATCH_TOO_OLD")]
        with self.assertRaises(starling.WatchTooOldError):
            await self.collect(self.bucket.watch(since="start"))
        self.assertEqual(self.node.sent("since"), ["start"] * (len(failures) + 1) + ["next"])

    async def test_unsupported_response_ends_the_call_with_advice(self):
        packed = VALUE + b"Content-Encoding: gzip\r\n"
        for response, advice in [
            (hold(b"\0\0\0\4\0\0\0\0\0"), "HTTP/2"),
            (hold(b"1234"), "obsolete"),
            (hold(b"HTTP/1.1 200 OK\nContent-Length: 1\n\n1"), "obsolete"),
            (hold(sized(VALUE + b"Folded: a\r\n b: c\r\n", b"1")), "obsolete"),
            (hold(VALUE + b"Content-Length: 2\r\nContent-Length: 1\r\n\r\n12"), "not valid"),
            (hold(VALUE + b"Transfer-Encoding: gzip, chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n"), "not valid"),
            (cut(sized(packed, gzip.compress(b"1"))), "compressed"),
            (cut(unframed(VALUE, b"1")), "Content-Length"),
            (cut(sized(status(308), b"")), "redirects"),
            (cut(sized(status(404), b"<html>")), "path prefix"),
            (cut(sized(status(404, PROBLEM), b"{}")), "path prefix"),
            (cut(sized(status(407), b"")), "forward proxies"),
            (cut(sized(status(414), b"")), "limit on URLs"),
            (cut(sized(OK + HTML, b"<html>")), "check the URL"),
            (cut(sized(OK, b"")), "check the URL"),
        ]:
            self.node.script, self.node.requests = [response], []
            with self.subTest(advice), self.assertRaisesRegex(starling.StarlingError, advice) as caught:
                await self.get(at="2040-01-01T00:00:00Z", timeout=10)
            self.assertEqual(caught.exception.reason, "UNEXPECTED_RESPONSE")
            self.assertLessEqual(len(self.node.requests), 3)

    async def test_default_page_is_no_result(self):
        self.node.script = [cut(sized(OK + HTML, b"<html>"))]
        for call in (self.scan, lambda: self.call(self.bucket.map_at("k").get, "f"),
                     lambda: self.call(self.bucket.get_many, ["k"]),
                     lambda: self.collect(self.bucket.watch())):
            with self.assertRaisesRegex(starling.StarlingError, "check the URL"):
                await call()

    async def test_other_server_is_passed_over(self):
        other = self.start_node()
        self.node.script = [value(1)]
        for response in b"SSH-2.0\r\n", sized(OK + JSON, b"{}"), *(sized(status(n), b"") for n in (302, 421)):
            other.discovery = cut(response)
            other.script = [other.discovery]
            self.connect([other.url, self.node.url], discover=False)
            self.assertEqual((await self.get()).value, 1)

    async def test_status_of_a_proxy_decides_the_outcome(self):
        for code, attempt in (408, "retry"), (429, "first"), (499, "retry"), (502, "retry"), (504, "retry"):
            await self.outlasts([cut(sized(status(code), b"<html>"))], sized(OK, b"{}"),
                                lambda: self.call(self.bucket.set, "k", 1))
            self.assertEqual(self.node.sent("Starling-Attempt"), ["first", attempt])
        for code, reason in [(301, "UNEXPECTED_RESPONSE"), (400, "UNEXPECTED_RESPONSE"),
                             (401, "UNAUTHENTICATED"), (403, "FORBIDDEN"), (413, "VALUE_TOO_LARGE")]:
            self.node.script = [cut(sized(status(code), b"<html>"))]
            with self.assertRaises(starling.StarlingError) as caught:
                await self.call(self.bucket.set, "k", 1, timeout=10)
            self.assertEqual((caught.exception.reason, caught.exception.outcome), (reason, "rejected"))

    def start_secure_node(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        certificate = self_signed(directory.name, "IP:127.0.0.1")
        self.node = self.start_node(certificate)
        return certificate

    async def test_handshake_offers_http_1_1(self):
        certificate, chosen = self.start_secure_node(), []
        self.node.socket.context.set_alpn_protocols(["h2", "http/1.1"])
        self.node.script = [lambda h: (chosen.append(h.connection.selected_alpn_protocol()), value(1)(h))]
        self.connect(self.node.url, ca_file=certificate)
        await self.get()
        self.assertEqual(chosen, ["http/1.1"])

    async def test_port_without_tls_is_named(self):
        relay = Relay(self, lambda client: client.recv(1 << 16) and client.sendall(sized(status(400), b"")))
        self.connect(relay.url, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        with self.assertRaisesRegex(starling.StarlingError, "does not speak"):
            await self.get(timeout=10)

    async def test_call_is_repeated_after_a_break_in_a_tls_stream(self):
        certificate = self.start_secure_node()
        self.node.discovery = cut(sized(OK, b'{"cluster_id":"a","time_ms":1,"datacenter":""}'))
        self.node.script = [cut(sized(VALUE, b"12"))]
        limits = itertools.count(0, 37)  # odd, so that closes and resets alternate

        def forward(client):
            left = limit = next(limits)
            with socket.create_connection(self.node.server_address) as node:
                while left and (ready := select.select([client, node], [], [])[0]):
                    if not (data := ready[0].recv(left if ready[0] is node else 1 << 16)):
                        break
                    (client if ready[0] is node else node).sendall(data)
                    left -= len(data) * (ready[0] is node)
            if limit % 2:
                abort(client)

        self.connect(Relay(self, forward).url, ca_file=certificate, discover=False)
        self.assertEqual((await self.get()).value, 12)
        self.assertGreater(next(limits), 500)


class Relay(socketserver.ThreadingTCPServer):
    """Passes each connection to a function."""

    def __init__(self, test, serve):
        super().__init__(("127.0.0.1", 0), None)
        self.url, self._serve = f"https://127.0.0.1:{self.server_address[1]}", serve
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()
        self.daemon_threads = True
        test.addCleanup(self.server_close)
        test.addCleanup(self.shutdown)

    def finish_request(self, request, client_address):
        with contextlib.suppress(OSError):
            self._serve(request)


AsyncioHttpTest = both_clients(HttpTest)
