package render

import (
	"encoding/base64"
	"unicode/utf8"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// TextOrBase64 prepares arbitrary bytes for JSON, whose strings must be valid UTF-8. If b is valid
// UTF-8, the first result is b as a string. Otherwise the second result is b in base64. The other
// result is nil.
func TextOrBase64(b []byte) (plain, encoded *string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, nil
	}
	s := base64.StdEncoding.EncodeToString(b)
	return nil, &s
}

// Version is the JSON form of one version of an item.
type Version struct {
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	Tombstone   bool    `json:"tombstone,omitempty"`
	Time        string  `json:"time"`
	// Actor (the ID of the writer) and HLC (its hybrid logical clock timestamp) together identify
	// the version. Each is a string of 16 hex digits, because JSON parsers round 64-bit numbers.
	Actor     string `json:"actor"`
	HLC       string `json:"hlc"`
	RequestID string `json:"request_id,omitempty"`
	Expires   string `json:"expires,omitempty"`
}

// Item is the JSON form of an item in the output of commands such as get, query, scan and export.
type Item struct {
	Bucket string `json:"bucket"`
	// PartitionKey and SortKey hold keys that are valid UTF-8. PartitionKeyBase64 and SortKeyBase64
	// hold all other keys, in base64.
	PartitionKey       *string `json:"partition_key,omitempty"`
	PartitionKeyBase64 *string `json:"partition_key_base64,omitempty"`
	SortKey            *string `json:"sort_key,omitempty"`
	SortKeyBase64      *string `json:"sort_key_base64,omitempty"`
	// Found reports whether the item exists. Only "get" and "txn get" set it.
	Found       *bool     `json:"found,omitempty"`
	HasSiblings bool      `json:"siblings"`
	Versions    []Version `json:"versions"`
	// Context is the encoded causal context of the read.
	Context string `json:"context,omitempty"`
	// NumReplies counts the replicas that responded to the read, and NumFallbacks counts those that
	// substituted for an unreachable owner. Only "get" sets them.
	NumReplies   *int `json:"answered,omitempty"`
	NumFallbacks *int `json:"fallbacks,omitempty"`
	// Stale is true if too few owners answered a "get", so the item may lack acknowledged writes.
	Stale bool `json:"stale,omitempty"`
	// Explain is the request trace that --explain asks for.
	Explain any `json:"explain,omitempty"`
}

// NewItem returns the JSON form of an item. It omits the values unless withValues is set.
func NewItem(bucket string, key client.Key, versions []client.Version, context client.Context, withValues bool) Item {
	item := Item{Bucket: bucket, HasSiblings: len(versions) > 1, Versions: make([]Version, len(versions))}
	item.PartitionKey, item.PartitionKeyBase64 = TextOrBase64(key.Partition)
	item.SortKey, item.SortKeyBase64 = TextOrBase64(key.Sort)
	if !context.IsZero() {
		item.Context = context.String()
	}
	for i, v := range versions {
		item.Versions[i] = NewVersion(v, withValues)
	}
	return item
}

// NewVersion returns the JSON form of a version. It omits the value unless withValues is set.
func NewVersion(v client.Version, withValues bool) Version {
	out := Version{
		Tombstone: v.Tombstone, Time: humanize.Time(v.Time()),
		Actor: humanize.Hex(uint64(v.Dot.Actor)), HLC: humanize.Hex(uint64(v.Dot.HLC)),
		Expires: FormatExpiry(v.Expires),
	}
	if !v.RequestID.IsZero() {
		out.RequestID = v.RequestID.String()
	}
	if !v.Tombstone && withValues {
		out.Value, out.ValueBase64 = TextOrBase64(v.Value)
	}
	return out
}

// ValueLines returns the values of the versions that are not tombstones, each followed by a
// newline. The values are not escaped.
func ValueLines(versions []client.Version) (lines []byte) {
	for _, v := range versions {
		if !v.Tombstone {
			lines = append(append(lines, v.Value...), '\n')
		}
	}
	return lines
}

// CountValues counts the versions that are not tombstones.
func CountValues(versions []client.Version) (n int) {
	for i := range versions {
		if !versions[i].Tombstone {
			n++
		}
	}
	return n
}

// LatestLiveVersion returns the newest version that is not a tombstone as a one-element slice, or
// nil if there is none. versions must be ordered oldest first.
func LatestLiveVersion(versions []client.Version) []client.Version {
	for i := len(versions) - 1; i >= 0; i-- {
		if !versions[i].Tombstone {
			return versions[i : i+1]
		}
	}
	return nil
}
