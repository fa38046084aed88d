package doctor

import (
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
		return "the connected node runs an older version that cannot check the archive"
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

// checkRestorable returns a finding if the archive check is unavailable, or shows that the backups
// are incomplete or cannot be restored.
func checkRestorable(check *client.ArchiveCheck) []Finding {
	switch reason := ArchiveUncheckedReason(check); {
	case reason != "":
		return []Finding{
			{
				State: StateWarn, Message: "the restorable times are unknown: " + reason,
				Help: "run starling backup verify",
			},
		}
	case check.Problem != "":
		return []Finding{
			{State: StateFail, Message: check.Problem, Help: "to make new writes restorable, run starling backup now"},
		}
	case len(check.Restorable) == 0:
		return []Finding{{
			State:   StateWarn,
			Message: "not all buckets can be restored yet, because the first full backup is not complete",
			Help:    "for its progress, run starling backup status",
		}}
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
	findings = checkRestorable(s.archive.Check)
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
	return findings
}
