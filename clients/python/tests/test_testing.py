"""The tests with a real server need TEST_STARLING_BINARY, which test/clients sets."""

import asyncio
import json
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from unittest import mock

import starling
import starling.asyncio
from starling.testing import Cluster, StartError

PYTEST_FILE = """
import pytest, starling

pytest_plugins = ["starling.pytest_plugin"]
names = []

def test_write(starling_bucket, starling_client):
    bucket = starling_bucket(codec=starling.JSON)
    bucket.set("key", [1])
    assert starling_client.bucket(bucket.name).get("key").value == b"[1]"
    names.append(bucket.name)
    starling_client.drop_bucket(starling_bucket().name)

def test_bucket_was_dropped(starling_client):
    with pytest.raises(starling.NotFoundError):
        starling_client.bucket(names[0]).get("key")
"""


class WithDirectory(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = pathlib.Path(directory.name)


class FailureTest(WithDirectory):
    def script(self, commands):
        file = self.directory / "starling"
        file.write_text(f"#!/bin/sh\n{commands}\n")
        file.chmod(0o700)
        return file

    def test_missing_binary(self):
        with self.assertRaisesRegex(StartError, "missing.*TEST_STARLING_BINARY"):
            Cluster(self.directory / "missing")

    def test_failed_start(self):
        for commands, message in [
            ("echo 'unknown flag: --random-ports' >&2; exit 2", "too old"),
            ("trap '' TERM; echo 'the disk is full' >&2; exit 7", "code 7.*\nthe disk is full"),
            ("echo 'another program'", "without printing its addresses"),
        ]:
            with self.subTest(commands), self.assertRaisesRegex(StartError, message):
                Cluster(self.script(commands))

    def test_hanging_server_is_killed(self):
        with self.assertRaisesRegex(StartError, "not ready after 0.1 seconds"):
            Cluster(self.script("trap '' TERM; exec sleep 600"), timeout=0.1)

    def test_path_is_searched_and_settings_are_ignored(self):
        self.script('echo "[$STARLING_ADDR]" >&2')
        environment = {"PATH": str(self.directory), "STARLING_ADDR": "127.0.0.1:1"}
        with mock.patch.dict(os.environ, environment, clear=True):
            self.assertRaisesRegex(StartError, r"\[\]", Cluster)

    def test_data_of_crashed_server_is_deleted(self):
        data = self.directory / "data"
        line = json.dumps({"dir": str(data), "nodes": [{"api_url": "http://127.0.0.1:1", "client_addr": ""}]})
        with Cluster(self.script(f"mkdir '{data}'; echo '{line}'; exit 1")):
            self.assertTrue(data.exists())
        self.assertFalse(data.exists())

    def test_pytest_is_not_imported(self):
        program = "import sys, starling.testing; assert 'pytest' not in sys.modules"
        subprocess.run([sys.executable, "-c", program], check=True)


@unittest.skipUnless(os.environ.get("TEST_STARLING_BINARY"), "TEST_STARLING_BINARY is not set")
class ServerTest(WithDirectory):
    def test_features_work_at_once(self):
        with Cluster() as cluster:
            jobs = cluster.bucket(conflict="linearizable", codec=starling.TEXT)
            with cluster.client.lease("leader") as lease:
                jobs.set("job", "done", if_absent=True, fence=lease.token)
            change = next(event for event in jobs.watch("beginning") if isinstance(event, starling.Item))
            self.assertEqual(change.value, "done")
            with urllib.request.urlopen(f"{cluster.url}/v1/buckets/{jobs.name}/history/job") as history:
                self.assertIn("done", history.read().decode())

            async def count(name):
                async with starling.asyncio.Client(cluster.url) as db:
                    await db.bucket(name).counter("views").add(2)

            views = cluster.bucket(conflict="counter")
            asyncio.run(count(views.name))
            self.assertEqual(views.counter("views").get(), 2)

    def test_forks_neither_stop_nor_keep_the_server(self):
        with mock.patch.dict(os.environ, TMPDIR=str(self.directory)), Cluster() as cluster:
            if (child := os.fork()) == 0:
                try:
                    cluster.close()
                finally:
                    os._exit(0)
            os.waitpid(child, 0)
            cluster.bucket().set("key", b"value")

            if (child := os.fork()) == 0:  # this child holds the server's stdin open
                time.sleep(600)
                os._exit(0)
            self.addCleanup(os.waitpid, child, 0)
            self.addCleanup(os.kill, child, 9)
            self.assertTrue(list(self.directory.iterdir()))
        self.assertEqual(cluster._server.returncode, 0)
        self.assertEqual(list(self.directory.iterdir()), [])
        host, port = cluster.address.split(":")
        self.assertRaises(ConnectionRefusedError, socket.create_connection, (host, int(port)))

    def test_fixtures(self):
        file = self.directory / "test_application.py"
        file.write_text(PYTEST_FILE)
        environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        result = subprocess.run(
            [sys.executable, "-m", "pytest", file], env=environment, capture_output=True, text=True)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
