"""Tests the calls that consist of several requests: exist_ok, history, ranges and waits."""

import json
from datetime import datetime, timedelta, timezone

import starling
from scripted import ClientTest, both_clients, cut, drop, problem, reply, value

BUCKET = {"n": 3, "conflict": "linearizable", "r": "two", "w": "quorum", "durability": "sync",
          "ttl": "1h30m0s"}


def events(*pairs):
    text = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in pairs)
    return cut(b"HTTP/1.1 200 OK\r\n\r\n" + text.encode())


def entry(second):
    return "entry", {"change": "written", "time": f"2027-01-02T03:04:0{second}.123456789Z",
                     "at": f"2027-01-02T03:04:0{second + 1}Z", "uncertain": False,
                     "versions": [{"version": "v", "value": "1"}]}


class FeaturesTest(ClientTest):
    async def create(self, **settings):
        return await self.call(self.db.create_bucket, "b", exist_ok=True, **settings)

    async def test_existing_bucket_is_only_read_and_compared_by_meaning(self):
        self.node.script = [reply(BUCKET)]
        await self.create(conflict="linear")
        await self.create(conflict="linearizable", r=2, w="QUORUM", ttl=timedelta(minutes=90), max_bytes=0)
        self.assertEqual([r.method for r in self.node.requests], ["GET", "GET"])

    async def test_empty_settings_select_the_default(self):
        self.node.script = [reply(BUCKET)]
        await self.create(conflict="linear", n=0, durability="")

    async def test_mismatch_names_the_setting(self):
        self.node.script = [reply(BUCKET)]
        mismatches = {"conflict": None, "r": "quorum", "ttl": 5400.001, "n": 5, "strict": True}
        for name, wanted in mismatches.items():
            with self.assertRaisesRegex(starling.AlreadyExistsError, f"with {name}="):
                await self.create(**{"conflict": "linear", name: wanted})

    async def test_lost_race_compares_again(self):
        missing = problem("UNKNOWN_BUCKET")
        self.node.script = [missing, problem("BUCKET_EXISTS"), missing, reply(BUCKET)]
        self.assertIsInstance(await self.create(conflict="linear"), self.library.Bucket)
        self.assertEqual([r.method for r in self.node.requests], ["GET", "PUT", "GET", "GET"])

    async def test_history_resumes_and_its_times_read_the_new_state(self):
        gap = "notice", {"kind": "gap", "from": entry(1)[1]["at"], "to": entry(2)[1]["at"], "message": ""}
        self.node.script = [events(entry(1), gap), events(entry(1), gap, entry(3), ("end", {})),
                            reply(1, starling_version="v", starling_notices="gap, inexact")]
        since, notices = datetime(2027, 1, 2, 4, 0, 0, 1, timezone(timedelta(hours=1))), []
        changes = await self.collect(self.bucket.history("k", since=since, on_notice=notices.append))
        self.assertEqual([(c.happened_at.second, c.item.value) for c in changes], [(1, 1), (3, 1)])
        self.assertEqual([notice.kind for notice in notices], ["gap"])
        past = await self.call(self.bucket.get, "k", at=changes[1].time)
        self.assertEqual((past.value, past.notices), (1, ("gap", "inexact")))
        self.assertEqual(self.node.sent("since")[0], "2027-01-02T03:00:00.000001Z")
        self.assertEqual(self.node.sent("at"), [None, None, "2027-01-02T03:04:04Z"])

    async def test_history_keeps_notices_of_one_kind_and_period(self):
        period = {"kind": "warning", "from": entry(1)[1]["at"], "to": entry(2)[1]["at"]}
        warnings, notices = [("notice", period | {"message": text}) for text in "ab"], []
        self.node.script = [events(*warnings), events(*warnings, ("end", {}))]
        await self.collect(self.bucket.history("k", on_notice=notices.append))
        self.assertEqual([notice.message for notice in notices], ["a", "b"])

    async def test_resumed_history_stays_in_order_although_its_default_period_has_moved(self):
        def state(second):
            return "entry", entry(second)[1] | {"change": "state"}

        self.node.script = [events(state(1), entry(5)), events(state(2), entry(5), entry(7), ("end", {}))]
        changes = await self.collect(self.bucket.history("k"))
        self.assertEqual([change.happened_at.second for change in changes], [1, 5, 7])
        self.assertEqual(self.node.sent("since"), [None, entry(1)[1]["at"]])

    async def test_history_reports_an_error_in_the_stream(self):
        self.node.script = [events(entry(1), ("problem", {"reason": "FORBIDDEN", "detail": ""}))]
        with self.assertRaises(starling.AuthError):
            await self.collect(self.bucket.history("k"))

    async def test_count_adds_partial_counts(self):
        self.node.script = [reply({"count": 2, "complete": False, "next_page_token": "t"}),
                            reply({"count": 3, "complete": True})]
        self.assertEqual(await self.call(self.bucket.count, "k"), 5)
        self.assertEqual(self.node.sent("page_token"), [None, "t"])

    async def test_range_delete_continues_but_is_never_repeated_or_called_rejected(self):
        step = reply({"deleted": 2, "spared": 1, "next_page_token": "t"}, 202)
        self.node.script = [step, reply({"deleted": 3, "spared": 0})]
        self.assertEqual(await self.call(self.bucket.delete_range, "k", prefix="a"), starling.Deleted(5, 1))
        for self.node.script in [step, problem("FORBIDDEN")], [drop, reply({"deleted": 0, "spared": 0})]:
            with self.assertRaises(starling.OutcomeUnknownError):
                await self.call(self.bucket.set_at("k").clear)

    async def test_wait_repeats_until_the_version_differs(self):
        self.node.script = [cut(b"HTTP/1.1 304 Not Modified\r\nConnection: close\r\n\r\n"), value(2)]
        self.assertEqual((await self.call(self.bucket.wait_for_change, "k", "old", wait=3600)).value, 2)
        self.assertEqual(self.node.sent("If-None-Match"), ['"old"', '"old"', None])

    async def test_drop_returns_the_missed_nodes(self):
        self.node.script = [reply({}, starling_missed_nodes="n1, n2")]
        self.assertEqual(await self.call(self.db.drop_bucket, "b"), ["n1", "n2"])


AsyncioFeaturesTest = both_clients(FeaturesTest)
