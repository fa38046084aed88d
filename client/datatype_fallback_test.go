package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// stopOwners kills all owners of a partition key, and waits until the other nodes have noticed.
func (d dataTypeFixture) stopOwners(bucket string, partition []byte) {
	time.Sleep(time.Second) // an earlier write must reach its last owner, or a fallback would receive it
	location, err := d.c.Locate(d.Context(), bucket, partition)
	d.must(nil, err)
	for _, p := range location.Preference {
		for _, node := range d.cluster.Nodes {
			if p.Owner && node.Name == p.Name {
				node.Stop()
			}
		}
	}
	time.Sleep(30 * time.Second)
}

func (d dataTypeFixture) wantNoQuorum(call string, err error) {
	d.Helper()
	if !errors.Is(err, client.ErrQuorum) {
		d.Errorf("%s returned %v, want ErrQuorum", call, err)
	}
}

func TestFallbacksCannotConfirmCounter(t *testing.T) {
	withDataTypes(t, 5, func(d dataTypeFixture) {
		ctx := d.Context()
		d.add(1000, nil, d.withNewRequestID())
		d.stopOwners("counters", counterKey.Partition)
		d.add(1, nil)

		_, err := d.counter.Value(ctx)
		d.wantNoQuorum("Value", err)
		_, err = d.counter.Value(ctx, client.R(1))
		d.wantNoQuorum("Value with R=1", err)
		d.wantNoQuorum("BatchGet", d.c.BatchGet(ctx, "counters", []client.Key{counterKey})[0].Err)
		for _, err := range d.c.Query(ctx, "counters", counterKey.Partition, client.Range{}) {
			d.wantNoQuorum("Query", err)
		}
		// These writes would cancel only the increment that the fallbacks hold.
		_, err = d.c.Set(ctx, "counters", counterKey, []byte("5"))
		d.wantNoQuorum("Set", err)
		_, err = d.c.Delete(ctx, "counters", counterKey)
		d.wantNoQuorum("Delete", err)
	})
}

func TestFallbacksConfirmElementButNotSet(t *testing.T) {
	withDataTypes(t, 5, func(d dataTypeFixture) {
		team := d.c.Collection("sets", "team")
		d.must(team.Add(d.Context(), "ann"))
		d.stopOwners("sets", []byte("team"))
		d.must(team.Add(d.Context(), "bob"))

		d.must(team.Get(d.Context(), "bob"))
		_, err := team.Has(d.Context(), "ann")
		d.wantNoQuorum("Has", err)
		for _, err = range team.Elements(d.Context()) {
			d.wantNoQuorum("Elements", err)
		}
	})
}
