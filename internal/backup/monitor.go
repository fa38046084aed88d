package backup

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Monitor reports the status of backups, and checks which times the archive can restore. It is safe
// for concurrent use.
type Monitor struct {
	o           *Options
	conn        *archiveConn
	peers       *peerReports
	restores    *restoreTable
	archiver    *Archiver
	fullBackups *fullBackupRunner
	drills      *Drills

	checkCache checkCache
	checkCh    chan struct{} // wakes checkLoop
}

// CheckAllReady checks that every live member can use the archive. It waits up to readyTimeout for
// all of them to report success, and otherwise returns an error that names the failing members.
func (mon *Monitor) CheckAllReady(ctx context.Context) error {
	if err := mon.conn.check(ctx); err != nil {
		return err
	}
	var missing []string
	for deadline := mon.o.Now().Add(readyTimeout); ; {
		missing = nil
		for _, m := range mon.o.State.Snapshot().Members() {
			report := mon.peers.report(m.ID)
			switch {
			case m.ID == mon.o.Self || !mon.o.Members.Responsive(m.ID):
			case report == nil, isNotAttempted(report.GetProblem()):
				missing = append(missing, mon.o.Members.Name(m.ID)+" has not reported its archive status")
			case report.GetProblem() != "":
				missing = append(missing, mon.o.Members.Name(m.ID)+": "+report.GetProblem())
			}
		}
		if len(missing) == 0 || mon.o.Now().After(deadline) || !workers.Sleep(ctx, 100*time.Millisecond) {
			break
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("all nodes must be able to reach the archive: %s", strings.Join(missing, "; "))
	}
	return ctx.Err()
}

// isNotAttempted reports whether the error text in a node's archive report means only that the node
// has just started and has not contacted the archive yet.
func isNotAttempted(problem string) bool {
	return problem == problemUnreachable+": "+errNotAttempted.Error()
}

// readyTimeout is how long CheckAllReady waits for the members' reports, which arrive with pings.
const readyTimeout = 8 * time.Second

// Describe returns the archiving status of the cluster, including the latest restorable time and
// each node's problem.
func (mon *Monitor) Describe() *pb.DescribeArchiveResponse {
	snap := mon.o.State.Snapshot()
	own := mon.archiver.Report()
	out := &pb.DescribeArchiveResponse{On: snap.Archiving.On, Place: mon.o.Config.Archive}
	out.Restores = mon.describeRestores(snap)
	if !out.On {
		return out
	}
	boundaryMillis := func(h causal.HLC) int64 { return h.Next().Millis() }
	out.FromMs = snap.Archiving.LogStart.Millis()
	progress := mon.archiver.archiveProgress(snap)
	if progress.latestRestorable > snap.Archiving.LogStart {
		out.UntilMs = boundaryMillis(progress.latestRestorable)
	}
	if !progress.slowestPeer.IsZero() {
		out.HeldBackBy = mon.o.Members.Name(progress.slowestPeer)
	}
	out.LossMs = progress.lossWindow.Milliseconds()
	out.FullBackup = mon.fullBackupProgress(snap, progress.latestRestorable)
	for _, m := range snap.Members() {
		report := mon.peers.report(m.ID)
		if m.ID == mon.o.Self {
			report = own
		}
		node := &pb.NodeArchive{
			Name: mon.o.Members.Name(m.ID), WaitingBytes: report.GetWaitingBytes(), Problem: report.GetProblem(),
		}
		if isNotAttempted(node.Problem) {
			node.Problem = ""
		}
		if report.GetArchived() > 0 {
			node.UntilMs = boundaryMillis(causal.HLC(report.GetArchived()))
		}
		out.Nodes = append(out.Nodes, node)
	}
	return out
}

// describeRestores aggregates the members' restore reports.
func (mon *Monitor) describeRestores(snap *metadata.Snapshot) (out []*pb.RestoreProgress) {
	for _, b := range snap.RestoringBuckets() {
		p := &pb.RestoreProgress{Bucket: b.Name, Nodes: uint32(len(snap.Members()))}
		for _, m := range snap.Members() {
			reports := mon.peers.report(m.ID).GetRestores()
			if m.ID == mon.o.Self {
				reports = mon.restores.reports()
			}
			for _, r := range reports {
				if reportRestoreID(r) != bucketRestoreID(b) {
					continue
				}
				p.Items += r.GetItems()
				if r.Epoch != nil {
					p.NodesDone++
				}
				if r.GetProblem() != "" && !p.GetIncomplete() {
					p.Problem, p.Incomplete = mon.o.Members.Name(m.ID)+": "+r.GetProblem(), r.GetIncomplete()
				}
			}
		}
		out = append(out, p)
	}
	return out
}
