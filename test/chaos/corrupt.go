package chaos

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/storage"
)

// corruptingFaults holds the faults that damage stored data. The guarantees cover only one bad replica of
// an item at a time, so these faults are spaced far enough apart for repair to finish.
var corruptingFaults = map[FaultKind]bool{DiskRollback: true, BitRot: true}

// minCorruptionGap is the minimum time between two corrupting faults.
const minCorruptionGap = 30 * time.Second

// errNoDiskAccess is returned for a cluster whose data directories are inaccessible.
var errNoDiskAccess = errors.New("the disks of this cluster are not accessible")

// repairTimeout limits the wait for all replicas to be repaired before a corrupting fault.
const repairTimeout = 20 * time.Second

// awaitRepaired waits until no node is rebuilding replicas. On a busy machine that can take longer
// than the schedule allows, and two bad replicas cannot repair each other.
func (in *injector) awaitRepaired(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	cl, err := client.Open(ctx, in.cluster.ClientAddrs())
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }() // never fails
	for {
		notRepaired := error(nil)
		st, err := cl.Status(ctx)
		if err != nil {
			notRepaired = err
		} else {
			for _, n := range st.Nodes {
				if n.Member && (n.Lag == nil || n.Lag.Rebuilding > 0) {
					notRepaired = fmt.Errorf("%s may still be rebuilding replicas", n.Name)
				}
			}
		}
		if notRepaired == nil || !workers.Sleep(ctx, pollInterval*10) {
			return notRepaired
		}
	}
}

// bucketIDs returns the IDs of all buckets.
func bucketIDs(ctx context.Context, c Cluster) (ids []uint64, err error) {
	cl, err := client.Open(ctx, c.ClientAddrs())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cl.Close()) }()
	r, err := cl.Ring(ctx)
	if err != nil {
		return nil, err
	}
	for _, b := range r.Buckets {
		ids = append(ids, b.ID)
	}
	return ids, nil
}

// corrupt kills a node, and then either corrupts its records or snapshots its disk for a later
// rollback.
func (in *injector) corrupt(e Event) error {
	disks, ok := in.cluster.(diskAccessor)
	if !ok {
		return errNoDiskAccess
	}
	return in.forEachNode(e.Nodes, func(i int) error {
		if err := in.cluster.Kill(i); err != nil {
			return err
		}
		dir := disks.DataDir(i)
		if e.Kind == BitRot {
			return corruptRecords(dir, in.buckets, e.Index)
		}
		if err := os.CopyFS(snapshotDir(dir), os.DirFS(dir)); err != nil {
			return err
		}
		return in.cluster.Start(i)
	})
}

func snapshotDir(dir string) string { return dir + ".image" }

// rollBackDisks restores the snapshot of a node's disk that was taken when the fault began.
func (in *injector) rollBackDisks(e Event) error {
	disks, ok := in.cluster.(diskAccessor)
	if !ok {
		return errNoDiskAccess
	}
	return in.forEachNode(e.Nodes, func(i int) error {
		dir := disks.DataDir(i)
		if _, err := os.Stat(snapshotDir(dir)); err != nil {
			return fmt.Errorf("no snapshot to roll back to: %w", err)
		}
		if err := in.cluster.Kill(i); err != nil && !errors.Is(err, errNotRunning) {
			return err
		}
		return errors.Join(os.RemoveAll(dir), os.Rename(snapshotDir(dir), dir))
	})
}

// A BitRot fault corrupts one in corruptOneIn items. Each fault selects a different subset.
const corruptOneIn = 64

// corruptRecords flips a bit in the records of some items of a stopped node.
func corruptRecords(dir string, buckets []uint64, faultIndex int) (err error) {
	s, err := storage.Open(storage.Options{Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	ctx := context.Background()
	for _, bucket := range buckets {
		items, _, err := s.Range(ctx, storage.RangeRequest{Bucket: bucket})
		if err != nil {
			return err
		}
		for _, item := range items {
			h := fnv.New32a()
			_, _ = h.Write(item.Key) // never fails
			if int(h.Sum32()%corruptOneIn) != faultIndex%corruptOneIn {
				continue
			}
			k, err := storage.DecodeRangeKey(bucket, item.Key)
			if err != nil {
				return err
			}
			if err := s.FaultInjector().InjectCorruption(ctx, k); err != nil {
				return fmt.Errorf("damage an item: %w", err)
			}
		}
	}
	return nil
}
