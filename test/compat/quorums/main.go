// Command quorums writes and reads items in each of the buckets that follow a node's address in its
// arguments. It prints the results by bucket as JSON. The tests in test/compat build it with the client
// library of an earlier release.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"reflect"

	"github.com/starling-db/starling/client"
)

const itemsPerBucket = 100

type result struct {
	MinReplicas int // the fewest replicas that took part in a request
	DirectReads uint64
}

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "quorums:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, addr string, buckets []string) error {
	db, err := client.Open(ctx, []string{addr})
	if err != nil {
		return err
	}
	results := make(map[string]*result)
	for _, bucket := range buckets {
		results[bucket] = &result{MinReplicas: math.MaxInt}
	}
	for i := range itemsPerBucket {
		for _, bucket := range buckets {
			if err := results[bucket].putAndGet(ctx, db, bucket, fmt.Sprint(os.Getpid(), "/", i)); err != nil {
				return err
			}
		}
	}
	return json.NewEncoder(os.Stdout).Encode(results)
}

func (r *result) putAndGet(ctx context.Context, db *client.Client, bucket, name string) error {
	key, before := client.NewKey(name, ""), directReads(db)
	put, err := db.Put(ctx, bucket, key, []byte(name))
	if err != nil {
		return err
	}
	got, err := db.Get(ctx, bucket, key)
	if err != nil {
		return err
	}
	if len(got.Versions) != 1 || string(got.Versions[0].Value) != name {
		return fmt.Errorf("item %s in bucket %s has the versions %v", name, bucket, got.Versions)
	}
	r.MinReplicas = min(r.MinReplicas, put.Acknowledged, got.Answered)
	r.DirectReads += directReads(db) - before
	return nil
}

// directReads returns the number of client-coordinated reads. Release 0.1 has neither them nor Stats.
func directReads(db *client.Client) uint64 {
	if stats := reflect.ValueOf(db).MethodByName("Stats"); stats.IsValid() {
		return stats.Call(nil)[0].FieldByName("Compared").Uint()
	}
	return 0
}
