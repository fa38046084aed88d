package backup

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Monitor reports the status of backups, and checks which times the archive can restore. It is safe
// for concurrent use.
type Monitor struct {
	opts        *Options
	conn        *archiveConn
	peers       *peerReports
	restores    *restore.Tracker
	archiver    *Archiver
	fullBackups *fullBackupRunner
	drills      *Drills

	checkCache checkCache
	checkCh    chan struct{} // wakes checkLoop
}

// CheckAllReady checks that all live members can write to the same archive. It waits up to membersReadyTimeout
// for all of them to report that they have opened theirs. The error names a failing member.
func (mon *Monitor) CheckAllReady(ctx context.Context) error {
	if err := mon.conn.checkCanOpen(ctx); err != nil {
		return err
	}
	var missing []string
	for deadline := mon.opts.Now().Add(membersReadyTimeout); ; {
		missing = nil
		for _, m := range mon.opts.Metadata.Snapshot().Members() {
			report := mon.peers.report(m.ID)
			switch {
			case m.ID == mon.opts.Self || !mon.opts.Members.Responsive(m.ID):
			case report == nil, isArchiveNotContacted(report.GetProblem()):
				missing = append(missing, mon.opts.Members.Name(m.ID)+" has not reported its archive status")
			case report.GetProblem() != "":
				missing = append(missing, mon.opts.Members.Name(m.ID)+": "+report.GetProblem())
			}
		}
		if len(missing) == 0 || mon.opts.Now().After(deadline) || !workers.Sleep(ctx, 100*time.Millisecond) {
			break
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("all nodes must be able to reach the archive: %s", strings.Join(missing, "; "))
	}
	return cmp.Or(mon.archiver.uploader.checkArchiveShared(ctx), ctx.Err())
}

// isArchiveNotContacted reports whether the error text in a node's archive report means only that the node
// has just started and has not contacted the archive yet.
func isArchiveNotContacted(problem string) bool {
	return problem == problemUnreachable+": "+errArchiveNotContacted.Error()
}

// membersReadyTimeout is how long CheckAllReady waits for the members' reports, which arrive with pings.
const membersReadyTimeout = 8 * time.Second

// Describe returns the archiving status of the cluster, including the latest restorable time and
// each node's problem.
func (mon *Monitor) Describe() *pb.DescribeArchiveResponse {
	snap := mon.opts.Metadata.Snapshot()
	own := mon.archiver.Report()
	out := &pb.DescribeArchiveResponse{On: snap.Archiving.Enabled, Place: mon.opts.Config.ArchiveLocation}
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
		out.HeldBackBy = mon.opts.Members.Name(progress.slowestPeer)
	}
	out.LossMs = progress.lossWindow.Milliseconds()
	out.FullBackup = mon.fullBackupProgress(snap, progress.latestRestorable)
	for _, m := range snap.Members() {
		report := mon.peers.report(m.ID)
		if m.ID == mon.opts.Self {
			report = own
		}
		node := &pb.NodeArchive{
			Name: mon.opts.Members.Name(m.ID), WaitingBytes: report.GetWaitingBytes(), Problem: report.GetProblem(),
		}
		if isArchiveNotContacted(node.Problem) {
			node.Problem = ""
		}
		if node.Problem == "" && mon.archiver.uploader.usesOtherArchive(m.ID) {
			node.Problem = fmt.Sprintf("it uses a different archive than node %s; %s", mon.opts.Config.NodeName, sameArchiveAdvice)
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
			if m.ID == mon.opts.Self {
				reports = mon.restores.Reports()
			}
			for _, r := range reports {
				if !restore.IsReportOn(r, b) {
					continue
				}
				p.Items += r.GetItems()
				if r.Epoch != nil {
					p.NodesDone++
				}
				if r.GetProblem() != "" && !p.GetIncomplete() {
					p.Problem, p.Incomplete = mon.opts.Members.Name(m.ID)+": "+r.GetProblem(), r.GetIncomplete()
				}
			}
		}
		out = append(out, p)
	}
	return out
}
