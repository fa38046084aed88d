package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

// diskAccessor is a cluster whose data directories are accessible while nodes are down.
type diskAccessor interface {
	// DataDir returns a node's data directory.
	DataDir(i int) string
}

// minRepairAge is how old the last write to a linearizable item must be before a read repairs it.
const minRepairAge = time.Second

// inspectDisks adds the replicas on the disks of a stopped cluster to run.Finals, and counts the
// remaining hints.
func inspectDisks(c Cluster, r *client.Ring, run *history.Run) error {
	finalIndex := make(map[history.Key]int, len(run.Finals))
	for i, f := range run.Finals {
		finalIndex[f.Key] = i
	}
	run.HintsLeft = make(map[string]int)
	var errs []error
	for i := range c.Size() {
		dir, err := c.FinalDataDir(i)
		if err == nil {
			err = inspectDisk(dir, nodeName(i), r, run, finalIndex)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("inspect the disk of %s: %w", nodeName(i), err))
		}
	}
	return errors.Join(errs...)
}

func inspectDisk(dir, name string, r *client.Ring, run *history.Run, finalIndex map[history.Key]int) (err error) {
	s, err := storage.Open(storage.Options{Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	run.HintsLeft[name] = 0
	for _, h := range s.HintStore().Stats() {
		run.HintsLeft[name] += int(h.Items)
	}
	for _, c := range s.WatermarkStore().All() {
		run.PurgedBefore = max(run.PurgedBefore, causal.PurgeBefore(c.GCThreshold, 0))
	}
	id := ring.NodeID(s.Identity().NodeID)
	stored := make(map[history.Key]bool)
	for _, b := range r.Buckets {
		items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: b.ID})
		if err != nil {
			return err
		}
		for _, item := range items {
			k, err := storage.DecodeRangeKey(b.ID, item.Key)
			if err != nil {
				return err
			}
			key := history.Key{Bucket: b.Name, Partition: string(k.Partition), Sort: string(k.Sort)}
			at, known := finalIndex[key]
			if !known {
				continue // the final read of this item failed
			}
			stored[key] = true
			run.Finals[at].Copies = append(run.Finals[at].Copies, history.ReplicaState{
				Node: name, Owner: owns(r, b, k.Token, id), State: causal.AppendState(nil, item.State), Versions: historyVersions(item.State),
			})
		}
		for key, at := range finalIndex {
			token := ring.TokenOf(b.ID, []byte(key.Partition))
			if key.Bucket == b.Name && !stored[key] && owns(r, b, uint64(token), id) {
				run.Finals[at].Copies = append(run.Finals[at].Copies, history.ReplicaState{Node: name, Owner: true})
			}
		}
	}
	return nil
}

func owns(r *client.Ring, b client.Bucket, token uint64, id ring.NodeID) bool {
	layout := r.Epoch.Base
	return layout.IsOwner(layout.PartitionOf(ring.Token(token)), b.N, id)
}

func historyVersions(s causal.State) (out []history.Version) {
	for _, v := range s.Versions {
		out = append(out, history.Version{
			Write: history.IDOf(v.RequestID), Dot: v.Dot, Value: string(v.Value), Tombstone: v.Tombstone,
		})
	}
	return out
}
