package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	"github.com/starling-db/starling/node/httpapi"
	"github.com/starling-db/starling/test/memcluster"
)

const guardedLog = metadata.StreamLogPrefix + "1"

// guardedTable is a cluster with the table "tab", whose keys are the numbers p and s, and a stream log.
// Both have one replica, so some writes are forwarded. Only the first of the two nodes has an API port.
type guardedTable struct {
	*testing.T
	cli    cli
	bucket client.Bucket
	native *client.Client
	// Calls of adapter with adapterCtx stand in for those of the DynamoDB adapter.
	adapter    *client.Client
	adapterCtx context.Context
	beforeUndo atomic.Pointer[func()]
}

// undoHookFS calls a hook when an undo task creates its directory.
type undoHookFS struct {
	vfs.FS
	hook *atomic.Pointer[func()]
}

func (fs undoHookFS) MkdirAll(dir string, perm os.FileMode) error {
	if strings.Contains(dir, restore.UndoDir) {
		if hook := fs.hook.Swap(nil); hook != nil {
			(*hook)()
		}
	}
	return fs.FS.MkdirAll(dir, perm)
}

func startGuardedTable(t *testing.T, configure func(*config.Config)) *guardedTable {
	g := &guardedTable{T: t, adapterCtx: metadata.WithTableAccess(t.Context())}
	g.cli.cluster = memcluster.StartWithOptions(t, func(o *node.Options) {
		configure(&o.Config)
		o.FS = undoHookFS{vfs.NewMem(), &g.beforeUndo}
		o.Tables = dynamodb.NewValidator()
		if o.Config.Name == "n1" {
			o.Config.APIAddr = "n1:7404"
			o.API = func(b *node.APIBackend) http.Handler {
				g.adapter = client.Gateway(b.Conn)
				return httpapi.New(b)
			}
		}
	}, "default", "default")
	var err error
	g.native, err = client.Open(t.Context(), g.cli.cluster.Addrs(), client.DialWith(g.cli.cluster.Dial))
	g.ok(nil, err)
	t.Cleanup(func() { _ = g.native.Close() }) // never fails
	g.bucket, _, err = g.native.CreateBucket(t.Context(), guardedSettings("tab"))
	g.ok(nil, err)
	_, _, err = g.adapter.CreateBucket(g.adapterCtx, client.Bucket{Name: guardedLog, N: 1, Conflict: client.ConflictLinearizable})
	g.ok(nil, err)
	return g
}

func guardedSettings(name string) client.Bucket {
	number := func(name string) []table.Attribute { return []table.Attribute{{Name: name, Type: attr.Number}} }
	schema := table.Schema{Format: table.Format, Key: table.Key{Partition: number("p"), Sort: number("s")}}
	b := client.Bucket{Name: name, N: 1, Conflict: client.ConflictLinearizable}
	for _, name := range []string{"local", "global"} {
		ix := table.Index{Name: name, Local: name == "local", Key: table.Key{Partition: number("p"), Sort: number("v")}}
		schema.Indexes = append(schema.Indexes, ix)
		b.Indexes = append(b.Indexes, client.Index{Name: name, Fields: ix.Fields()})
	}
	b.Schema = schema.Encode()
	return b
}

func guardedItem(p, v int) string {
	return fmt.Sprintf(`{"p":{"N":"%d"},"s":{"N":"1"},"v":{"N":"%d"}}`, p, v)
}

func guardedKey(p int) client.Key {
	encode := func(n int) []byte { return attr.Value{Type: attr.Number, Text: fmt.Sprint(n)}.KeyBytes() }
	return client.Key{Partition: encode(p), Sort: encode(1)}
}

func (g *guardedTable) ok(_ any, err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}

// refuses returns a function that checks that a call was refused for the given reason.
func (g *guardedTable) refuses(reason string) func(any, error) {
	return func(_ any, err error) {
		g.Helper()
		if !errors.Is(err, client.ErrInvalidArgument) || !strings.Contains(err.Error(), reason) {
			g.Errorf("got %v, want a refusal with %q", err, reason)
		}
	}
}

func (g *guardedTable) refusesLines(reason string, lines ...string) {
	g.Helper()
	for _, line := range lines {
		r := g.cli.run(g, strings.Fields(line)...)
		if r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, reason) {
			g.Errorf("%s: got %+v, want a refusal with %q", line, r, reason)
		}
	}
}

func (g *guardedTable) run(line string, parts ...string) {
	g.Helper()
	g.cli.wantLine(g.T, line, cmdenv.ExitOK, parts...)
}

func (g *guardedTable) wantValues(bucket string, want ...string) {
	g.Helper()
	got := strings.Fields(g.cli.mustRun(g, "scan", bucket, "-o", "raw"))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		g.Errorf("%s holds %q, want %q", bucket, got, want)
	}
}

func (g *guardedTable) streamSchema() string {
	return `{"Stream":{"ID":1,"State":"ENABLED"},` + g.bucket.Schema[1:]
}

func (g *guardedTable) setStream(enabled bool) {
	change := client.BucketChange{IfSchema: g.streamSchema(), Schema: g.bucket.Schema}
	if enabled {
		change.IfSchema, change.Schema = change.Schema, change.IfSchema
	}
	g.ok(g.adapter.AlterBucket(g.adapterCtx, "tab", change))
}

// putPending stores an item, or a delete marker for nil, with pending records.
func (g *guardedTable) putPending(p int, item []byte) {
	g.Helper()
	g.ok(g.adapter.Put(g.adapterCtx, "tab", guardedKey(p), tableitem.Join([]byte(`{"stream":1,"shard":1}`), item)))
}

func (g *guardedTable) transact(actions ...client.Action) (any, error) {
	return g.native.Transactions().Write(g.Context(), actions)
}

// wantHTTP checks that the HTTP API answers a request for the table with a body that contains want.
func (g *guardedTable) wantHTTP(method, path, body, want string) {
	g.Helper()
	transport := &http.Transport{DisableKeepAlives: true}
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return g.cli.cluster.Dial(ctx, "n1:7404")
	}
	request, err := http.NewRequest(method, "http://127.0.0.1/v1/buckets/tab"+path, strings.NewReader(body))
	g.ok(nil, err)
	request.Header.Set("Content-Type", "application/json")
	response, err := transport.RoundTrip(request)
	g.ok(nil, err)
	defer response.Body.Close()
	if got, err := io.ReadAll(response.Body); !strings.Contains(string(got), want) {
		g.Errorf("%s %s: got %s (%v), want %s", method, path, got, err, want)
	}
}

func TestTableGuard(t *testing.T) {
	for name, test := range map[string]func(*guardedTable){
		"writes": testGuardedWrites, "number keys": testGuardedNumberKeys, "settings": testGuardedSettings,
		"stream": testGuardedStream, "log": testGuardedLog, "reads": testGuardedReads,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(startGuardedTable(t, func(*config.Config) {})) })
		})
	}
}

func testGuardedWrites(g *guardedTable) {
	const set = "set -b tab 1 --sort 1 "
	item := guardedItem(1, 1)
	g.run(set + item + " --keep-ttl")
	g.run("touch -b tab 1 --sort 1 --ttl none")
	g.refusesLines("DynamoDB JSON", set+"text", set+`{"":{"S":"x"},`+item[1:])
	g.refusesLines("require the key", set+guardedItem(2, 1))
	g.refusesLines("with a TTL", set+item+" --ttl 1h", set+item+" --ttl 1h --keep-ttl",
		"touch -b tab 1 --sort 1 --ttl 1h", "lease acquire job -b tab --ttl 1h")
	g.wantHTTP("PUT", "/items/1", "text", "DynamoDB JSON")
	g.refuses("atomic numbers")(g.native.Add(g.Context(), "tab", guardedKey(2), 1))
	ref := client.ItemRef{Bucket: "tab", Key: guardedKey(2)}
	g.refuses("DynamoDB JSON")(g.transact(ref.Put([]byte("text"))))
	g.ok(g.transact(ref.Put([]byte(" " + guardedItem(2, 1)))))

	// An invalid put must neither replace a valid put of its key nor share its success.
	var puts []client.PutItem
	for _, value := range []string{"text", guardedItem(3, 1), "text"} {
		puts = append(puts, client.PutItem{Key: guardedKey(3), Value: []byte(value)})
	}
	for i, outcome := range g.native.BatchSet(g.Context(), "tab", puts) {
		if (outcome.Err == nil) != (i == 1) {
			g.Errorf("put %d: %v", i, outcome.Err)
		}
	}
	want := []string{item, guardedItem(2, 1), guardedItem(3, 1)}
	for p := 4; p <= 9; p++ { // native puts that all arrive at one node
		value := fmt.Appendf(nil, `{"v": {"N": "+1.0"}, "s": {"N": "1"}, "p": {"N": "0%d"}}`, p)
		g.ok(g.adapter.Put(g.Context(), "tab", guardedKey(p), value))
		want = append(want, guardedItem(p, 1))
	}
	g.wantValues("tab", want...)
}

func testGuardedNumberKeys(g *guardedTable) {
	item := guardedItem(42, 1)
	g.run("set -b tab 42 --sort 1 " + item)
	g.run("query tab 42 --from 0.5 --to 10 -o raw", item)
	g.cli.stdin = `{"items":[{"bucket":"tab","partition_key":"42","sort_key":"1"}]}`
	g.run("txn get -", "yes")
	g.refusesLines("is missing", "delete -b tab 42")
	g.refusesLines("got text", "query tab 42 --prefix 1", "delete -b tab 42 --to x")
	text := client.NewKey("42", "1")
	g.refuses("got text")(g.native.Delete(g.Context(), "tab", text))
	g.refuses("got text")(g.transact(client.ItemRef{Bucket: "tab", Key: text}.Check(client.IfAbsent())))

	for _, key := range []client.Key{text, client.NewKey("job", ""), guardedKey(7)} {
		g.ok(g.adapter.Put(g.adapterCtx, "tab", key, []byte("invalid")))
	}
	g.run("delete -b tab job")
	g.run("delete -b tab 7 42 --sort 1")
	g.wantValues("tab", item)
	g.run("delete -b tab 42 --sort 1")
	g.wantValues("tab")
}

// gets returns the ways to read one item. Each reports whether it has found a value.
func (g *guardedTable) gets() map[string]func(client.Key) (bool, error) {
	ctx, db := g.Context(), g.native
	get := func(opts ...client.CallOption) func(client.Key) (bool, error) {
		return func(key client.Key) (bool, error) {
			result, err := db.Get(ctx, "tab", key, opts...)
			return err == nil && result.Found(), err
		}
	}
	return map[string]func(client.Key) (bool, error){
		"get": get(), "explained": get(client.WithExplain()), "bounded": get(client.MaxStaleness(time.Second)),
		"session": get(client.InSession(db.NewSession())),
		"batch": func(key client.Key) (bool, error) {
			outcomes := db.BatchGet(ctx, "tab", []client.Key{guardedKey(1), key})
			g.ok(nil, outcomes[0].Err)
			return outcomes[1].Err == nil && outcomes[1].Result.Found(), outcomes[1].Err
		},
		"snapshot": func(key client.Key) (bool, error) {
			results, err := db.Transactions().Get(ctx, []client.ItemRef{{Bucket: "tab", Key: key}})
			return err == nil && results[0].Found(), err
		},
		"wait": func(key client.Key) (bool, error) {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			version, err := db.WaitChange(ctx, "tab", key, client.Dot{})
			if ctx.Err() != nil {
				return false, nil
			}
			return version != nil, err
		},
	}
}

func testGuardedReads(g *guardedTable) {
	g.run("set -b tab 42 --sort 1 " + guardedItem(42, 1))
	invalid := client.NewKey("7", "1")
	g.ok(g.adapter.Put(g.adapterCtx, "tab", invalid, []byte(guardedItem(7, 1))))
	for name, get := range g.gets() {
		for _, key := range []client.Key{
			{Partition: []byte("42"), Sort: guardedKey(42).Sort}, {Partition: guardedKey(42).Partition, Sort: []byte("1")},
		} {
			if _, err := get(key); !errors.Is(err, client.ErrInvalidArgument) || !strings.Contains(err.Error(), "got text") {
				g.Errorf("%s of %s: got %v, want a refusal", name, key, err)
			}
		}
		for i, key := range []client.Key{guardedKey(43), guardedKey(42), invalid} {
			if found, err := get(key); err != nil || found != (i > 0) {
				g.Errorf("%s of %s: got %t, %v; want %t", name, key, found, err, i > 0)
			}
		}
	}
	g.wantHTTP("GET", "/items/42?sort=1", "", "got text")
	g.wantHTTP("GET", "/items/7?sort=1", "", guardedItem(7, 1))
	g.refusesLines("got text", "get x --sort 1 -b tab", "scan tab --prefix 4", "export tab --prefix 4")
	g.run("delete -b tab 7 --sort 1")
	g.wantHTTP("GET", "/items/7?sort=1", "", "got text")

	// The index keeps the entry of an invalid item that has expired.
	g.ok(g.adapter.Put(g.adapterCtx, "tab", invalid, []byte(guardedItem(7, 1)), client.TTL(time.Second)))
	time.Sleep(2 * time.Second)
	g.wantHTTP("GET", "/indexes/global/items", "", `"items":[{`)
}

func TestTextKeysInBackups(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		g := startGuardedTable(t, configure)
		g.run("backup enable")
		time.Sleep(20 * time.Second)
		from := time.Now()
		text, invalid := client.NewKey("42", "1"), client.NewKey("7", "1")
		g.run("set -b tab 42 --sort 1 " + guardedItem(42, 1))
		g.ok(g.adapter.Put(g.adapterCtx, "tab", invalid, []byte("invalid")))
		time.Sleep(3 * time.Second)
		at := time.Now()
		g.run("delete -b tab 7 --sort 1")
		time.Sleep(80 * time.Second)

		ctx, refuses := t.Context(), g.refuses("got text")
		refuses(g.native.GetAt(ctx, "tab", text, at))
		g.ok(g.native.GetAt(ctx, "tab", text, at, client.DecimalKeys()))
		g.ok(g.native.GetAt(ctx, "tab", guardedKey(43), at))
		g.ok(g.native.GetAt(ctx, "tab", invalid, at))
		stamp := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
		period := "?sort=1&since=" + stamp(from)
		g.wantHTTP("GET", "/history/42"+period, "", "got text")
		g.wantHTTP("GET", "/history/7"+period, "", "event: end")
		refuses(g.native.StartUndo(ctx, client.UndoRequest{Bucket: "tab", From: from, To: at, Key: &text}))
		refuses(g.native.StartUndo(ctx, client.UndoRequest{Bucket: "tab", From: from, To: at, Partition: text.Partition}))
		undo := "undo tab --from " + stamp(from) + " --to " + stamp(at)
		g.run(undo+" --key 42 --all", "created")
		g.refusesLines("got text", undo+" --prefix 4", "restore tab --at latest --to copy --prefix 4",
			"export tab --at latest --prefix 4 --archive "+filepath.Join(s.dir, "archive")+" --key "+filepath.Join(s.dir, "key"))
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		var err error
		for _, err = range g.native.Watch(ctx, "tab", client.WatchOptions{Prefix: []byte("4")}) {
		}
		refuses(nil, err)
	})
}

func testGuardedSettings(g *guardedTable) {
	g.refusesLines("UpdateTimeToLive", "bucket alter tab --ttl 1s")
	g.refusesLines("cannot be customized", "bucket alter tab -r one", "bucket alter tab --durability memory")
	g.run("bucket alter tab --ttl none --rpo 5s")
	g.refusesLines("local secondary index", "index drop tab local")
	g.run("index drop tab global")
	g.refusesLines("defines index global", "index create tab global /p/N /v/N")
	g.cli.mustRunLines(g.T, "index create tab global /p/N:number /v/N:number", "index create tab own /x/S",
		"index drop tab own", "bucket create plain --conflict linear")
	refusesSchema := g.refuses("cannot be changed to or from")
	refusesSchema(g.native.AlterBucket(g.Context(), "tab", client.BucketChange{IfSchema: g.bucket.Schema, Schema: "x"}))
	refusesSchema(g.native.AlterBucket(g.Context(), "plain", client.BucketChange{Schema: g.bucket.Schema}))
	for reason, change := range map[string]func(*client.Bucket){
		"UpdateTimeToLive":       func(b *client.Bucket) { b.TTL = time.Hour },
		"must not have a stream": func(b *client.Bucket) { b.Schema = g.streamSchema() },
		"invalid table schema":   func(b *client.Bucket) { b.Schema = `{"Format":"dynamodb/1"}` },
		"defines index local":    func(b *client.Bucket) { b.Indexes[0].Fields[1].Type = client.IndexString },
	} {
		b := guardedSettings("copy")
		change(&b)
		_, _, err := g.native.CreateBucket(g.Context(), b)
		g.refuses(reason)(nil, err)
	}
	g.wantHTTP("GET", "", "", `"kind":"table"`)
	g.wantHTTP("PUT", "", `{"kind":"table"}`, "kind cannot be set")
	g.run("bucket list", "KIND", " table\n", " bucket\n")
	g.run("bucket list -o json", `"table"`)
}

func testGuardedStream(g *guardedTable) {
	g.setStream(true)
	for p := range 16 {
		g.putPending(p, []byte(guardedItem(p, 1)))
	}
	item := []byte(guardedItem(1, 2))
	refuses := g.refuses("its stream")
	refuses(g.native.Set(g.Context(), "tab", guardedKey(1), item))
	refuses(g.native.Delete(g.Context(), "tab", guardedKey(1)))
	refuses(g.native.Persist(g.Context(), "tab", guardedKey(1)))
	refuses(g.native.DeleteRange(g.Context(), "tab", guardedKey(1).Partition, client.RangeDelete{}))
	refuses(g.transact(client.ItemRef{Bucket: "tab", Key: guardedKey(1)}.Delete()))
	refuses(nil, g.native.BatchSet(g.Context(), "tab", []client.PutItem{{Key: guardedKey(1), Value: item}})[0].Err)
	g.setStream(false)
	g.ok(g.native.Set(g.Context(), "tab", guardedKey(1), item))
}

func testGuardedLog(g *guardedTable) {
	var actions []client.Action
	for p := range 16 {
		g.ok(g.adapter.Put(g.adapterCtx, guardedLog, guardedKey(p), []byte("x"), client.TTL(time.Hour)))
		actions = append(actions, client.ItemRef{Bucket: guardedLog, Key: guardedKey(p)}.Put([]byte("y")))
	}
	g.ok(g.adapter.Transactions().Write(g.adapterCtx, actions))
	for page, err := range g.adapter.Scan(g.adapterCtx, guardedLog, client.ScanOptions{}) {
		g.ok(page, err)
	}
	g.refuses("log of a stream")(g.transact(actions...))
	for _, line := range []string{
		"get k -b %s", "get k -r one -b %s", "get k l -b %s", "set k v -b %s", "delete k -b %s", "delete k --all -b %s",
		"scan %s", "query %s k", "watch %s", "bucket drop %s", "bucket create %s2", "bucket alter %s --ttl 1s",
		"index create %s ix /a", "undo %s --from 2s --to 1s", "restore tab --at latest --to %s",
	} {
		g.refusesLines("log of a stream", fmt.Sprintf(line, guardedLog))
	}
	if got := g.cli.mustRun(g, "bucket", "list", "-o", "raw"); strings.Contains(got, guardedLog) {
		g.Errorf("the list shows the log: %s", got)
	}
	g.run("bucket list --stream-logs", guardedLog, "stream-log")
	g.run("cluster replicas " + guardedLog + " 2")
	g.ok(nil, g.adapter.DropBucket(g.adapterCtx, guardedLog))
}

func TestTableGuardInBackups(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		g := startGuardedTable(t, configure)
		mark := func() string { // returns an archived time between the earlier and the later writes
			time.Sleep(3 * time.Second)
			defer time.Sleep(15 * time.Second)
			return time.Now().UTC().Format(time.RFC3339)
		}
		g.cli.mustRunLines(t, "bucket create plain -n 1 --conflict linear", "backup enable")
		mark()
		g.run("set k v -b plain") // an idle cluster seldom advances its archive
		mark()
		g.refusesLines("unlike the archived bucket", "restore plain --at latest --to tab --apply")
		g.refusesLines("cannot be restored", "restore "+guardedLog+" --at latest --to copy")
		g.setStream(true)
		g.refusesLines("with a stream", "restore tab --at latest --to tab --apply")
		want := []string{guardedItem(1, 1), guardedItem(2, 1)}
		g.putPending(1, []byte(want[0]))
		g.putPending(2, []byte(want[1]))
		g.putPending(3, nil)
		from := mark()
		g.run("drill restore tab")
		g.run("restore tab --to copy --apply --at " + from)
		g.wantValues("copy", want...)

		g.putPending(1, []byte(guardedItem(1, 2)))
		g.putPending(2, nil)
		g.putPending(3, []byte(guardedItem(3, 2)))
		undo := "undo tab --from " + from + " --to " + mark()
		g.run(undo, "updated", "deleted", "created")
		g.refusesLines("disable the stream first", undo+" --apply")
		g.setStream(false)
		g.beforeUndo.Store(new(func() { g.setStream(true) }))
		g.refusesLines("disable the stream first", undo+" --apply")
		g.setStream(false)
		g.run(undo + " --apply")
		g.wantValues("tab", want...)

		fresh := cli{cluster: memcluster.StartWith(t, func(c *config.Config) {
			configure(c)
			c.Cluster = "fresh"
		}, "default")}
		plan := fresh.mustRun(t, "restore", "--all", "--at", from)
		if !strings.Contains(plan, "tab") || strings.Contains(plan, guardedLog) {
			t.Errorf("the restore must include the table, but not the log:\n%s", plan)
		}
	})
}
