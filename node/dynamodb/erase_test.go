package dynamodb

import (
	"context"
	"crypto/rand"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/check/past"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// TestErasureOfATable erases an item of a table with a stream. The item is updated after the cutoff, and the publisher
// then rewrites it too.
func TestErasureOfATable(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		backend, key, keyFile := memarchive.New(), archive.Key{9}, filepath.Join(t.TempDir(), "key")
		must(backup.Init(t.Context(), backend.Store(), key, rand.Reader))
		must(0, os.WriteFile(keyFile, []byte(key.Text()), 0o600))
		c := apiCaller{T: t, cluster: testcluster.New(t, testcluster.Options{
			Nodes:       4,
			Configure:   func(_ int, cfg *config.Config) { cfg.Partitions, cfg.Archive, cfg.ArchiveKey = 8, "/archive", keyFile },
			OpenArchive: func(string, store.Options) (*store.Store, error) { return backend.Store(), nil },
			API:         func(b *node.APIBackend) http.Handler { return New(b, http.NotFoundHandler()) },
		})}
		c.transport = c.cluster.HTTPTransport()
		t.Cleanup(c.transport.CloseIdleConnections)
		db := c.cluster.Client()
		must(0, db.SetArchiving(t.Context(), true))
		time.Sleep(15 * time.Second)
		table, arn := c.createStreamedTable("people", bothImages)
		search := past.Search{
			Client: db, Archive: backend.Store(), Key: key, Bucket: "people", Keys: []client.Key{client.NewKey("a", ""), client.NewKey("b", "")},
		}
		nextSecond := func() time.Time {
			time.Sleep(3 * time.Second)
			return time.Now().Truncate(time.Second)
		}
		search.From = nextSecond()
		c.putValue(table, "a", "secret").wantOK()
		c.putValue(table, "b", "kept").wantOK()
		search.Times = append(search.Times, nextSecond())

		var once sync.Once
		backend.SetFailureHook(func(operation, name string) error {
			if operation == "create" && strings.Contains(name, archive.ErasurePrefix) {
				once.Do(func() {
					nextSecond()
					c.do("UpdateItem", "%s,%s,%s", table, keyA, incrementParams) // the stream shows its success
					search.Times = append(search.Times, nextSecond())
				})
			}
			return nil
		})
		_, others := c.cluster.Owners("people", []byte("a"))
		eraser := client.Through(c.cluster.Conn(others[0])) // this node must forward the delete
		e := must(eraser.StartErasure(t.Context(), client.ErasureRequest{Bucket: "people", Partition: []byte("a"), Apply: true},
			client.Timeout(time.Minute)))
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		var last client.Task
		_, err := db.WaitErasure(ctx, e, func(task *client.Task) { last = *task })
		if err != nil || last.State != client.TaskDone || !strings.Contains(strings.Join(e.Unreached, " "), "streams") {
			t.Fatalf("the erasure %+v is %+v: %v", e, last, err)
		}
		c.do("GetItem", "%s,%s", table, keyA).wantOK("Item=")

		// The stream keeps its records, omits the delete, and continues.
		c.putValue(table, "a", "later").wantOK()
		consumer := c.newConsumer(arn)
		c.cluster.Eventually("the stream has all writes", func() bool { return consumer.poll(c) && len(consumer.events) >= 4 })
		if len(consumer.events) != 4 {
			t.Errorf("the stream has %+v", consumer.events)
		}
		search.Times = append(search.Times, nextSecond())
		c.putValue(table, "c", "last").wantOK() // an idle cluster would archive that second only after a minute
		time.Sleep(10 * time.Second)
		for _, f := range search.Run(t.Context()) {
			if all := strings.Join(f.Values, " "); f.Err != nil || strings.Contains(all, "secret") || !strings.Contains(all, "kept") {
				t.Errorf("%s returns %q: %v", f.Reader, all, f.Err)
			}
		}
	})
}
