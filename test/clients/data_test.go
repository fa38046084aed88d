//go:build unix

package clients

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/starling-db/starling/test/compat/release"
)

var ann, bob = newKey("users", "ann"), newKey("users", "bob")

// bigInteger is 2^53 + 1, which a float64 cannot hold.
const bigInteger = "9007199254740993"

func testBuckets(s scenario) {
	direct := s.withoutFailover()
	s.do("create_bucket", fields{"options": fields{"conflict": "siblings", "exist_ok": true}})
	exists := direct.rejected("BUCKET_EXISTS", "create_bucket", fields{"options": fields{"conflict": "lww"}})
	direct.do("drop_bucket", nil)
	if missing := direct.rejected("UNKNOWN_BUCKET", "set", write(ann, "a", nil)); missing.Type == exists.Type {
		s.Errorf("a missing and an existing bucket both cause a %s", exists.Type)
	}
}

func testExistingBucket(s scenario) {
	u := s.withoutFailover().in(s.bucket + "-tuned")
	u.do("create_bucket", fields{"options": fields{"conflict": "lww", "r": "one", "ttl_ms": 3_600_000}})
	create := func(options fields) fields {
		options["exist_ok"] = true
		return fields{"options": options}
	}
	// Only a creation needs a majority and the manage permission.
	s.intercept(attempt.forward)
	u.do("create_bucket", create(fields{"conflict": "lww"}))
	u.do("create_bucket", create(fields{"conflict": "lww", "r": "one", "ttl_ms": 3_600_000}))
	for _, a := range s.seen() {
		s.equal("method", a.Method, http.MethodGet)
	}
	for _, different := range []fields{{}, {"conflict": "lww", "r": "all"}, {"conflict": "lww", "ttl_ms": 60_000}} {
		s.equal(fmt.Sprint("error for ", different), u.fail("create_bucket", create(different)).Reason, "BUCKET_EXISTS")
	}
}

// withoutFailover returns a client of the first proxy only.
func (s scenario) withoutFailover() user {
	return s.driver.open(s.T, fields{"discover": false}, s.urls[0]).in(s.bucket)
}

func testLevels(s scenario) {
	for _, c := range []struct {
		op, parameter string
		level         any
	}{{"set", "w", "one"}, {"put", "w", 2}, {"get", "r", "one"}, {"get", "r", 2}, {"delete", "w", "quorum"}} {
		sent := s.during(func() { s.do(c.op, write(ann, "a", fields{c.parameter: c.level, "strict": true})) })
		s.equal(c.op+": level", sent[0].URL.Query().Get(c.parameter), fmt.Sprint(c.level))
		s.equal(c.op+": strict", sent[0].URL.Query().Get("strict"), "true")
	}
	s.equal("W above N", s.withoutFailover().fail("set", write(ann, "a", fields{"w": 9})).Outcome, "rejected")
}

func testStrictBucket(s scenario) {
	strict := fields{"options": fields{"strict": true, "exist_ok": true}}
	s.withoutFailover().rejected("BUCKET_EXISTS", "create_bucket", strict)
	other := s.in(s.bucket + "-strict")
	other.do("create_bucket", strict)
	other.do("create_bucket", fields{"options": fields{"exist_ok": true}})
	for _, op := range []string{"set", "put", "get", "delete"} {
		sent := s.during(func() { s.do(op, write(ann, "a", fields{"sloppy": true})) })
		s.equal(op+": sloppy", sent[0].URL.Query().Get("sloppy"), "true")
	}
	s.withoutFailover().rejected("INVALID_ARGUMENT", "set", write(ann, "a", fields{"sloppy": true, "strict": true}))
}

func testBoundedReads(s scenario) {
	get := fields{"key": ann, "options": fields{"max_staleness_ms": 5000, "written_at": "quorum"}}
	sent := s.during(func() { s.do("get", get) })
	s.equal("written_at", sent[0].URL.Query().Get("written_at"), "quorum")
	err := s.withoutFailover().fail("get", fields{"key": ann, "options": fields{"written_at": "quorum"}})
	s.equal("a level without a bound", err.Reason, "INVALID_ARGUMENT")
}

func testSiblings(s scenario) {
	s.wantValues(ann)
	s.do("put", write(ann, "a", nil))
	s.do("put", write(ann, "\xff", nil))
	both := s.get(ann)
	s.equal("siblings", both.texts(), []string{"a", "\xff"})
	if err := s.start("value", fields{"key": ann}).wait().Error; err == nil || !strings.Contains(err.Type, "Siblings") {
		s.Errorf("the only value of two: got %+v, want the error for siblings", err)
	}
	s.do("put", write(ann, "unseen", nil))
	s.do("put", write(ann, "merged", fields{"context": both.Context}))
	s.wantValues(ann, "merged", "unseen")

	s.do("set", write(ann, "only", nil))
	s.equal("value", result[[]byte](s.user, "value", fields{"key": ann}), []byte("only"))
	only := s.get(ann)
	s.do("put", write(ann, "survivor", nil))
	s.do("delete", fields{"key": ann, "options": fields{"context": only.Context}})
	s.wantValues(ann, "survivor")
	s.do("delete", fields{"key": ann})
	s.wantValues(ann)
}

func testEqualSiblings(s scenario) {
	s.do("put", write(ann, "a", nil))
	s.do("put", write(ann, "a", nil))
	s.wantValues(ann, "a", "a")
	s.equal("value", result[[]byte](s.user, "value", fields{"key": ann}), []byte("a"))
}

func testUpdate(s scenario) {
	s.do("put", write(ann, `["a"]`, nil))
	s.do("put", write(ann, `["b"]`, nil))
	linearizable := s.withoutFailover().inNewBucket("linearizable")
	linearizable.do("update", fields{"key": ann, "codec": "json", "add": "a"})
	linearizable.do("update", fields{"key": ann, "codec": "json", "add": "b"})
	for _, u := range []user{s.user, linearizable} {
		u.concurrently(3, "update", func(i int) fields { return fields{"key": ann, "codec": "json", "add": fmt.Sprint(i)} })
		u.do("update", fields{"key": ann, "codec": "json", "add": "c"})
		s.equal("list", result[[]string](u, "value", fields{"key": ann, "codec": "json"}), strings.Fields("0 1 2 a b c"))
	}
}

func testUpdateLosesNothing(s scenario) {
	s.skipUpTo(release.Eighth)
	increment := fields{"key": ann, "codec": "json"}
	sent := s.during(func() { s.do("increment", increment) })
	s.equal("requests of an update", len(sent), 2)

	first := s.get(ann)
	s.do("put", write(ann, "1", nil))
	s.rejected("SIBLINGS", "increment", increment)
	s.do("delete", fields{"key": ann, "options": fields{"context": first.Context}})
	s.wantValues(ann, "1") // and a tombstone
	s.rejected("SIBLINGS", "increment", increment)

	for conflict, remedy := range map[string]string{"lww": "use set ", "merge": "elements or fields", "counter": ".add"} {
		u := s.withoutFailover().inNewBucket(conflict)
		for _, state := range []string{"absent", "present"} {
			if err := u.rejected("INVALID_ARGUMENT", "increment", increment); !strings.Contains(err.Message, remedy) {
				s.Errorf("%s item under %s: %q does not say %q", state, conflict, err.Message, remedy)
			}
			u.do("set", write(ann, "1", nil))
		}
	}
}

func allBytes() string {
	var all []byte
	for b := range 256 {
		all = append(all, byte(b))
	}
	return string(all)
}

func testCodecs(s scenario) {
	for _, value := range []string{"", allBytes(), strings.Repeat(allBytes(), 1024)} {
		s.do("set", write(ann, value, nil))
		s.equal("stored bytes", s.cluster.stored(s.user, ann), []string{value})
		s.wantValues(ann, value)
	}
	const text = "\ufeffé\x00🐦\r\n"
	for _, c := range []struct {
		codec, stored string
		value         any
	}{{"text", text, text}, {"json", "[[1.5]]", []any{[]any{1.5}}}, {"json", "false", false}} {
		s.do("set", fields{"key": ann, "codec": c.codec, "value": c.value})
		s.equal("stored "+c.codec, s.cluster.stored(s.user, ann), []string{c.stored})
		s.equal(c.codec, result[any](s.user, "value", fields{"key": ann, "codec": c.codec}), c.value)
	}
}

func testKeys(s scenario) {
	for _, text := range []string{"/", ".", "..", "a/../b", "%2F", "a+b c", "?x=1&y#z", "\ufeff🐦", allBytes()} {
		k := newKey(text, text)
		s.do("set", write(k, text, nil))
		s.equal("stored", s.cluster.stored(s.user, k), []string{text})
		s.wantValues(k, text)
		s.equal("batch", result[[]item](s.user, "get_many", fields{"keys": []key{k}})[0].texts(), []string{text})
		s.equal("query", keysOf(result[[]item](s.user, "query", fields{"partition": k[0]})), []key{k})
	}
}

func keysOf(items []item) (keys []key) {
	for _, it := range items {
		keys = append(keys, it.Key)
	}
	return keys
}

func testTTL(s scenario) {
	s.do("set", write(ann, "a", fields{"ttl_ms": 900_000}))
	s.do("set", write(bob, "b", fields{"ttl_ms": 1000}))
	eventually(s.T, func() error { return atLeast("expired items", 1-len(s.get(bob).Values), 1) })
	s.wantValues(ann, "a")
}

// fill writes n JSON documents with one partition key.
func fill(u user, n int) (keys []key, values [][]byte) {
	for i := range n {
		keys = append(keys, newKey("p", fmt.Sprintf("%04d", i)))
		values = append(values, fmt.Appendf(nil, `{"i":%d,"ten":"t%d"}`, i, i/10))
	}
	u.do("set_many", fields{"keys": keys, "values": values})
	return keys, values
}

func testBatches(s scenario) {
	s.do("set", write(newKey("p", "0500"), "replaced", nil))
	keys, values := fill(s.user, 1001) // too many for one request
	s.do("delete_many", fields{"keys": keys[:3]})
	items := result[[]item](s.user, "get_many", fields{"keys": keys})
	s.equal("items", len(items), len(keys))
	for i, it := range items {
		if i < 3 {
			s.equal("values of a deleted item", len(it.Values), 0)
		} else {
			s.equal("values", it.Values, values[i:i+1])
		}
	}
}

func testPages(s scenario) {
	runCLI(s.T, "", "index", "create", s.bucket, "by-ten", "/ten", "--addr", s.cluster.Node(0).Client)
	keys, _ := fill(s.user, 25)
	list := func(op string, options fields) (found []key) {
		options["page_size"] = 4
		arguments := fields{"partition": []byte("p"), "index": "by-ten", "equal": "t1", "options": options}
		pages := s.during(func() { found = keysOf(result[[]item](s.user, op, arguments)) })
		must(s.T, atLeast("pages of "+op, len(pages), (len(found)+3)/4))
		return found
	}
	s.equal("scan", list("scan", fields{}), keys)
	s.equal("query", list("query", fields{}), keys)
	s.equal("prefix", list("query", fields{"prefix": []byte("001")}), keys[10:20])
	s.equal("index", list("query_index", fields{}), keys[10:20])
	slices.Reverse(keys)
	s.equal("last six", list("query", fields{"reverse": true, "limit": 6}), keys[:6])
}

func testCounters(s scenario) {
	for kind, u := range map[string]user{"counter": s.user, "number": s.withoutFailover().inNewBucket("linearizable")} {
		u.do(kind+"_add", fields{"key": ann, "delta": bigInteger})
		s.equal(kind, result[string](u, kind+"_get", fields{"key": ann}), bigInteger)
		u.concurrently(12, kind+"_add", func(int) fields { return fields{"key": ann, "delta": "-1"} })
		u.do(kind+"_add", fields{"key": ann, "delta": "-" + bigInteger})
		s.equal(kind, result[string](u, kind+"_get", fields{"key": ann}), "-12")
	}
}

func testCollections(s scenario) {
	tags, profile := []byte("tags"), []byte("profile")
	for _, name := range []string{"a/b", "..", "removed", "a/b"} {
		s.do("set_add", fields{"partition": tags, "name": name})
		s.do("map_set", fields{"partition": profile, "name": name, "value": []byte("\xff" + name)})
	}
	s.do("set_remove", fields{"partition": tags, "name": "removed"})
	s.do("map_remove", fields{"partition": profile, "name": "removed"})
	s.equal("set", result[[]string](s.user, "set_list", fields{"partition": tags}), []string{"..", "a/b"})
	s.equal("map", result[map[string][]byte](s.user, "map_list", fields{"partition": profile}),
		map[string][]byte{"..": []byte("\xff.."), "a/b": []byte("\xffa/b")})
}

func testConditions(s scenario) {
	u := s.withoutFailover()
	u.do("set", write(ann, "a", fields{"if_absent": true}))
	u.rejected("PRECONDITION_FAILED", "set", write(ann, "b", fields{"if_absent": true}))
	unchanged := fields{"if_version": u.get(ann).Version}
	u.do("set", write(ann, "c", unchanged))
	u.rejected("PRECONDITION_FAILED", "set", write(ann, "d", unchanged))
	u.rejected("PRECONDITION_FAILED", "delete", fields{"key": ann, "options": unchanged})
	u.wantValues(ann, "c")
}

func testTransactions(s scenario) {
	u, totals := s.withoutFailover(), s.inNewBucket("linearizable")
	u.do("set", write(ann, "a", nil))
	move := fields{"actions": []fields{
		{"op": "check", "bucket": u.bucket, "key": newKey("lock", ""), "options": fields{"if_absent": true}},
		{"op": "delete", "bucket": u.bucket, "key": ann},
		{"op": "set", "bucket": u.bucket, "key": bob, "value": []byte("\xff"), "options": fields{"if_absent": true}},
		{"op": "add", "bucket": totals.bucket, "key": ann, "delta": bigInteger},
	}}
	u.do("transact", move)
	u.rejected("PRECONDITION_FAILED", "transact", move)
	items := result[[]item](u, "snapshot", fields{"keys": []key{ann, bob}})
	s.equal("snapshot", [][]string{items[0].texts(), items[1].texts()}, [][]string{nil, {"\xff"}})
	s.equal("total", result[string](totals, "number_get", fields{"key": ann}), bigInteger)
}

// Replicas rarely lag here, so the test also checks that each read carries the token of the write.
func testSessions(s scenario) {
	const header = "Starling-Session"
	var valueByToken sync.Map
	s.intercept(func(a attempt) (*http.Response, error) {
		reply, err := a.forward()
		if err == nil && a.Method == http.MethodPut && reply.Header.Get(header) != "" {
			valueByToken.Store(reply.Header.Get(header), string(a.body))
		}
		return reply, err
	})
	for _, value := range []string{"a", "b", "c"} {
		s.do("set", fields{"key": ann, "value": []byte(value), "session": "s", "options": fields{"w": "one"}})
		sent := s.during(func() {
			read := result[item](s.user, "get", fields{"key": ann, "session": "s", "options": fields{"r": "one"}})
			s.equal("read in the session", read.texts(), []string{value})
		})
		covered, _ := valueByToken.Load(sent[len(sent)-1].Header.Get(header))
		s.equal("the write whose token the read carried", covered, value)
	}
	sent := s.during(func() { s.get(ann) })
	s.equal("token outside the session", sent[len(sent)-1].Header.Get(header), "")
}
