package agedarchive

import (
	"crypto/rand"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestArchiveResemblesRealOne lets the nodes continue the workload for a whole pack. The synthesized objects
// must have the shape of theirs, and the archive must pass verification.
func TestArchiveResemblesRealOne(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		const packPeriod = 10 * time.Minute
		begin := time.Now()
		c := Build(t, Options{Age: 3*packPeriod + 30*time.Second, FullBackupInterval: 15 * time.Minute})
		c.Reset(config.Default().RequestTimeout)
		c.continueWorkload(begin.Add(5*packPeriod + 10*time.Second))

		synthesized := c.shapeOfLog(begin.Add(2*packPeriod), packPeriod)
		genuine := c.shapeOfLog(begin.Add(4*packPeriod), packPeriod)
		for measure, want := range genuine {
			t.Logf("%s: %.0f synthesized, %.0f from the nodes", measure, synthesized[measure], want)
			if math.Abs(synthesized[measure]-want) > want/10 {
				t.Errorf("the %s differ by more than a tenth", measure)
			}
		}
		if genuine["packs"] != numNodes {
			t.Errorf("the nodes wrote %.0f packs, want one each", genuine["packs"])
		}
		c.verify()
	})
}

// continueWorkload sends the writes that follow the synthesized ones through the nodes.
func (c *Cluster) continueWorkload(end time.Time) {
	var writers sync.WaitGroup
	for i := range numNodes {
		kv := c.KV(i)
		for _, bucket := range []string{Carts, Profiles, Sessions, Accounts, Orders} {
			writers.Go(func() {
				for w := range (Workload{c.Workload.Start, end}).Writes(time.Now().Add(time.Second), end) {
					if w.coordinator() != i {
						continue
					}
					time.Sleep(time.Until(w.Time))
					if err := c.send(kv, bucket, w); err != nil {
						c.t.Errorf("%s in %s: %v", w.Key, bucket, err)
						return
					}
				}
			})
		}
	}
	writers.Wait()
}

func (c *Cluster) send(kv pb.KVClient, bucket string, w Write) error {
	ctx, key := c.t.Context(), &pb.ItemKey{PartitionKey: []byte(w.Key)}
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		return err
	}
	var read *pb.GetResponse
	if bucket == Carts || bucket == Profiles {
		if read, err = kv.Get(ctx, &pb.GetRequest{Bucket: bucket, Key: key}); err != nil {
			return err
		}
	}
	if w.IsDelete {
		_, err = kv.Delete(ctx, &pb.DeleteRequest{Bucket: bucket, Key: key, RequestId: id[:], Context: read.GetContext()})
	} else {
		_, err = kv.Put(ctx, &pb.PutRequest{
			Bucket: bucket, Key: key, RequestId: id[:], Context: read.GetContext(), Value: []byte(w.Value(bucket)),
		})
	}
	return err
}

// shapeOfLog returns totals for the log objects that end in a period.
func (c *Cluster) shapeOfLog(from time.Time, period time.Duration) map[string]float64 {
	shape, folder := map[string]float64{}, c.Store.Backend.Store().Sub(c.folder)
	for e, err := range folder.List(c.t.Context(), "log/", "") {
		c.must(err)
		name, _ := archive.ParseName(e.Name)
		if end := name.End.Time(); end.Before(from) || !end.Before(from.Add(period)) {
			continue
		}
		o, err := history.Open(c.t.Context(), folder, c.Key, e.Name)
		c.must(err)
		header, err := o.LogHeader()
		c.must(err)
		kind := "originals"
		if name.NumEarlierMerged > 0 {
			kind = "packs"
		}
		shape[kind]++
		shape["bytes of "+kind] += float64(e.Size)
		shape["blocks of "+kind] += float64(o.NumBlocks())
		shape["segments of "+kind] += float64(len(header.Segments))
		shape["members of "+kind] += float64(len(header.Members))
		shape["frontier lags of "+kind] += name.End.Time().Sub(header.Frontier.Time()).Seconds()
	}
	return shape
}

// verify reads every object, as starling backup verify does.
func (c *Cluster) verify() {
	a, err := maintenance.Open(c.t.Context(), maintenance.Options{
		Store: c.Store.Backend.Store(), Key: c.Key, Now: time.Now, Rand: rand.Reader, ParseMetadata: backup.SummarizeMetadata,
	})
	c.must(err)
	report, err := a.Verify(c.t.Context(), c.folder, 1)
	c.must(err)
	if len(report.Problems) > 0 {
		c.t.Errorf("the archive has problems: %+v", report.Problems)
	}
	if len(report.RestorableTimes) != 1 {
		c.t.Fatalf("the restorable times are %v, want one range", report.RestorableTimes)
	}
	if first, last := maintenance.TimeRange(report.RestorableTimes[0]); first.After(c.Workload.Start) || last.Before(c.Workload.End) {
		c.t.Errorf("the archive can restore %v to %v, want all of %v", first, last, c.Workload)
	}
}
