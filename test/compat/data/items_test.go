package data

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// item is a client's view of an item. Each line of items.json holds one.
type item struct {
	Bucket    string    `json:"bucket"`
	Partition []byte    `json:"partition"`
	Sort      []byte    `json:"sort"`
	Versions  []version `json:"versions"`
	Context   string    `json:"context"`
}

type version struct {
	Dot       string    `json:"dot"`
	RequestID string    `json:"request_id"`
	Tombstone bool      `json:"tombstone,omitempty"`
	Expires   time.Time `json:"expires,omitzero"`
	Bytes     int       `json:"bytes"`
	CRC       uint32    `json:"crc"`
}

func (i item) key() client.Key { return client.Key{Partition: i.Partition, Sort: i.Sort} }

func (i item) String() string { return fmt.Sprintf("%s/%q/%q", i.Bucket, i.Partition, i.Sort) }

// readItem reads an item from its owners.
func readItem(t *testing.T, cl *client.Client, bucket string, key client.Key, level client.Level) item {
	t.Helper()
	got, err := cl.Get(t.Context(), bucket, key, client.R(level), client.Strict())
	if err != nil {
		t.Fatalf("get %s/%v: %v", bucket, key, err)
	}
	found := item{Bucket: bucket, Partition: key.Partition, Sort: key.Sort, Context: got.Context.String()}
	for _, v := range got.Versions {
		found.Versions = append(found.Versions, version{
			Dot: v.Dot.String(), RequestID: v.RequestID.String(), Tombstone: v.Tombstone, Expires: v.Expires.UTC(),
			Bytes: len(v.Value), CRC: crc32.ChecksumIEEE(v.Value),
		})
	}
	return found
}

func loadGoldenItems(file string) (items []item, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		var i item
		if err := json.Unmarshal([]byte(line), &i); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		items = append(items, i)
	}
	return items, nil
}

// listBuckets returns the settings of all buckets, one bucket per line.
func listBuckets(t *testing.T, cl *client.Client) string {
	t.Helper()
	buckets, err := cl.ListBuckets(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for _, k := range buckets {
		fmt.Fprintf(&b, "%s id %016x N=%d R=%v W=%v conflict %v durability %v ttl %v created %v altered %v\n",
			k.Name, k.ID, k.N, k.R, k.W, k.Conflict, k.Durability, k.TTL, k.Created.UTC(), k.Altered.UTC())
	}
	return b.String()
}
