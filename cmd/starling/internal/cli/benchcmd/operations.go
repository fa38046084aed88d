package benchcmd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
)

// errItemNotFound means that a read or scan did not find an item that the load phase should have
// written.
var errItemNotFound = errors.New("no item")

// executeOp executes one operation of a workload.
func (b *benchRun) executeOp(ctx context.Context, worker int, op bench.Op) error {
	c, key := b.clients[worker%len(b.clients)], toClientKey(op.Key)
	switch op.Kind {
	case bench.Read:
		_, err := b.read(ctx, c, key)
		return err
	case bench.Scan:
		return b.scan(ctx, c, key, op.ScanLimit)
	case bench.Insert:
		_, err := c.Put(ctx, b.bucket.Name, key, op.Value, b.writeOpts...)
		return err
	case bench.Update:
		switch b.bucket.Conflict {
		case client.ConflictLWW:
			_, err := c.Put(ctx, b.bucket.Name, key, op.Value, b.writeOpts...)
			return err
		// In a linearizable bucket, measure a conditional write, which is its typical use.
		case client.ConflictLinearizable:
			_, err := c.Put(ctx, b.bucket.Name, key, op.Value, append(slices.Clip(b.writeOpts), client.IfPresent())...)
			return err
		}
	}
	return b.readModifyWrite(ctx, c, key, op.Value)
}

func (b *benchRun) read(ctx context.Context, c *client.Client, key client.Key) (*client.Result, error) {
	found, err := c.Get(ctx, b.bucket.Name, key, b.readOpts...)
	if err == nil && !found.Found() {
		err = errItemNotFound
	}
	return found, err
}

func (b *benchRun) readModifyWrite(ctx context.Context, c *client.Client, key client.Key, value []byte) error {
	if b.bucket.Conflict == client.ConflictLinearizable {
		_, err := c.Update(ctx, b.bucket.Name, key, func(*client.Result) ([]byte, error) {
			return value, nil
		}, b.updateOpts...)
		return err
	}
	found, err := b.read(ctx, c, key)
	if err != nil {
		return err
	}
	opts := append(slices.Clip(b.writeOpts), client.WithContext(found.Context))
	_, err = c.Put(ctx, b.bucket.Name, key, value, opts...)
	return err
}

func (b *benchRun) scan(ctx context.Context, c *client.Client, from client.Key, limit int) error {
	items := 0
	for page, err := range c.Query(ctx, b.bucket.Name, from.Partition, client.Range{From: from.Sort, Limit: limit}, b.readOpts...) {
		if err != nil {
			return err
		}
		items += len(page.Items)
	}
	if items == 0 {
		return errItemNotFound
	}
	return nil
}

// benchErrorKind returns the category under which an error is counted. The category names appear as
// keys in the JSON report.
func benchErrorKind(err error) string {
	var e *client.Error
	switch {
	case errors.Is(err, errItemNotFound):
		return "no item"
	case !errors.As(err, &e):
		return "other"
	case e.Reason != "":
		return strings.ToLower(strings.ReplaceAll(e.Reason, "_", " "))
	case errors.Is(err, context.DeadlineExceeded):
		return "deadline"
	case errors.Is(err, client.ErrOverloaded):
		return "held back"
	case errors.Is(err, client.ErrConnect):
		return "no connection"
	}
	return strings.ToLower(e.Code.String())
}

// benchErrorLabel returns the display name of an error category from benchErrorKind.
func benchErrorLabel(kind string) string {
	switch kind {
	case "no item":
		return "item not found"
	case "deadline":
		return "deadline exceeded"
	case "held back":
		return "throttled by the client"
	}
	return kind
}
