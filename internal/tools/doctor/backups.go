package doctor

import (
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// MaxBackupLag is how long changes may remain unarchived before starling backup status reports a
// problem and an alert should fire.
const MaxBackupLag = 30 * time.Second

// ArchiveUncheckedReason explains why a node has not checked the backup archive, and so cannot
// report the points in time that can be restored. It returns "" if the check has completed.
func ArchiveUncheckedReason(check *client.ArchiveCheck) string {
	switch {
	case check == nil:
		return "the connected node has not checked the archive"
	case check.Error != "":
		return "the connected node cannot check the archive: " + check.Error
	case check.Time.IsZero():
		return "the connected node is still checking the archive"
	}
	return ""
}

// ProvisionalCaveat completes a sentence about the restores that depend on a provisional full backup.
const ProvisionalCaveat = "use a provisional full backup, which was taken while nodes were down, " +
	"and may lack earlier writes that were acknowledged below a bucket's default W"

// ProvisionalRemedy says how a provisional full backup is replaced.
const ProvisionalRemedy = "a complete full backup follows when the nodes that were down have returned or been removed"

// IsLatestProvisional reports whether the latest restorable time depends on a provisional full backup.
func IsLatestProvisional(check *client.ArchiveCheck) bool {
	return len(check.Provisional) > 0 && len(check.Restorable) > 0 &&
		check.Provisional[len(check.Provisional)-1].Until.Equal(check.Restorable[len(check.Restorable)-1].Until)
}

// AwaitsFirstFullBackup reports whether the latest writes cannot be restored only because the first full backup
// since backups were enabled is not complete. The archive may have restorable times from before that.
func AwaitsFirstFullBackup(a *client.Archive) bool {
	if ArchiveUncheckedReason(a.Check) != "" || a.Check.Problem != "" {
		return false
	}
	ranges := a.Check.Restorable
	return len(ranges) == 0 || ranges[len(ranges)-1].Until.Before(a.From)
}

// FullBackupObstacle returns the reason why a requested full backup is waiting, or "" if none is known.
func FullBackupObstacle(a *client.Archive) string {
	if a.FullBackup == nil || a.FullBackup.Done {
		return ""
	}
	return a.FullBackup.Problem
}

// UnrestorableRemedy says what to do if the latest writes cannot be restored. It suggests a full backup only if
// nothing is known to keep one from succeeding.
func UnrestorableRemedy(a *client.Archive) string {
	if obstacle := FullBackupObstacle(a); obstacle != "" {
		return "new writes need a full backup, which is waiting: " + obstacle + "; for its progress, run starling backup status"
	}
	if i := slices.IndexFunc(a.Nodes, func(n client.ArchivingNode) bool { return n.Problem != "" }); i >= 0 {
		return "resolve the backup problem of node " + a.Nodes[i].Name + ", then run starling backup status"
	}
	return "to make new writes restorable, run starling backup now"
}

// maxArchiveCheckAge is the age at which a check of the archive no longer counts as current. A node returns its
// previous result if a new check takes too long.
const maxArchiveCheckAge = 15 * time.Minute

// BackupUnknowns describes what the status of enabled backups cannot show at present.
func BackupUnknowns(s *client.Status, a *client.Archive) (unknowns []string) {
	if silent := silentMembers(s); len(silent) > 0 {
		unknowns = append(unknowns, "it is unknown whether silent nodes ("+strings.Join(silent, ", ")+
			") hold writes that are not archived")
	}
	if ArchiveUncheckedReason(a.Check) == "" && s.Time.Sub(a.Check.Time) > maxArchiveCheckAge {
		unknowns = append(unknowns, "it is unknown whether the archive has lost objects since its last complete check, "+
			humanize.Duration(s.Time.Sub(a.Check.Time))+" ago")
	}
	return unknowns
}

// checkRestorable returns a finding if the archive check is unavailable, or shows that the backups
// are incomplete or cannot be restored.
func checkRestorable(a *client.Archive) []Finding {
	check := a.Check
	switch reason := ArchiveUncheckedReason(check); {
	case reason != "":
		help := "run starling backup verify"
		if check != nil && check.Error != "" { // verify could succeed on a machine that does reach the archive
			help = "restore that node's access to the archive, then run starling backup status"
		}
		return []Finding{{State: StateWarn, Message: "the restorable times are unknown: " + reason, Help: help}}
	case check.Problem != "":
		return []Finding{{State: StateFail, Message: check.Problem, Help: UnrestorableRemedy(a)}}
	case AwaitsFirstFullBackup(a):
		message := "not all buckets can be restored yet, because the first full backup is not complete"
		if obstacle := FullBackupObstacle(a); obstacle != "" {
			message += ": " + obstacle
		}
		return []Finding{{State: StateWarn, Message: message, Help: "for its progress, run starling backup status"}}
	case IsLatestProvisional(check):
		return []Finding{{State: StateWarn, Message: "restores " + ProvisionalCaveat, Help: ProvisionalRemedy}}
	case len(check.Missing) > 0:
		return []Finding{{
			State:   StateWarn,
			Message: "the latest writes can be restored, but the archive is incomplete: " + check.Missing[0],
			Help:    "for details, run starling backup verify",
		}}
	}
	return nil
}

// maxDrillAge is the longest acceptable time since the last recovery drill (see starling drill).
const maxDrillAge = 30 * 24 * time.Hour

func checkBackups(s *clusterState) (findings []Finding) {
	if !s.archive.On {
		return append(findings, Finding{
			State:   StateWarn,
			Message: "backups are disabled, so data that is deleted or overwritten by mistake cannot be recovered",
			Help:    "to set up backups, see starling backup --help",
		})
	}
	findings = checkRestorable(s.archive)
	var problems []Finding
	for _, n := range s.archive.Nodes {
		if n.Problem != "" {
			problems = append(problems, Finding{
				Message: "node " + n.Name + " has a backup problem: " + n.Problem, Nodes: []string{n.Name},
			})
		}
	}
	if s.archive.Loss > MaxBackupLag && len(problems) == 0 {
		problems = append(problems, Finding{
			Message: "the last " + humanize.Duration(s.archive.Loss) + " of changes have not been archived",
		})
	}
	for _, w := range s.archive.Wishes {
		if !w.Met() {
			problems = append(problems, Finding{
				Message: "bucket " + w.Bucket + " does not meet its recovery objective (RPO or RTO)",
			})
		}
	}
	for _, problem := range problems {
		problem.State, problem.Help = StateFail, "for details, run starling backup status"
		findings = append(findings, problem)
	}
	switch d := s.archive.LastDrill; {
	case d == nil:
		findings = append(findings, Finding{
			State: StateWarn, Message: "the backups have never been tested with a restore drill",
			Help: "run starling drill restore",
		})
	case len(d.Problems) > 0:
		findings = append(findings, Finding{
			State: StateFail, Message: "the last drill failed: " + d.Problems[0],
			Help: "for the report, run starling drill list",
		})
	case s.status.Time.Sub(d.Began) > maxDrillAge:
		findings = append(findings, Finding{
			State: StateWarn, Message: "the last drill was " + humanize.Duration(s.status.Time.Sub(d.Began)) + " ago",
			Help: "run starling drill restore",
		})
	}
	if len(findings) == 0 {
		findings = append(findings, Finding{
			State: StateOK, Message: "the archive has the objects that the latest writes need, and the last restore drill passed",
		})
	}
	for _, unknown := range BackupUnknowns(s.status, s.archive) {
		findings = append(findings, Finding{State: StateOK, Message: unknown})
	}
	return findings
}
