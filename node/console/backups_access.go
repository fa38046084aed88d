package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// backupsPage is the data of the Backups page, which shows the archive status and drill results.
type backupsPage struct {
	*client.Archive
	State      badge
	Restore    string           // the latest time that can be restored
	Since      string           // the start of the restorable period that ends at that time
	Lost       string           // the span of recent writes that is not archived yet
	Warning    string           // a problem that the archive check found, or its error
	Advice     string           // how to fix the problem in Warning
	Late       []laggingNodeRow // the nodes that are delaying the archive
	LateMore   int              // the number of delaying nodes that Late omits
	Objectives []objectiveRow   // the buckets' recovery objectives (RPO and RTO)
	Drills     []drillRow
	Problem    string // the error from listing drills
}

// laggingNodeRow describes a node that is delaying the archive. Until is the time up to which its
// writes are archived, and Waiting is the size of its pending uploads.
type laggingNodeRow struct{ Name, Until, Waiting, Problem string }

// objectiveRow compares a bucket's data loss window (Loss) with its RPO, and its estimated restore
// time (Restore) with its RTO.
type objectiveRow struct {
	Bucket, Loss, RPO, Restore, RTO string
	State                           badge
}

// drillRow is one row of the table of restore and failover drills.
type drillRow struct {
	Began, Kind, Details, Problems string
	State                          badge
}

// maxListedDrills is the number of drill reports listed.
const maxListedDrills = 20

func (c *console) loadBackupsPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{
		Title: "Backups and drills", MenuPath: "/backups",
		Commands: []string{"starling backup status", "starling drill list"},
	}
	a, err := c.Cluster.CheckArchive(r.Context())
	if err != nil {
		return f, "", err
	}
	body := backupsPage{
		Archive: a, Restore: "-", Since: "-", Lost: cmp.Or(formatDuration(a.Loss), "none"),
		State: badge{classOK, "archiving is healthy"},
	}
	body.applyArchiveCheck(a)
	for _, n := range sortedByName(a.Nodes, func(n client.ArchivingNode) string { return n.Name }) {
		if n.Problem == "" && (n.Name != a.HeldBackBy || a.Loss <= doctor.MaxBackupLag) {
			continue
		}
		if len(body.Late) == maxListedNodes {
			body.LateMore++
			continue
		}
		body.Late = append(body.Late,
			laggingNodeRow{n.Name, formatTimeToMinute(n.Until), humanize.PendingArchiveBytes(n), cmp.Or(n.Problem,
				"this node is the furthest behind in archiving, but reports no error")})
		if n.Problem != "" && body.State.Class != classCritical {
			body.State = badge{classCritical, "archiving is failing on some nodes"}
		}
	}
	if !a.On {
		body.State = badge{classWarning, "backups are disabled"}
	}
	for _, w := range a.Wishes {
		row := objectiveRow{w.Bucket, cmp.Or(formatDuration(w.Loss), "none"), cmp.Or(formatDuration(w.RPO), "-"),
			cmp.Or(formatDuration(w.Restore), "unknown"), cmp.Or(formatDuration(w.RTO), "-"), badge{classOK, "met"}}
		if !w.Met() {
			row.State = badge{classCritical, "missed"}
		}
		body.Objectives = append(body.Objectives, row)
	}
	if a.Place != "" {
		drills, err := c.Cluster.ListDrills(r.Context(), "", maxListedDrills)
		if err != nil {
			body.Problem = errorMessage(err)
		}
		for _, d := range drills {
			body.Drills = append(body.Drills, newDrillRow(d))
		}
	}
	f.Body, f.Status = body, c.localStatus(r.Context())
	return f, "backups", nil
}

// applyArchiveCheck sets the restorable times and the page's state from a.Check, which may be nil.
func (p *backupsPage) applyArchiveCheck(a *client.Archive) {
	check := a.Check
	if check == nil || check.Time.IsZero() || check.Error != "" {
		p.State = badge{classWarning, "the restorable times are unknown"}
		if check != nil && check.Error != "" {
			p.Warning = "This node cannot check the archive: " + check.Error
		}
		return
	}
	if n := len(check.Restorable); n > 0 {
		p.Restore, p.Since =
			formatTimeToSecond(check.Restorable[n-1].Until), formatTimeToSecond(check.Restorable[n-1].From)
	}
	if doctor.AwaitsFirstFullBackup(a) {
		p.State = badge{classWarning, "the first full backup is not complete"}
	}
	if doctor.IsLatestProvisional(check) {
		p.State = badge{classWarning, "the full backup is provisional"}
		p.Warning = "Restores " + doctor.ProvisionalCaveat + "."
	}
	if check.Problem != "" {
		p.State = badge{classCritical, "the latest writes cannot be restored"}
		p.Warning = "The archive is incomplete, and " + check.Problem + "."
		remedy := doctor.UnrestorableRemedy(a)
		p.Advice = strings.ToUpper(remedy[:1]) + remedy[1:] + "."
	}
}

func newDrillRow(d client.Drill) drillRow {
	row := drillRow{
		Began: formatTimeToMinute(d.Began), Kind: "other", Problems: strings.Join(d.Problems, "; "),
		State: badge{classOK, "passed"},
	}
	if len(d.Problems) > 0 {
		row.State = badge{classCritical, "failed"}
	}
	switch {
	case d.Restore != nil:
		row.Kind = "restore of " + d.Restore.Bucket
		row.Details = restoreDrillDetails(d.Restore)
	case d.Failover != nil:
		row.Kind = "failover: " + d.Failover.How.String() + " " + d.Failover.Node
		row.Details = "Longest gap between successful requests: " + cmp.Or(formatDuration(d.Failover.Gap), "0s")
	}
	return row
}

// accessPage is the data of the Access page, which lists the permissions of users and roles.
type accessPage struct {
	Rows               []grantRow
	Name               string // the text by which the rows are filtered
	First, Last, Found int    // the page shows rows First to Last, out of Found rows that match
	Previous, Next     string // links to the adjacent pages
	Enforced           bool   // whether this node enforces permissions
}

type grantRow struct{ Grantee, Permission, Scope string }

func (c *console) loadAccessPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{Title: "Access", MenuPath: "/access", Commands: []string{"starling user list"}}
	grants, err := c.Cluster.ListRights(r.Context())
	if err != nil {
		return f, "", err
	}
	name := r.URL.Query().Get("name")
	var rows []grantRow
	for _, g := range grants {
		row := grantRow{Grantee: g.To, Permission: g.Right.String(), Scope: "cluster"}
		switch {
		case g.Role != "":
			row.Permission, row.Scope = "all permissions of role @"+g.Role, "-"
		case g.Bucket != "":
			row.Scope = "bucket " + humanize.Printable([]byte(g.Bucket))
			if len(g.Prefix) > 0 {
				row.Scope += ", key prefix " + humanize.Printable(g.Prefix)
			}
		}
		if strings.Contains(row.Grantee, name) || strings.Contains(row.Scope, name) ||
			strings.Contains(row.Permission, name) {
			rows = append(rows, row)
		}
	}
	slices.SortStableFunc(rows, func(a, b grantRow) int { return cmp.Compare(a.Grantee, b.Grantee) })
	from, to, previous, next := paginate(r.URL, len(rows))
	f.Body = accessPage{rows[from:to], name, from + 1, to, len(rows), previous, next, c.EnforcePermissions}
	return f, "access", nil
}

// restoreDrillDetails describes the figures that a restore drill has measured.
func restoreDrillDetails(r *client.RestoreDrill) string {
	hasLoss, hasTook, hasSize := humanize.MeasuredInDrill(r)
	text := "The restore was not measured"
	if hasTook && hasSize {
		text = "Restored " + pluralize(int(r.Items), "item", "items") + " (" + humanize.Bytes(uint64(r.Bytes)) + ") in " +
			cmp.Or(formatDuration(r.Took), "0s")
	}
	if hasLoss {
		text += "; measured data loss window: " + cmp.Or(formatDuration(r.Loss), "0s")
	}
	return text
}
