package bucketcmd

import (
	"context"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/metadata"
)

// kindOf returns the role of a bucket in the DynamoDB API, or "" if it has none.
func kindOf(b client.Bucket) string {
	switch {
	case metadata.IsStreamLogName(b.Name):
		return "stream-log"
	case b.Conflict == client.ConflictLinearizable && metadata.IsTableSchema(b.Schema):
		return "table"
	}
	return ""
}

// withKind adds the kind of b, if it has one, to its JSON object.
func withKind(o render.Object, b client.Bucket) render.Object {
	if kind := kindOf(b); kind != "" {
		return o.With("kind", kind)
	}
	return o
}

// listStreamLogs returns the stream logs with their usage. A node lists them only by name.
func listStreamLogs(ctx context.Context, c *client.Client) (logs []client.Bucket, _ error) {
	routing, err := c.Ring(ctx)
	if err != nil {
		return nil, err
	}
	for _, b := range routing.Buckets {
		if !metadata.IsStreamLogName(b.Name) {
			continue
		}
		found, err := c.ListBuckets(ctx, client.OnlyBucket(b.Name), client.WithUsage())
		if err != nil {
			return nil, err
		}
		logs = append(logs, found...)
	}
	return logs, nil
}
