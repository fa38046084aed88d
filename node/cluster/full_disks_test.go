package cluster

import (
	"testing"

	"github.com/starling-db/starling/ring"
)

func TestOvertakenDiskReportIsIgnored(t *testing.T) {
	v, id := new(View), ring.NodeID{1}
	for i, step := range []struct {
		report DiskReport
		want   bool
	}{
		{DiskReport{Full: true, Process: 7, Number: 2}, true},
		{DiskReport{Process: 7, Number: 1}, true},
		{DiskReport{Process: 7, Number: 4}, false},
		{DiskReport{Full: true, Process: 7, Number: 3}, false},
		{DiskReport{Full: true, Process: 8, Number: 1}, true}, // a restart
	} {
		if v.RecordDiskReport(id, step.report); v.IsDiskFull(id) != step.want {
			t.Errorf("after report %d, IsDiskFull is %t", i, !step.want)
		}
	}
}
