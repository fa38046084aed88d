package backupcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
)

// TestShowVerifyReports checks the output of backup verify.
func TestShowVerifyReports(t *testing.T) {
	span := func(from, to int) archive.Span {
		at := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
		return archive.Span{
			From: archive.BoundaryBefore(at.Add(time.Duration(from-1) * time.Second)),
			End:  archive.BoundaryBefore(at.Add(time.Duration(to) * time.Second)),
		}
	}
	reports := []*maintenance.Report{
		{Cluster: "1f", ClusterName: "shop", NumObjects: 12, Bytes: 2048,
			RestorableTimes: archive.Spans{span(0, 5), span(9, 30)},
			Problems: []maintenance.Problem{
				{Description: "log/1/2: number 3 is missing", UnrestorableTimes: archive.Spans{span(6, 8)}},
			}},
		{Cluster: "2f", ClusterName: "test"},
	}
	const want = `CLUSTER  CLUSTER ID  RESTORABLE FROM       TO                    OBJECTS     SIZE
shop     1f          2026-05-04T12:00:00Z  2026-05-04T12:00:05Z       12  2.0 KiB
                     2026-05-04T12:00:09Z  2026-05-04T12:00:30Z
test     2f          not yet                                           0      0 B

CLUSTER  CLUSTER ID  PROBLEM                       NOT RESTORABLE FROM   TO
shop     1f          log/1/2: number 3 is missing  2026-05-04T12:00:06Z  2026-05-04T12:00:08Z
`
	var out strings.Builder
	env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &out})
	if err := showVerifyReports(env, reports); cmdenv.ExitCode(err) != cmdenv.ExitCheckFailed {
		t.Errorf("%v", err)
	}
	if err := env.Stdout.Flush(); err != nil || out.String() != want {
		t.Errorf("%v\n%s\nwant\n%s", err, out.String(), want)
	}
	if err := showVerifyReports(env, reports[1:]); err != nil {
		t.Errorf("without a problem: %v", err)
	}
}

func TestVerifyNamesWhatItCannotKnow(t *testing.T) {
	end := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	until := func(at time.Time) *maintenance.Report {
		return &maintenance.Report{RestorableTimes: archive.Spans{{End: archive.BoundaryBefore(at)}}}
	}
	reports := []*maintenance.Report{until(end), until(end.Add(-24 * time.Hour)), {}} // two clusters are obsolete
	for _, test := range []struct {
		data percentage
		age  time.Duration
		want string
	}{{100, time.Minute, ""}, {5, time.Minute, "about 5% of the objects"}, {100, time.Hour, "was 1h0m0s ago"}} {
		var out strings.Builder
		noteVerifyLimits(cmdenv.New(cmdenv.Streams{Out: &out, Err: &out}), reports, test.data, end.Add(test.age))
		if got := out.String(); !strings.Contains(got, test.want) || strings.Count(got, "\n") != min(len(test.want), 1) {
			t.Errorf("%v%% after %v: got %q, want %q", test.data, test.age, got, test.want)
		}
	}
}
