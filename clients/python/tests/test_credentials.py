"""Tests the rotation of tokens and certificates."""

import pathlib
import shutil
import tempfile

import starling
from scripted import ClientTest, both_clients, patch, problem, self_signed, written
from starling import _credentials


class CredentialsTest(ClientTest):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = pathlib.Path(directory.name)
        self.ca, self.token = self.certificate("server"), self.directory / "token"
        self.node = self.start_node(self.ca)
        self.token.write_text("old\n")
        patch(self, _credentials, "_CHECK_SECONDS", 3600)

    def certificate(self, name):
        (self.directory / name).mkdir()
        return self_signed(self.directory / name, "IP:127.0.0.1")

    async def write(self):
        await self.call(self.bucket.set, "k", 1)

    async def test_changed_token_is_noticed_and_a_broken_file_is_not_used(self):
        patch(self, _credentials, "_CHECK_SECONDS", 0)
        self.connect(self.node.url, ca_file=self.ca, token_file=self.token)
        with self.assertLogs("starling", "WARNING") as logs:
            for text in "old", "", "half\nsecret", "new":
                self.token.write_text(text)
                await self.write()
        self.assertEqual(self.node.sent("Authorization"), ["Bearer old"] * 3 + ["Bearer new"])
        self.assertEqual(len(logs.output), 1)

    async def test_token_file_may_have_a_byte_order_mark(self):
        self.token.write_text("marked\r\n", "utf-8-sig")
        self.connect(self.node.url, ca_file=self.ca, token_file=self.token)
        await self.write()
        self.assertEqual(self.node.sent("Authorization"), ["Bearer marked"])
        self.token.write_bytes(b"hunter2\xff")
        with self.assertRaisesRegex(ValueError, "ASCII") as caught:
            self.connect(self.node.url, ca_file=self.ca, token_file=self.token)
        self.assertNotIn("hunter2", repr(caught.exception))

    async def test_drop_that_may_be_applied_is_not_repeated_with_new_credentials(self):
        tokens = (f"token{i}" for i in range(100))
        self.connect(self.node.url, ca_file=self.ca, token=lambda: next(tokens))
        self.node.script = [problem("UNAUTHENTICATED", "unknown")]
        with self.assertRaises(starling.OutcomeUnknownError):
            await self.call(self.db.drop_bucket, "b")
        self.assertEqual(len(self.node.requests), 1)

    async def test_refusal_reads_the_token_at_once_but_a_success_does_not(self):
        self.connect(self.node.url, ca_file=self.ca, token_file=self.token)
        await self.write()
        self.token.write_text("new")
        self.node.script = [written, problem("UNAUTHENTICATED"), written, problem("UNAUTHENTICATED")]
        await self.write()
        await self.write()
        with self.assertRaises(starling.AuthError):
            await self.write()
        self.assertEqual(self.node.sent("Authorization"), ["Bearer old"] * 3 + ["Bearer new"] * 2)

    async def test_secret_in_place_of_a_path_is_not_quoted(self):
        for option in "token_file", "ca_file", "cert_file", "key_file":
            for secret, kind in ("slt1_hunter2", FileNotFoundError), ("hunter2" * 100, OSError):
                with self.subTest(option), self.assertRaisesRegex(kind, option) as caught:
                    self.connect(self.node.url, **{"cert_file": self.ca, option: secret})
                error = caught.exception
                self.assertNotIn("hunter2", f"{error} {error!r} {error.filename}")
                self.assertEqual((error.__cause__, error.__context__), (None, None))

    async def test_token_function(self):
        self.connect(self.node.url, ca_file=self.ca, token=self.token.read_text)
        self.token.unlink()
        with self.assertRaisesRegex(starling.AuthError, "FileNotFoundError"):
            await self.write()
        for text in "one", "two", "bad\r\nHeader: x":
            self.token.write_text(text)
            await self.write()
        self.assertEqual(self.node.sent("Authorization"), ["Bearer one", "Bearer two", "Bearer two"])

    async def test_failed_handshake_reads_the_ca(self):
        trusted = self.certificate("other")
        self.connect(self.node.url, ca_file=trusted)
        with self.assertRaises(starling.AuthError):
            await self.write()
        shutil.copy(self.ca, trusted)
        await self.write()

    async def test_client_certificate_is_replaced_once_its_key_matches(self):
        patch(self, _credentials, "_CHECK_SECONDS", 0)
        old, new = self.certificate("old"), self_signed(self.directory, "DNS:new")
        both, cert, key = (self.directory / name for name in ("both", "cert", "key"))
        both.write_text(pathlib.Path(old).read_text() + pathlib.Path(new).read_text())
        node, seen = self.start_node(self.ca, both), []
        node.script = [lambda h: seen.append(h.connection.getpeercert()["subject"][0][0][1]) or written(h)]
        for file in cert, key:
            shutil.copy(old, file)
        self.connect(node.url, ca_file=self.ca, cert_file=cert, key_file=key)
        for file in cert, key:
            shutil.copy(new, file)
            await self.write()
        self.assertEqual(seen, ["IP:127.0.0.1", "DNS:new"])


AsyncioCredentialsTest = both_clients(CredentialsTest)
