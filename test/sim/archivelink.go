package sim

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// archiveLink is one node's connection to the archive.
type archiveLink struct {
	outage         atomic.Pointer[linkOutage]
	bytesRequested atomic.Int64 // by all reads
}

// linkOutage makes all uploads from a given time on fail or hang.
type linkOutage struct {
	from  time.Time
	hangs bool
}

// open returns the archive as one process of the node sees it.
func (l *archiveLink) open(direct *store.Store, hasCrashed func() bool) *store.Store {
	var s memarchive.Overrides
	s.Create = func(ctx context.Context, name string, object io.Reader, size int64) error {
		switch o := l.outage.Load(); {
		case hasCrashed(): // it is still shutting down, on a disk whose unsynced data is lost
		case o == nil || time.Now().Before(o.from):
			return direct.Create(ctx, name, object, size)
		case o.hangs:
			<-ctx.Done()
			return ctx.Err()
		}
		return store.ErrDenied
	}
	s.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		l.bytesRequested.Add(size)
		if strings.Contains(name, "/"+string(archive.KindFullBackup)+"/") {
			// As in a real archive, the small log objects overtake parts of a full backup.
			time.Sleep(time.Duration(1+(from+size)%997) * time.Microsecond)
		}
		return direct.Read(ctx, name, from, size)
	}
	return s.Apply(direct)
}

// cutArchiveLink stops one node's uploads in half of the runs with an archive. The outage outlasts
// all other faults, so the archive catches up only if other nodes upload on that node's behalf.
func (r *run) cutArchiveLink() {
	rng := r.plan.rng("archive link")
	if rng.IntN(2) == 0 || r.plan.RepairInterval == 0 {
		return
	}
	node, after := rng.IntN(r.plan.Nodes), time.Duration(rng.Int64N(int64(r.plan.Duration)))
	outage := &linkOutage{from: time.Now().Add(after), hangs: rng.IntN(2) == 0}
	r.trace.add(clientHost, "%s cannot upload to the archive after %v (hangs: %v)", nodeName(node), after, outage.hangs)
	r.c.members[node].archiveConn.outage.Store(outage)
}

func (r *run) restoreArchiveLinks() {
	for _, m := range r.c.members {
		m.archiveConn.outage.Store(nil)
	}
}
