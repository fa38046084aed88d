package admin

import (
	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/gc"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// GCStatus returns the state of garbage collection on this node. It does not read the disk.
func (s *statusHandler) GCStatus() gc.Status {
	warn, _ := s.cfg.LagLimits()
	return gc.Evaluate(gc.StatusInputs{
		Now: s.clock.WallTime(), Backlog: s.store.Purger().Backlog(),
		ArchivedUpTo:   s.store.BackupChangeLog().ArchivedUpTo(),
		RoundObstacles: s.watermarkRounds.Obstacles(), RoundInterval: s.cfg.RepairInterval, Tolerance: warn,
	})
}

func gcStatusProto(s gc.Status) *pb.GarbageCollection {
	out := &pb.GarbageCollection{QueuedItems: s.QueuedItems, OldestMs: s.Oldest.Milliseconds(), Overdue: s.Overdue}
	for _, cause := range antientropy.WaitCauses {
		if detail, ok := s.Waits[cause]; ok {
			out.Waits = append(out.Waits, &pb.GarbageCollectionWait{Cause: string(cause), Detail: detail})
		}
	}
	return out
}
