"""A server for the replies that a real node cannot be made to send on demand."""

import asyncio
import contextlib
import inspect
import json
import math
import socket
import ssl
import subprocess
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

import starling.asyncio
from starling._process import now

TIME_MS = 1_000_000_000_000
PATIENCE = 60  # seconds; only a failing test waits this long


def patch(test, target, name, replacement):
    patcher = mock.patch.object(target, name, replacement)
    patcher.start()
    test.addCleanup(patcher.stop)


def no_hedging(test, policy=starling._policy):
    """Keep a stalled machine from adding attempts to an exact sequence."""
    patch(test, policy, "hedge_delay", lambda *_: math.inf)


def reply(body, status=200, **headers):
    def send(handler):
        data = json.dumps(body).encode()
        handler.send_response_only(status)
        for name, value in {"content_length": len(data), **headers}.items():
            handler.send_header(name.replace("_", "-"), value)
        handler.end_headers()
        handler.wfile.write(data)
    return send


def error(reason, outcome="rejected", **metadata):
    return {"reason": reason, "detail": reason, "outcome": outcome, "metadata": metadata}


def problem(reason, outcome="rejected", **metadata):
    return reply(error(reason, outcome, **metadata), 409, content_type="application/problem+json")


def value(body, **headers):
    return reply(body, **{"starling_context": "c", "starling_version": "v", **headers})


def item(*values, conflict="linearizable"):
    """The response to a read with format=json. None is a tombstone."""
    versions = [{"tombstone": True} if v is None else {"value": json.dumps(v)} for v in values]
    return reply({"partition_key": "k", "versions": [{"version": "v", **v} for v in versions], "context": "c",
                  **({"conflict": conflict} if conflict else {})})


def members(*nodes, **fields):
    listed = [{"address": node.address, "datacenter": "", "alive": True, **fields} for node in nodes]
    return reply({"cluster_id": "a", "time_ms": TIME_MS, "datacenter": "", "nodes": listed})


def self_signed(directory, name):
    """Return the path of a new key and certificate."""
    path = f"{directory}/{name}.pem"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -".split()
    with open(path, "wb") as file:
        subprocess.run([*command, "-subj", f"/O={name}", "-addext", f"subjectAltName={name}"],
                       stdout=file, stderr=subprocess.DEVNULL, check=True)
    return path


def cut(data):
    def send(handler):
        handler.wfile.write(data)
        handler.close_connection = True
    return send


def trickle(start):
    def send(handler):
        handler.wfile.write(start)
        while not handler.server.stopped.wait(0.02):
            handler.wfile.write(b"x")
    return send


def hang(handler):
    handler.server.hanging.set()
    handler.server.stopped.wait()


drop = cut(b"")
written = reply({"version": "v", "context": "c", "bucket_id": "1"})


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError):
            super().handle()

    def answer(self):
        node, url = self.server, urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if url.path == "/v1/cluster":
            node.discoveries += 1
            return node.discovery(self)
        node.requests.append(SimpleNamespace(
            method=self.command, params=dict(parse_qsl(url.query)), headers=self.headers, body=body,
            connection=self.connection, path=url.path))
        (node.script.pop(0) if len(node.script) > 1 else node.script[0])(self)

    do_GET = do_PUT = do_POST = do_DELETE = answer


class Node(ThreadingHTTPServer):
    """Answers with the functions in `script`, and repeats the last one."""

    request_queue_size = 256
    discoveries = 0

    def __init__(self, certificate=None, client_ca=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(certificate)
            if client_ca:
                tls.verify_mode = ssl.CERT_REQUIRED
                tls.load_verify_locations(client_ca)
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = f"{'https' if certificate else 'http'}://{self.address}"
        self.discovery = members(self)
        self.script, self.requests = [written], []
        self.stopped, self.hanging = threading.Event(), threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def sent(self, name):
        return [r.params.get(name) or r.headers[name] for r in self.requests]

    def close_last_connection(self):
        self.requests[-1].connection.shutdown(socket.SHUT_RDWR)

    def stop(self):
        self.stopped.set()
        self.shutdown()
        self.server_close()


class ClientTest(unittest.IsolatedAsyncioTestCase):
    """A client of a scripted node. `both_clients` repeats the tests of a subclass with asyncio."""

    library = starling

    def setUp(self):
        no_hedging(self)
        self.node = self.start_node()
        self.connect(self.node.url)

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)

    def start_node(self, *certificates):
        node = Node(*certificates)
        self.addCleanup(node.stop)
        return node

    def connect(self, urls, **options):
        self.db = db = self.library.Client(urls, timeout=PATIENCE, **options)
        self.bucket = db.bucket("b", codec=starling.JSON)
        self.addAsyncCleanup(self.call, db.close if self.library is starling else db.aclose)

    async def call(self, method, *args, **options):
        """Call a method of either client without blocking the test."""
        if inspect.iscoroutinefunction(method):
            return await method(*args, **options)
        return await asyncio.to_thread(method, *args, **options)

    async def collect(self, iterator):
        return list(iterator) if self.library is starling else [entry async for entry in iterator]

    async def until(self, condition):
        async def poll():
            while not condition():
                await asyncio.sleep(0.002)
        await asyncio.wait_for(poll(), PATIENCE)


class OverlappingTest(ClientTest):
    """A client whose attempts overlap when the test says so, and not by the clock."""

    def setUp(self):
        super().setUp()
        self.ended, self.started = {}, {}
        self.connect(self.node.url, on_attempt=self.observe)

    def observe(self, attempt):
        if attempt.operation != "discover":
            self.started[attempt.number] = now()
            attempt.headers["X-Attempt"] = str(attempt.number)
            return lambda result: self.ended.setdefault(attempt.number, result.reason)

    def overlap(self, *replies):
        """Start an attempt for each reply, as soon as the previous one has arrived."""
        def delay(call, attempts, remaining, median):
            if attempts >= len(replies) or call.operation == "discover" or len(self.node.requests) > attempts:
                return math.inf
            # Until then, the hedge stays just ahead of the clock.
            return 0 if len(self.node.requests) == attempts else 0.002 + now() - self.started[attempts]

        patch(self, starling._policy, "hedge_delay", delay)
        self.node.script = [lambda h: replies[min(int(h.headers["X-Attempt"]), len(replies)) - 1](h)]

    def after(self, condition, send):
        def wait(handler):
            while not condition() and not self.node.stopped.wait(0.002):
                pass
            send(handler)
        return wait

    def after_arrival(self, count, send):
        return self.after(lambda: len(self.node.requests) >= count, send)

    def after_end(self, number, send):
        return self.after(lambda: number in self.ended, send)


def both_clients(test):
    """Return the asyncio twin of a ClientTest."""
    members = {"library": starling.asyncio, "__module__": test.__module__}
    return type("Asyncio" + test.__name__, (test,), members)
