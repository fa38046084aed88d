package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
)

const maxBucketBodyBytes = 16 << 10

// bucketSettingsJSON holds the settings that can change after a bucket is created.
type bucketSettingsJSON struct {
	R          levelJSON `json:"r"`
	W          levelJSON `json:"w"`
	Durability string    `json:"durability"`
	TTL        string    `json:"ttl"`
	MaxBytes   *int64    `json:"max_bytes,omitempty"`
	Strict     *bool     `json:"strict,omitempty"`
}

// levelJSON is a consistency level. A request may give a number of replicas as a JSON number.
type levelJSON string

func (l *levelJSON) UnmarshalJSON(text []byte) error {
	if json.Unmarshal(text, (*string)(l)) != nil {
		*l = levelJSON(text) // client.ParseLevel rejects anything but a positive integer
	}
	return nil
}

type bucketJSON struct {
	Name        string             `json:"name"`
	N           int                `json:"n"`
	Conflict    string             `json:"conflict"`
	Datacenters client.Datacenters `json:"datacenters,omitempty"`
	Kind        string             `json:"kind,omitempty"`
	bucketSettingsJSON
}

func newBucketJSON(b client.Bucket) bucketJSON {
	out := bucketJSON{b.Name, b.N, formatConflict(b.Conflict), b.Datacenters, "", bucketSettingsJSON{
		R: levelJSON(b.R.String()), W: levelJSON(b.W.String()), Durability: b.Durability.String(), TTL: "none",
	}}
	if b.Conflict == client.ConflictLinearizable && metadata.IsTableSchema(b.Schema) {
		out.Kind = "table"
	}
	if b.TTL != 0 {
		out.TTL = b.TTL.String()
	}
	if b.Strict {
		out.Strict = &b.Strict
	}
	if b.MaxBytes != 0 {
		out.MaxBytes = &b.MaxBytes
	}
	return out
}

func formatConflict(c client.Conflict) string {
	if c == client.ConflictLinearizable {
		return "linearizable"
	}
	return c.String()
}

// bucketUsageJSON is a bucket in a response. The sizes are set if they were requested and are known.
type bucketUsageJSON struct {
	bucketJSON
	Items       *int64       `json:"items,omitempty"`
	Bytes       *int64       `json:"bytes,omitempty"`
	IndexBytes  int64        `json:"index_bytes,omitempty"`
	StreamBytes int64        `json:"stream_bytes,omitempty"`
	Quota       quotaUseJSON `json:"quota,omitzero"`
}

type quotaUseJSON struct {
	UsedBytes int64  `json:"used_bytes"`
	MaxBytes  int64  `json:"max_bytes"`
	Pattern   string `json:"pattern,omitempty"`
	Total     bool   `json:"total,omitempty"`
}

func newBucketUsageJSON(b client.Bucket) bucketUsageJSON {
	out := bucketUsageJSON{bucketJSON: newBucketJSON(b)}
	if b.Counted {
		out.Items, out.Bytes = &b.Items, &b.Bytes
		out.IndexBytes, out.StreamBytes, out.Quota = b.IndexBytes, b.StreamBytes, quotaUseJSON(b.Quota)
	}
	return out
}

// fetchBuckets lists buckets, with their sizes if the usage parameter is set.
func (r *request) fetchBuckets(ctx context.Context, opts ...client.CallOption) ([]client.Bucket, error) {
	if r.withUsage {
		opts = append(opts, client.WithUsage())
	}
	return r.client.ListBuckets(ctx, opts...)
}

// parseField parses an optional JSON field into dst.
func parseField[T any](dst *T, name, text string, parse func(string) (T, error)) (err error) {
	if text == "" {
		return nil
	}
	if *dst, err = parse(text); err != nil {
		return invalidf("%s: %.300v", name, err)
	}
	return nil
}

func (s bucketSettingsJSON) parse() (c client.BucketChange, err error) {
	err = cmp.Or(
		parseField(&c.R, "r", string(s.R), client.ParseLevel),
		parseField(&c.W, "w", string(s.W), client.ParseLevel),
		parseField(&c.Durability, "durability", s.Durability, client.ParseDurability),
		parseField(&c.TTL, "ttl", s.TTL, parseTTL))
	if c.TTL == noTTL {
		c.TTL, c.NoTTL = 0, true
	}
	if s.MaxBytes != nil {
		c.MaxBytes, c.NoMaxBytes = *s.MaxBytes, *s.MaxBytes == 0
	}
	if s.Strict != nil {
		c.Mode = client.ModeSloppy
		if *s.Strict {
			c.Mode = client.ModeStrict
		}
	}
	return c, err
}

func (r *request) listBuckets(ctx context.Context) error {
	complete := r.node.RefreshMetadata(ctx)
	buckets, err := r.fetchBuckets(ctx)
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, jsonObject{"buckets": mapSlice(buckets, newBucketUsageJSON), "complete": complete})
}

func (r *request) getBucket(ctx context.Context) error {
	buckets, err := r.fetchBuckets(ctx, client.OnlyBucket(r.bucket))
	if err != nil {
		return err
	}
	for _, b := range buckets {
		if b.Name == r.bucket {
			return r.sendJSON(http.StatusOK, newBucketUsageJSON(b))
		}
	}
	return newProblem(http.StatusNotFound, reasonUnknownBucket, "bucket %.255q does not exist", r.bucket)
}

func (r *request) createBucket(ctx context.Context) error {
	in := bucketJSON{Name: r.bucket}
	if err := r.readJSON(ctx, maxBucketBodyBytes, &in); err != nil {
		return err
	}
	if in.Kind != "" {
		return invalidf("kind cannot be set; create a table with the DynamoDB API")
	}
	switch {
	case in.Name != r.bucket:
		return invalidf("name: must match the bucket in the path")
	case in.N < 0:
		return invalidf("n: must be positive")
	}
	s, err := in.parse()
	b := client.Bucket{Name: r.bucket, N: in.N, R: s.R, W: s.W, Durability: s.Durability, TTL: s.TTL}
	b.Datacenters, b.MaxBytes, b.Strict = in.Datacenters, s.MaxBytes, s.Mode == client.ModeStrict
	if err := cmp.Or(err, parseField(&b.Conflict, "conflict", in.Conflict, client.ParseConflict)); err != nil {
		return err
	}
	b, created, err := r.client.CreateBucket(ctx, b)
	switch {
	case err != nil:
		return err
	case created:
		return r.sendJSON(http.StatusCreated, newBucketJSON(b))
	}
	return r.sendJSON(http.StatusOK, newBucketJSON(b))
}

func (r *request) alterBucket(ctx context.Context) error {
	var in bucketSettingsJSON
	if err := r.readJSON(ctx, maxBucketBodyBytes, &in); err != nil {
		return err
	}
	change, err := in.parse()
	if err != nil {
		return err
	}
	b, err := r.client.AlterBucket(ctx, r.bucket, change, client.OnMissedNodes(r.setMissedNodesHeader))
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, newBucketJSON(b))
}

// dropBucket drops a bucket if the confirm parameter repeats its name. The confirmation prevents an
// accident: a client or proxy that normalizes paths can turn "DELETE /v1/buckets/b/items/..", which
// deletes the key "..", into this request.
func (r *request) dropBucket(ctx context.Context) error {
	if r.queryValues.Get("confirm") != r.bucket {
		return invalidf("dropping a bucket deletes all its items: repeat the bucket's name in the confirm parameter")
	}
	if err := r.client.DropBucket(ctx, r.bucket, client.OnMissedNodes(r.setMissedNodesHeader)); err != nil {
		return err
	}
	return r.sendStatus(http.StatusNoContent)
}

func (r *request) setMissedNodesHeader(names []string) {
	r.w.Header().Set("Starling-Missed-Nodes", strings.Join(names, ", "))
}
