package gc

import (
	"maps"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

// Status describes a node's garbage collection backlog, and what it waits for.
type Status struct {
	QueuedItems uint64        // an estimate, which includes values that have yet to expire
	Oldest      time.Duration // how long the oldest garbage has waited; 0 if there is none
	Overdue     bool          // Oldest is greater than it should be in a healthy cluster
	// Waits holds one explanation per cause. It can be non-empty without local garbage, because the
	// rounds that a node leads also serve the other owners.
	Waits map[antientropy.WaitCause]string
}

// StatusInputs holds the facts that determine a Status.
type StatusInputs struct {
	Now            time.Time
	Backlog        storage.PurgeBacklog
	ArchivedUpTo   causal.HLC                       // see storage.BackupChangeLog.ArchivedUpTo
	RoundObstacles map[antientropy.WaitCause]string // see repair.Rounds.Obstacles
	RoundInterval  time.Duration
	Tolerance      time.Duration // how long garbage may exceed its normal wait before it is overdue
}

// roundsPerPurge is the number of round intervals that garbage normally waits at most. The first
// round may come too early, the second raises the low watermark, and the third the GC threshold.
const roundsPerPurge = 3

// Evaluate returns the Status for the given facts.
func Evaluate(in StatusInputs) Status {
	s := Status{QueuedItems: uint64(max(in.Backlog.Entries, 0)), Waits: make(map[antientropy.WaitCause]string)}
	if in.Backlog.OldestDue != 0 {
		s.Oldest = max(in.Now.Sub(in.Backlog.OldestDue.Time()), 0)
	}
	normalWait := causal.RetryWindow + causal.CounterWriterLifetime + roundsPerPurge*in.RoundInterval
	s.Overdue = s.Oldest > normalWait+in.Tolerance

	maps.Copy(s.Waits, in.RoundObstacles)
	if in.Backlog.Migrating {
		s.Waits[antientropy.WaitMigration] = "the purge queue is being built from existing data"
	}
	// Garbage within the retry window has to wait anyway, and the archive always lags a little.
	if s.Oldest > causal.RetryWindow && in.ArchivedUpTo < in.Backlog.OldestDue {
		s.Waits[antientropy.WaitBackup] = "the backup archive is behind"
	}
	if len(s.Waits) == 0 && s.Oldest > 0 {
		s.Waits[antientropy.WaitTime] = "waiting for the next watermark rounds"
	}
	return s
}
