//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/test/probe"
)

const (
	// bucketName is the default bucket of `starling bench`.
	bucketName = "bench"
	// An overloaded cluster may reject writes. They are retried after retryPause, for at most
	// retryTimeout.
	retryPause   = 200 * time.Millisecond
	retryTimeout = time.Minute
)

// bucketClient is a client for the benchmark's bucket. It always uses the current client library, even
// against an older release. Like `starling bench` in the ycsb suite, it uses last-write-wins,
// strict quorums and synced writes.
type bucketClient struct {
	*client.Client
	name     string
	replicas int
}

// openClient connects to a store, with --production as productionUser. The caller must close the client.
func (s *suite) openClient(ctx context.Context, store string) (*client.Client, error) {
	config, err := s.userTLS(store)
	if err != nil {
		return nil, err
	}
	var opts []client.Option
	if config != nil {
		opts = append(opts, client.WithTLS(config))
	}
	return client.Open(ctx, probe.ClientAddrs(s.clusters[store].Servers), opts...)
}

// openBucket connects to a store and creates the bucket if necessary. The caller must close it.
func (s *suite) openBucket(ctx context.Context, store string) (*bucketClient, error) {
	return s.openNamedBucket(ctx, store, bucketName)
}

func (s *suite) openNamedBucket(ctx context.Context, store, name string) (*bucketClient, error) {
	c, err := s.openClient(ctx, store)
	if err != nil {
		return nil, err
	}
	b, _, err := c.CreateBucket(ctx, client.Bucket{Name: name, Conflict: client.ConflictLWW})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return &bucketClient{c, name, b.N}, nil
}

// put writes a batch, and retries the rows that fail.
func (b *bucketClient) put(ctx context.Context, _ int, rows batch) error {
	items := make([]client.PutItem, len(rows.keys))
	for i, key := range rows.keys {
		items[i] = client.PutItem{Key: client.Key{Partition: key, Sort: rows.sortKeys[i]}, Value: rows.values[i]}
	}
	for deadline := time.Now().Add(retryTimeout); ; {
		var failed []client.PutItem
		var err error
		for i, o := range b.BatchPut(ctx, b.name, items,
			client.Strict(), client.W(client.Quorum), client.WithDurability(client.DurabilitySync)) {
			if o.Err != nil {
				failed, err = append(failed, items[i]), o.Err
			}
		}
		if err == nil || time.Now().After(deadline) || pause(ctx, retryPause) != nil {
			return err
		}
		fmt.Fprintf(os.Stderr, "retrying %d rows: %v\n", len(failed), err)
		items = failed
	}
}

// getAndVerify reads a batch, and returns an error unless every row has its expected value.
func (b *bucketClient) getAndVerify(ctx context.Context, _ int, rows batch) error {
	keys := make([]client.Key, len(rows.keys))
	for i, key := range rows.keys {
		keys[i] = client.Key{Partition: key}
	}
	for i, o := range b.BatchGet(ctx, b.name, keys, client.Strict(), client.R(client.Quorum)) {
		if o.Err != nil {
			return o.Err
		}
		if v := o.Result.Versions; len(v) != 1 || !bytes.Equal(v[0].Value, rows.values[i]) {
			return fmt.Errorf("row %s does not have the value that was written", rows.keys[i])
		}
	}
	return nil
}

// getOrPut is a bench.ExecuteFunc for reads and updates of existing rows.
func (b *bucketClient) getOrPut(ctx context.Context, _ int, op bench.Op) error {
	if op.Kind == bench.Update {
		_, err := b.Put(ctx, b.name, clientKey(op.Key), op.Value, client.Strict(), client.W(client.Quorum))
		return err
	}
	result, err := b.Get(ctx, b.name, clientKey(op.Key), client.Strict(), client.R(client.Quorum))
	if err == nil && !result.Found() {
		return errors.New("a row is missing")
	}
	return err
}

// scan reads the given number of rows from the start of the bucket.
func (b *bucketClient) scan(ctx context.Context, rows int) error {
	found := 0
	for page, err := range b.Scan(ctx, b.name, client.ScanOptions{Limit: rows},
		client.Strict(), client.R(client.Quorum)) {
		if err != nil {
			return err
		}
		found += len(page.Items)
	}
	if found != rows {
		return fmt.Errorf("the scan returned %d rows, want %d", found, rows)
	}
	return nil
}
