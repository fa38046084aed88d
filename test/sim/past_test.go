package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// One name belongs to a bucket of each conflict policy in turn. restoredContents compares every restore
// with the direct reads of the archive.
func TestPastReadsAcrossRecreatedBuckets(t *testing.T) {
	withTxnBackupCluster(t, 3, func(b *txnBackupCluster) {
		const name = "reused"
		ctx := b.Context()
		key := func(partition string) client.Key { return client.NewKey(partition, "s\x00") }
		var times []time.Time
		var contents []map[string]string
		record := func() {
			times = append(times, b.awaitNextSecond())
			contents = append(contents, b.contents(name))
		}
		for _, policy := range []client.Conflict{
			client.ConflictSiblings, client.ConflictLWW, client.ConflictLinearizable, client.ConflictMerge, client.ConflictCounter,
		} {
			b.createBucket(name, policy)
			time.Sleep(2 * time.Second)
			write := func(partition string, opts ...client.CallOption) {
				b.otherKeys = append(b.otherKeys, key(partition))
				if policy == client.ConflictCounter {
					b.must(b.c.Counter(name, key(partition)).Add(ctx, 7))
					return
				}
				b.must(b.c.Put(ctx, name, key(partition), []byte(policy.String()), opts...))
			}
			write(policy.String())
			write("twice")
			write("deleted")
			write("touched", client.TTL(time.Hour))
			record()
			b.must(b.c.StartFullBackup(ctx))
			write("expired", client.TTL(time.Second))
			time.Sleep(10 * time.Second)
			write("twice", client.TTL(time.Hour))
			b.must(b.c.Delete(ctx, name, key("deleted")))
			if policy != client.ConflictCounter {
				b.must(b.c.Touch(ctx, name, key("touched"), 2*time.Hour))
			}
			record()
			time.Sleep(3 * time.Second)
			b.must(nil, b.c.DropBucket(ctx, name))
			time.Sleep(3 * time.Second)
		}
		time.Sleep(10 * time.Second)
		for i, at := range times {
			b.checkEqual(b.restoredContents(name, at), fmt.Sprint(contents[i]))
		}
	})
}
