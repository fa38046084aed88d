package sim

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	archived "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/history"
)

// isPartition reports whether a kind of fault keeps running nodes apart.
func isPartition(k FaultKind) bool {
	return slices.Contains([]FaultKind{
		Isolate, MinorityPartition, RingPartition, BridgePartition, RegionCut, DropInbound, DropOutbound,
	}, k)
}

// partitionSpan is a network partition that has healed.
type partitionSpan struct {
	from, until time.Time
	archive     *memarchive.Backend // as it was just before the partition healed
}

func (p partitionSpan) seconds() (out []time.Time) {
	for at := p.from.Truncate(time.Second).Add(time.Second); at.Before(p.until); at = at.Add(time.Second) {
		out = append(out, at)
	}
	return out
}

// recordPartition notes a partition that is about to heal.
func (in *injector) recordPartition(from time.Time) {
	p := partitionSpan{from, time.Now(), in.c.archive.Clone()}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.partitions = append(in.partitions, p)
}

func (r *run) partitionedSeconds() (out []time.Time) {
	for _, p := range r.in.partitions {
		out = append(out, p.seconds()...)
	}
	return out
}

// chooseRestoreTime returns a random second of the workload, and favors those inside partitions.
func (r *run) chooseRestoreTime() time.Time {
	rng, first := r.plan.rng("restore"), r.log.start.Unix()+1
	at := time.Unix(first+rng.Int64N(r.workloadEnd.Unix()-first), 0)
	if seconds := r.partitionedSeconds(); len(seconds) > 0 && rng.IntN(4) > 0 {
		return pick(rng, seconds...)
	}
	return at
}

func (r *run) reachIfPartitioned(path string, at time.Time) {
	if slices.ContainsFunc(r.partitionedSeconds(), at.Equal) {
		r.coverage.Reach(path, 1)
	}
}

// checkExactTimes checks that the seconds that were exact before a partition healed are still exact.
func (r *run) checkExactTimes() {
	for _, p := range r.in.partitions {
		before, err := exactSeconds(p.archive, p.seconds())
		var after []time.Time
		if err == nil {
			after, err = exactSeconds(r.c.archive, before)
		}
		if err != nil {
			r.violate(exactnessChecker, "read the archive: %v", err)
			return
		}
		for _, at := range before {
			excuse := history.NoExcuse
			switch {
			case slices.ContainsFunc(after, at.Equal):
			case r.mayHaveMissedSegment(at):
				excuse = "a node could not spool that second"
			default:
				r.violate(exactnessChecker, "%v was exact before the partition healed at %v, but no longer is", at, p.until)
			}
			r.coverage.Tally(exactnessChecker).Count(excuse, 1)
		}
	}
}

// mayHaveMissedSegment reports whether a node may have written around the given time without spooling a
// segment that ends there. If that node was cut off, the archive learns of this only afterward.
func (r *run) mayHaveMissedSegment(at time.Time) bool {
	return r.restorable != nil || slices.ContainsFunc(r.in.faultSpans, func(s faultSpan) bool {
		switch s.kind {
		case SyncError, WriteError, SlowDisk, DiskFull, ClockJump:
			return s.from.Before(at.Add(time.Second)) && s.until.After(at.Add(-time.Second))
		case Crash, CrashMany, Pause:
			return s.from.Sub(at).Abs() < time.Second
		}
		return false
	})
}

// exactSeconds returns those of the given seconds that an archive of one cluster covers exactly.
func exactSeconds(backend *memarchive.Backend, seconds []time.Time) (out []time.Time, err error) {
	ctx, names := context.Background(), backend.Names()
	i := slices.IndexFunc(names, func(name string) bool { return strings.Contains(name, "/"+string(archive.KindLog)+"/") })
	if i < 0 || len(seconds) == 0 {
		return nil, nil
	}
	folder, _, _ := strings.Cut(names[i], "/")
	h, err := archived.Read(ctx, backend.Store().Sub(folder), archive.Key{7})
	if err != nil {
		return nil, err
	}
	for _, at := range seconds {
		_, inexact, err := h.IsInexactAt(ctx, archive.BoundaryBefore(at))
		if err != nil {
			return nil, err
		}
		if !inexact && archive.BoundaryBefore(at) <= h.Frontier {
			out = append(out, at)
		}
	}
	return out, nil
}
