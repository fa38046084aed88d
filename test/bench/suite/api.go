//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/tools/bench"
)

// Measurements of the api suite.
const (
	apiGetItem    = "get-item"
	apiQuery      = "query"
	apiUpdateItem = "update-item"
	apiPutItem    = "put-item"
	apiHTTPGet    = "http-get"
	apiHTTPPut    = "http-put"
)

var apiMeasurements = []string{apiGetItem, apiQuery, apiUpdateItem, apiPutItem, apiHTTPGet, apiHTTPPut}

// apiLoad describes a measurement of the api suite.
type apiLoad struct {
	send      func(*apiClient, context.Context, int, bench.Op) error
	usesTable bool
}

var apiLoads = map[string]apiLoad{
	apiGetItem:    {(*apiClient).getItem, true},
	apiQuery:      {(*apiClient).query, true},
	apiUpdateItem: {(*apiClient).updateItem, true},
	apiPutItem:    {(*apiClient).putItem, true},
	apiHTTPGet:    {(*apiClient).httpGet, false},
	apiHTTPPut:    {(*apiClient).httpPut, false},
}

// measureAPI runs the api suite.
func (s *suite) measureAPI(ctx context.Context) error {
	if err := s.startServers(ctx, s.dir, s.opts.stores...); err != nil {
		return err
	}
	clients := map[string]*apiClient{}
	for _, store := range s.opts.stores {
		c, err := s.openAPIClient(ctx, store)
		if err != nil {
			return fmt.Errorf("open %s: %w", store, err)
		}
		defer c.http.CloseIdleConnections()
		clients[store] = c
		if err := s.loadThroughAPI(ctx, store, clients[store]); err != nil {
			return fmt.Errorf("load %s: %w", store, err)
		}
	}
	for _, name := range s.opts.measurements {
		if err := s.measureAPILoad(ctx, name, clients); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// measureAPILoad runs all rounds of one measurement.
func (s *suite) measureAPILoad(ctx context.Context, name string, clients map[string]*apiClient) error {
	workload := readShare(0) // gives every operation a value, which reads ignore
	return s.measureRounds(ctx, name, s.opts.stores, func(store string) (report, error) {
		return s.measureOperations(ctx, store, workload, func(ctx context.Context, worker int, op bench.Op) error {
			op.Key.Sort = apiSortKey(rand.IntN(queryItems))
			return apiLoads[name].send(clients[store], ctx, worker, op)
		})
	})
}

// measureRounds interleaves the runs of one measurement on some of the stores, and then takes its profile.
func (s *suite) measureRounds(ctx context.Context, name string, stores []string, measure func(store string) (report, error)) error {
	for i := range s.opts.runs {
		for _, store := range s.storeOrder(i) {
			if !slices.Contains(stores, store) {
				continue
			}
			rep, err := measure(store)
			if err != nil {
				return fmt.Errorf("%s: %w", store, err)
			}
			s.record(i, measurement{Name: name, Store: store, Report: rep})
		}
	}
	if s.opts.profileDir == "" {
		return nil
	}
	return s.profile(ctx, name, s.opts.warmup, s.opts.duration, func() error {
		_, err := measure(storeStarling)
		return err
	})
}

// loadThroughAPI creates the table and the bucket, and fills those that the measurements use.
func (s *suite) loadThroughAPI(ctx context.Context, store string, c *apiClient) error {
	b, err := s.openBucket(ctx, store)
	if err != nil {
		return err
	}
	if err := errors.Join(b.Close(), c.createTable(ctx)); err != nil {
		return err
	}
	for _, put := range []apiLoad{apiLoads[apiPutItem], apiLoads[apiHTTPPut]} {
		needsItems := func(name string) bool { return apiLoads[name].usesTable == put.usesTable }
		if !slices.ContainsFunc(s.opts.measurements, needsItems) {
			continue
		}
		if err := s.putAllItems(ctx, c, put); err != nil {
			return err
		}
	}
	return s.awaitIdle(ctx, store)
}

func (s *suite) putAllItems(ctx context.Context, c *apiClient, put apiLoad) error {
	keys, err := bench.NewKeySpace(uint64(s.opts.rows), false, 0)
	if err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	for worker := range s.opts.clients {
		all.Go(func() (err error) {
			random := rand.NewChaCha8([32]byte{byte(worker)})
			for i := worker; i < s.opts.rows*queryItems && err == nil; i += s.opts.clients {
				value := make([]byte, largeValueBytes)
				_, _ = random.Read(value) // never fails
				key := keys.Key(uint64(i % s.opts.rows))
				key.Sort = apiSortKey(i / s.opts.rows)
				err = put.send(c, ctx, worker, bench.Op{Key: key, Value: value})
			}
			return err
		})
	}
	return all.Wait()
}

// apiSortKey returns one of the queryItems sort keys that each partition key has.
func apiSortKey(i int) []byte { return fmt.Append(nil, i) }
