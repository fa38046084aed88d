"""A temporary cluster for an application's tests. starling.pytest_plugin has fixtures for pytest.

    with starling.testing.Cluster() as cluster:
        notes = cluster.bucket(codec=starling.JSON)
"""

import json
import os
import queue
import shutil
import subprocess
import tempfile
import threading
import uuid
from typing import Any

from . import Bucket, Client
from ._values import Duration
from ._wire import seconds

__all__ = ["Cluster", "StartError"]

_ARGUMENTS = ["dev", "--ephemeral", "--nodes", "1", "--random-ports", "--exit-with-stdin", "-o", "json"]
_LOG_BYTES = 16384  # how much of the log's end an error shows


class StartError(Exception):
    """The cluster failed to start. The message includes the server's log."""


class Cluster:
    """A real one-node cluster, with its own ports and temporary directory.

    The server stops and deletes its data on `close`, at the end of a `with` block, or when this process
    and its forks have ended, even by SIGKILL.

    url: the HTTP API, for the application's own blocking or asyncio client.
    address: the address for the starling command and the Go client.
    client: a blocking client, which is closed with the cluster.
    """

    def __init__(self, binary: str | os.PathLike[str] | None = None, *, timeout: Duration = 60) -> None:
        """Start the cluster and wait until it accepts writes, or raise StartError.

        binary: the starling program; by default $TEST_STARLING_BINARY, or else starling in PATH.
        timeout: the limit for starting, and for stopping before the server is killed.
        """
        self._timeout = seconds("timeout", timeout)
        self._owner = os.getpid()
        self._binary = os.fspath(binary or os.environ.get("TEST_STARLING_BINARY") or "starling")
        with tempfile.TemporaryFile() as log:
            self._server = self._spawn(log.fileno())
            try:
                ready = self._read_addresses()
            except (queue.Empty, ValueError) as error:
                self._stop()
                log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_BYTES))
                raise self._start_error(error, log.read().decode(errors="replace")) from None
            except BaseException:
                self._stop()
                raise
        self._directory: str = ready["dir"]
        self.url: str = ready["nodes"][0]["api_url"]
        self.address: str = ready["nodes"][0]["client_addr"]
        self.client = Client(self.url)

    def bucket(self, **options: Any) -> Bucket[Any]:
        """Create an empty bucket with a unique name. The options are those of Client.create_bucket."""
        return self.client.create_bucket(f"test-{uuid.uuid4().hex}", **options)

    def close(self) -> None:
        """Stop the server, and wait until its data is deleted. In a forked child, do nothing."""
        if os.getpid() != self._owner:
            return
        try:
            self.client.close()
        finally:
            self._stop()
            if self._server.returncode != 0:  # the server could not clean up
                shutil.rmtree(self._directory, ignore_errors=True)

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _spawn(self, log: int) -> "subprocess.Popen[bytes]":
        environment = {name: value for name, value in os.environ.items() if not name.startswith("STARLING_")}
        try:
            # In its own session, the server survives a signal to the test runner's process group. It
            # then sees the end of its stdin, and deletes its data.
            return subprocess.Popen(
                [self._binary, *_ARGUMENTS], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                env=environment, start_new_session=True)
        except OSError as error:
            raise StartError(f"failed to run {self._binary}: {error.strerror}; put starling in PATH, "
                             "or set TEST_STARLING_BINARY to its path") from None

    def _read_addresses(self) -> Any:
        lines: queue.Queue[bytes] = queue.Queue()

        def read() -> None:
            assert self._server.stdout
            with self._server.stdout as output:
                lines.put(output.readline())

        # Only a thread can read a pipe with a timeout on all platforms.
        reader = threading.Thread(target=read, name="starling-testing", daemon=True)
        reader.start()
        line = lines.get(timeout=self._timeout)
        reader.join()
        return json.loads(line)

    def _start_error(self, cause: Exception, log: str) -> StartError:
        if isinstance(cause, queue.Empty):
            problem = f"was not ready after {self._timeout:g} seconds"
        elif "unknown flag" in log:
            problem = "is too old: install release 0.8 or later"
        else:
            problem = f"exited with code {self._server.returncode} without printing its addresses"
        return StartError(f"{self._binary} {problem}. Its log:\n{log}")

    def _stop(self) -> None:
        assert self._server.stdin
        self._server.stdin.close()
        try:
            if os.name == "posix":
                self._server.terminate()  # a forked child may hold the pipe open
            self._server.wait(self._timeout)
        except subprocess.TimeoutExpired:
            self._server.kill()
            self._server.wait()
