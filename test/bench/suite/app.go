//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/test/bench/others"
)

// Measurements of the app suite.
const (
	appGet         = "default-get"
	appQuery       = "query-100"
	appMostlyGet   = "default-95-5"
	appHalfGet     = "default-50-50"
	appSet         = "default-set"
	appHotSet      = "hot-set"
	appTransaction = "transaction"
)

var appMeasurements = []string{appGet, appQuery, appMostlyGet, appHalfGet, appSet, appHotSet, appTransaction}

// appReadShares holds the percentage of gets in the mixes of YCSB's workloads C, B and A, and of W.
var appReadShares = map[string]int{appGet: 100, appMostlyGet: 95, appHalfGet: 50, appSet: 0}

const (
	appItems = 10_000 // unless --items is set
	// A query reads one of appGroups groups, each of which has appGroupItems values of appGroupValueBytes.
	appGroups, appGroupItems, appGroupValueBytes = 20, 100, 100
	// appPairs is the number of pairs of items that each worker's transactions choose from.
	appPairs = 10
)

// measureApp runs the app suite.
func (s *suite) measureApp(ctx context.Context) error {
	if err := s.startServers(ctx, s.dir, s.opts.stores...); err != nil {
		return err
	}
	clients := map[string]*others.Store{}
	for _, store := range s.opts.stores {
		c, err := s.openAppStore(ctx, store)
		if err != nil {
			return fmt.Errorf("open %s: %w", store, err)
		}
		defer func() { _ = c.Close() }() // the results are complete
		if err := errors.Join(s.loadAppStore(ctx, c), s.awaitIdle(ctx, store)); err != nil {
			return fmt.Errorf("load %s: %w", store, err)
		}
		clients[store] = c
	}
	for _, name := range s.opts.measurements {
		able := slices.DeleteFunc(slices.Clone(s.opts.stores), func(store string) bool { return appOperation(name, clients[store]) == nil })
		w := readShare(appReadShares[name])
		w.Distribution = bench.Distribution(s.opts.distribution)
		err := s.measureRounds(ctx, name, able, func(store string) (report, error) {
			return s.measureOperations(ctx, store, w, appOperation(name, clients[store]))
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// appOperation returns the operation of a measurement, or nil if the store does not have it.
func appOperation(name string, c *others.Store) bench.ExecuteFunc {
	switch _, isMix := appReadShares[name]; {
	case isMix:
		return func(ctx context.Context, worker int, op bench.Op) error {
			if op.Kind != bench.Read {
				return c.Put(ctx, worker, op.Key.Partition, op.Value)
			}
			value, err := c.Get(ctx, worker, op.Key.Partition)
			if err == nil && len(value) != largeValueBytes {
				return fmt.Errorf("read %d bytes, want %d", len(value), largeValueBytes)
			}
			return err
		}
	case name == appHotSet:
		return func(ctx context.Context, worker int, op bench.Op) error {
			return c.Put(ctx, worker, []byte("hot"), op.Value)
		}
	case name == appQuery && c.ReadGroup != nil:
		return func(ctx context.Context, worker int, _ bench.Op) error {
			n, err := c.ReadGroup(ctx, worker, fmt.Sprint("group", rand.IntN(appGroups)))
			if err == nil && n != appGroupItems {
				return fmt.Errorf("read %d items, want %d", n, appGroupItems)
			}
			return err
		}
	case name == appTransaction && c.PutPair != nil:
		return func(ctx context.Context, worker int, op bench.Op) error {
			pair := worker*appPairs + rand.IntN(appPairs)
			return c.PutPair(ctx, worker, fmt.Append(nil, "from", pair), fmt.Append(nil, "to", pair), op.Value)
		}
	}
	return nil
}

func (s *suite) loadAppStore(ctx context.Context, c *others.Store) error {
	keys, err := bench.NewKeySpace(uint64(s.opts.rows), false, 0)
	if err != nil {
		return err
	}
	values := bench.NewValueGenerator(largeValueBytes, 1)
	err = others.RetryUntilReady(ctx, func(ctx context.Context) error { return c.Put(ctx, 0, []byte("hot"), values.InitialValue(0)) })
	if err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	for worker := range s.opts.clients {
		all.Go(func() (err error) {
			for i := worker; i < s.opts.rows && err == nil; i += s.opts.clients {
				value := values.InitialValue(uint64(i))
				err = c.Put(ctx, worker, keys.Key(uint64(i)).Partition, value)
				if err == nil && c.PutInGroup != nil && i < appGroups*appGroupItems {
					err = c.PutInGroup(ctx, worker, fmt.Sprint("group", i%appGroups), fmt.Sprint(i), value[:appGroupValueBytes])
				}
			}
			return err
		})
	}
	return all.Wait()
}

func (s *suite) openAppStore(ctx context.Context, store string) (*others.Store, error) {
	if isReference(store) {
		open := map[string]func(context.Context, []string, int) (*others.Store, error){
			storeRedis: others.OpenRedis, "nats": others.OpenNATS, storeEtcd: others.OpenEtcd,
		}
		return open[store](ctx, s.references[store].addrs, s.opts.clients)
	}
	c, err := s.openClient(ctx, store)
	if err != nil {
		return nil, err
	}
	if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: storeLinearizable, Conflict: client.ConflictLinearizable}); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return starlingAppStore(c), nil
}

// starlingAppStore passes no options, and uses the default bucket for all but transactions.
func starlingAppStore(c *client.Client) *others.Store {
	const bucket = "default"
	return &others.Store{
		Get: func(ctx context.Context, _ int, key []byte) ([]byte, error) {
			got, err := c.Get(ctx, bucket, client.Key{Partition: key})
			if err != nil || !got.Found() {
				return nil, err
			}
			return got.Versions[0].Value, nil
		},
		Put: func(ctx context.Context, _ int, key, value []byte) error {
			_, err := c.Set(ctx, bucket, client.Key{Partition: key}, value)
			return err
		},
		PutPair: func(ctx context.Context, _ int, a, b, value []byte) error {
			put := func(key []byte) client.Action {
				return client.ItemRef{Bucket: storeLinearizable, Key: client.Key{Partition: key}}.Put(value)
			}
			_, err := c.Transactions().Write(ctx, []client.Action{put(a), put(b)})
			return err
		},
		PutInGroup: func(ctx context.Context, _ int, group, name string, value []byte) error {
			_, err := c.Set(ctx, bucket, client.NewKey(group, name), value)
			return err
		},
		ReadGroup: func(ctx context.Context, _ int, group string) (numItems int, _ error) {
			for page, err := range c.Query(ctx, bucket, []byte(group), client.Range{}) {
				if err != nil {
					return 0, err
				}
				numItems += len(page.Items)
			}
			return numItems, nil
		},
		Close: c.Close,
	}
}
