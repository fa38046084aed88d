package upkeep

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// logs holds how far the logs of members have come, and which members have yet to say what they remember of this node's log. A node that starts on an older
// copy of its disk finds its log before what others remember (storage/position.go).
type logs struct {
	*memory
	heard uint64 // the last of the changes that took a member's unheard away
}

func newLogs() *logs { return &logs{memory: newMemory("node/logs", clockNumbers+1)} }

// start notes where the log stands as this process begins, and forgets who is no member any more.
func (l *logs) start(opened uint64, members []ring.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.by
	l.by = make(map[ring.NodeID]mark, len(members))
	for _, id := range members {
		m := before[id]
		if m.unheard == 0 {
			m.unheard = opened
		}
		l.by[id] = m
	}
	l.change()
}

// remembered is what a member is told with a Hello.
func (l *logs) remembered(id ring.NodeID) *pb.RememberedLog {
	m, _ := l.of(id)
	return &pb.RememberedLog{Process: m.process, Acknowledged: m.highest, Earlier: m.previous}
}

// lost takes what a member remembers of this node's log. It returns the position that an earlier process had told, if the log did not reach it
// when this one, or one that the member has not met, began at opened; else 0, and the member has been heard.
func (l *logs) lost(id ring.NodeID, r *pb.RememberedLog, process, opened uint64) uint64 {
	known := r.GetEarlier()
	if r.GetProcess() != process {
		known = max(known, r.GetAcknowledged())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.by[id]
	if m.unheard > 0 {
		opened = min(opened, m.unheard)
	}
	if known > opened {
		return known
	}
	if m.unheard > 0 {
		m.unheard = 0
		l.by[id] = m
		l.change()
		l.heard = l.changes
	}
	return 0
}

// found notes that the disk is known to be an older copy, whether or not other members remember that.
func (l *logs) found() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, m := range l.by {
		m.unheard = 0
		l.by[id] = m
	}
	l.change()
	l.heard = l.changes
}

// saveHeard saves durably which members have answered. Only then may a member hear of this node's log: otherwise the next process would measure itself by
// where this one began. Many concurrent calls share few writes.
func (l *logs) saveHeard(s *storage.Store) error {
	l.mu.Lock()
	heard := l.heard
	l.mu.Unlock()
	if l.durable.Load() >= heard {
		return nil
	}
	_, err := l.save(s, true)
	return err
}

// StartLogs is for when the members are known that are on the disk.
func (k *Keeper) StartLogs() {
	var members []ring.NodeID
	if snap := k.State.Snapshot(); snap.Founded() {
		for _, m := range snap.Members() {
			if m.ID != k.Self {
				members = append(members, m.ID)
			}
		}
	}
	if len(members) == 0 {
		k.Store.TrustActors() // no other node can hold a write that this disk has lost
	}
	k.vouching.logs.start(k.Store.OpenedAt(), members)
}

func (k *Keeper) isMember(id ring.NodeID) bool { return k.State.Snapshot().IsMember(id) }

const (
	// logsPause is between two times that logs are written; the next write of an item makes them durable.
	logsPause = 10 * time.Millisecond
	// logsSync is how long they wait for such a write.
	logsSync = 50 * time.Millisecond
)

// logsLoop keeps logs on disk. They ride with writes of items as long as there are any.
func (k *Keeper) logsLoop(ctx context.Context) {
	l := k.vouching.logs
	save := k.saver(l.memory)
	var due <-chan time.Time // nil: all is durable
	for {
		select {
		case <-ctx.Done():
			save(true)
			return
		case <-l.changed:
			bytes := save(false)
			if due == nil {
				due = time.After(logsSync)
			}
			workers.Sleep(ctx, max(logsPause, time.Duration(bytes)*time.Microsecond)) // a thousand members must not fill the log
		case <-due:
			due = nil
			save(true)
		}
	}
}
