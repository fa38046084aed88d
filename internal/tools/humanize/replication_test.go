package humanize

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestReplicationLags(t *testing.T) {
	known := func(datacenter, bucket string, lag, rpo time.Duration) client.ReplicationLag {
		return client.ReplicationLag{
			Datacenter: datacenter, Bucket: bucket, SafeBefore: time.Unix(1e9, 0).Add(-lag), Lag: lag, RPO: rpo,
		}
	}
	got := ReplicationLags(&client.Status{Replication: []client.ReplicationLag{
		known("af", "a", time.Second, time.Minute), known("af", "b", 2*time.Second, 0),
		{Datacenter: "ap", Bucket: "a", Unreplicated: true, RPO: time.Minute},
		known("eu", "a", time.Second, 0), {Datacenter: "eu", Bucket: "b", Reason: "the ring is changing"},
		known("us", "a", 2*time.Minute, time.Minute), known("us", "b", 2*time.Minute, time.Hour),
	}})
	want := []DatacenterLag{
		{"af", "2s", "", client.Green},
		{"ap", "-", "no replica elsewhere: a", client.Green},
		{"eu", "unknown", "the ring is changing", client.Yellow},
		{"us", "2m0s", "RPO not met: a", client.Red},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
