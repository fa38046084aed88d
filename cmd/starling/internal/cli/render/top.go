package render

import (
	"math"
	"time"

	"github.com/starling-db/starling/client"
)

// Top is the JSON output of starling top.
type Top struct {
	Window               time.Duration
	Total                TopEntry
	Buckets, Users, Keys []TopEntry
	Largest              []LargePartitionKey
	// Missing names the nodes that returned no data.
	Missing []string
}

// TopEntry is the JSON form of the load of a bucket, user or key. Keys that are not valid UTF-8 are in
// base64.
type TopEntry struct {
	Bucket, User                                             string
	PartitionKey, PartitionKeyBase64, SortKey, SortKeyBase64 *string
	Truncated, Hidden, Other                                 bool
	Token                                                    uint64
	RequestRate, WriteRate, ByteRate                         float64
}

// LargePartitionKey is the JSON form of the size of a partition key.
type LargePartitionKey struct {
	Bucket                           string
	PartitionKey, PartitionKeyBase64 *string
	Truncated, Hidden                bool
	Token, Items, Bytes              uint64
}

// NewTop returns the JSON form of t.
func NewTop(t *client.Top) Top {
	out := Top{
		Window: t.Window, Total: newTopEntry(t.Total), Missing: t.Missing,
		Buckets: newTopEntries(t.Buckets), Users: newTopEntries(t.Users), Keys: newTopEntries(t.Keys),
	}
	for _, k := range t.Largest {
		large := LargePartitionKey{
			Bucket: k.Bucket, Truncated: k.Truncated, Hidden: k.Hidden, Token: k.Token, Items: k.Items, Bytes: k.Bytes,
		}
		if !k.Hidden {
			large.PartitionKey, large.PartitionKeyBase64 = TextOrBase64(k.Key.Partition)
		}
		out.Largest = append(out.Largest, large)
	}
	return out
}

func newTopEntries(entries []client.TopEntry) (out []TopEntry) {
	for _, e := range entries {
		out = append(out, newTopEntry(e))
	}
	return out
}

func newTopEntry(e client.TopEntry) TopEntry {
	round := func(rate float64) float64 { return math.Round(100*rate) / 100 }
	out := TopEntry{
		Bucket: e.Bucket, User: e.User, Truncated: e.Truncated, Hidden: e.Hidden, Other: e.Other, Token: e.Token,
		RequestRate: round(e.RequestRate), WriteRate: round(e.WriteRate), ByteRate: round(e.ByteRate),
	}
	if len(e.Key.Partition) > 0 {
		out.PartitionKey, out.PartitionKeyBase64 = TextOrBase64(e.Key.Partition)
		out.SortKey, out.SortKeyBase64 = TextOrBase64(e.Key.Sort)
	}
	return out
}
