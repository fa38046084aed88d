package httpapi

import (
	"cmp"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/starling-db/starling/client"
)

// In JSON, a key or value has two alternative fields. Text goes in the plain field, such as
// "value". Binary data goes in the field with the suffix _base64, such as "value_base64".

// jsonText is a byte slice that appears in JSON as a plain string. A nil jsonText is an absent
// field.
type jsonText []byte

func (t jsonText) MarshalText() ([]byte, error) { return t, nil }

func (t *jsonText) UnmarshalText(b []byte) error {
	*t = append(jsonText{}, b...)
	return nil
}

// textOrBinary returns (b, nil) if b is text, and (nil, b) if it is binary. Control characters
// count as binary, because JSON would use six bytes for each.
func textOrBinary(b []byte) (jsonText, []byte) {
	isControl := func(c byte) bool { return c < ' ' && c != '\n' && c != '\r' && c != '\t' }
	switch {
	case len(b) == 0:
		return jsonText{}, nil
	case utf8.Valid(b) && !slices.ContainsFunc(b, isControl):
		return b, nil
	}
	return nil, b
}

// textOrBase64Field returns the content of a JSON field that has a _base64 variant. t holds the
// field called name, and binary holds name_base64. The result is nil if neither is set. Setting
// both is an error.
func textOrBase64Field(name string, t jsonText, binary []byte) ([]byte, error) {
	switch {
	case t == nil:
		return binary, nil
	case binary == nil:
		return t, nil
	}
	return nil, fmt.Errorf("%s cannot be combined with %[1]s_base64", name)
}

type keyJSON struct {
	Partition       jsonText `json:"partition_key,omitzero"`
	PartitionBase64 []byte   `json:"partition_key_base64,omitzero"`
	Sort            jsonText `json:"sort_key,omitzero"`
	SortBase64      []byte   `json:"sort_key_base64,omitzero"`
}

func newKeyJSON(key client.Key) (k keyJSON) {
	k.Partition, k.PartitionBase64 = textOrBinary(key.Partition)
	k.Sort, k.SortBase64 = textOrBinary(key.Sort)
	return k
}

func (k *keyJSON) parse() (client.Key, error) {
	partition, partitionErr := textOrBase64Field("partition_key", k.Partition, k.PartitionBase64)
	sort, sortErr := textOrBase64Field("sort_key", k.Sort, k.SortBase64)
	return client.Key{Partition: partition, Sort: sort},
		cmp.Or(partitionErr, sortErr, require(len(partition) > 0, "partition_key is required"))
}

type valueJSON struct {
	Value       jsonText `json:"value,omitzero"`
	ValueBase64 []byte   `json:"value_base64,omitzero"`
}

type versionJSON struct {
	valueJSON
	Tombstone bool      `json:"tombstone,omitempty"`
	Version   string    `json:"version"`
	Time      time.Time `json:"time"`
	Expires   time.Time `json:"expires,omitzero"`
	Touched   time.Time `json:"touched,omitzero"` // when the expiration time was last changed without a rewrite
}

func newVersionJSON(v client.Version, withValue bool) versionJSON {
	out := versionJSON{
		Tombstone: v.Tombstone, Version: formatVersion(v.Dot), Time: v.Time().UTC(), Expires: v.Expires.UTC(),
		Touched: v.Touched.UTC(),
	}
	if withValue && !v.Tombstone {
		out.Value, out.ValueBase64 = textOrBinary(v.Value)
	}
	return out
}

func newVersionsJSON(versions []client.Version, withValues bool) []versionJSON {
	return mapSlice(versions, func(v client.Version) versionJSON { return newVersionJSON(v, withValues) })
}

type itemJSON struct {
	keyJSON
	Versions []versionJSON `json:"versions"`
	Context  string        `json:"context,omitempty"`
	Conflict string        `json:"conflict,omitempty"` // the bucket's policy; only a read with format=json has it
	Stale    bool          `json:"stale,omitempty"`
}

func newItemJSON(key client.Key, result *client.Result) itemJSON {
	return itemJSON{
		keyJSON: newKeyJSON(key), Versions: newVersionsJSON(result.Versions, true), Context: formatContext(result.Context),
		Stale: result.Stale,
	}
}

func formatContext(c client.Context) string { return cmp.Or(c.String(), emptyCausalContext) }

// writeResultJSON is the response to a successful write; see [client.Written].
type writeResultJSON struct {
	Version      string           `json:"version,omitempty"`
	Context      client.Context   `json:"context,omitzero"`
	RequestID    client.RequestID `json:"request_id"`
	Acknowledged int              `json:"acknowledged"` // number of nodes that acknowledged the write
	Fallbacks    int              `json:"fallbacks,omitempty"`
	VersionCount int              `json:"version_count"`
	Expires      time.Time        `json:"expires,omitzero"`
	Repeated     bool             `json:"repeated,omitempty"` // the request was a retry of a completed write
}

func newWriteResultJSON(w *client.Written) *writeResultJSON {
	return &writeResultJSON{
		Version: formatVersion(w.Dot), Context: w.Context, RequestID: w.RequestID, Acknowledged: w.Acknowledged,
		Fallbacks: w.Fallbacks, VersionCount: w.Versions, Expires: w.Expires.UTC(), Repeated: w.Repeated,
	}
}

// jsonObject is a JSON object that needs no type of its own.
type jsonObject = map[string]any

// newExplainJSON converts the coordinator's trace of a request to JSON.
func newExplainJSON(x *client.Explain) jsonObject {
	out := jsonObject{
		"coordinator": x.Coordinator, "partition": x.Partition, "epoch": x.Epoch, "mode": x.Mode.String(),
		"n": x.N, "required": x.Required, "received": x.Received, "duration_us": x.Duration.Microseconds(),
		"replicas": mapSlice(x.Replicas, func(t client.ReplicaTrace) jsonObject {
			return jsonObject{
				"node": t.Node, "action": t.Action, "outcome": t.Outcome, "fallback": t.Fallback,
				"hint_for": t.HintFor, "hedged": t.Hedged, "repaired": t.Repaired,
				"asked_us": t.Asked.Microseconds(), "answered_us": t.Answered.Microseconds(),
			}
		}),
	}
	if x.StalenessProof != "" {
		out["staleness_proof"], out["staleness_ms"] = x.StalenessProof, x.Staleness.Milliseconds()
	}
	return out
}

// mapSlice applies convert to each element of in. It never returns nil, so that an empty list
// appears in JSON as [].
func mapSlice[A, B any](in []A, convert func(A) B) []B {
	out := make([]B, len(in))
	for i, a := range in {
		out[i] = convert(a)
	}
	return out
}
