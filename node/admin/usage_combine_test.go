package admin

import (
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// reportOf returns the report of a node that holds the given bytes of each partition, in items of 10 bytes.
func reportOf(bytes ...uint64) *peerpb.BucketUsage {
	list := &peerpb.PartitionUsage{}
	u := &peerpb.BucketUsage{ByPartition: list}
	for p, n := range bytes {
		if n > 0 {
			list.Partitions, list.Items = append(list.Partitions, uint32(p)), append(list.Items, n/10)
			list.Bytes = append(list.Bytes, n)
			u.Items, u.Bytes = u.Items+n/10, u.Bytes+n
		}
	}
	return u
}

func TestBucketSizeFromReports(t *testing.T) {
	a, b, c, d := ring.NodeID{1}, ring.NodeID{2}, ring.NodeID{3}, ring.NodeID{4}
	owners := [][]ring.NodeID{{a, b, c}, {b, c, d}}
	totalsOnly := func(bytes uint64) *peerpb.BucketUsage { return &peerpb.BucketUsage{Items: bytes / 10, Bytes: bytes} }
	const unknown = 1
	for name, test := range map[string]struct {
		reports usageReports
		want    uint64
	}{
		"all owners":            {usageReports{a: reportOf(900), b: reportOf(900, 10), c: reportOf(900, 10), d: reportOf(0, 10)}, 910},
		"owners are down":       {usageReports{c: reportOf(900, 10), d: reportOf(0, 10)}, 910},
		"a copy on another":     {usageReports{a: reportOf(900), b: reportOf(900, 10), d: reportOf(800, 10)}, 910},
		"an owner rebuilds":     {usageReports{b: reportOf(20), c: reportOf(900, 10)}, 910},
		"one missed deletes":    {usageReports{a: reportOf(900), b: reportOf(50, 10), c: reportOf(50, 10)}, 60},
		"a partition is down":   {usageReports{a: reportOf(900, 500)}, 1800},
		"the rest is empty":     {usageReports{a: reportOf()}, unknown},
		"empty":                 {usageReports{b: reportOf()}, 0},
		"no report":             {nil, unknown},
		"some with only totals": {usageReports{a: totalsOnly(7770), b: reportOf(900, 10)}, 910},
		"most with only totals": {usageReports{a: reportOf(100), b: totalsOnly(200), d: totalsOnly(100)}, 200},
		"lists of odd lengths":  {usageReports{b: {ByPartition: &peerpb.PartitionUsage{Partitions: []uint32{0}}}}, 0},
	} {
		size, known := test.reports.size(owners)
		if known != (test.want != unknown) || known && (size.bytes != test.want || size.items != test.want/10) {
			t.Errorf("%s: got %+v, known: %t; want %d bytes", name, size, known, test.want)
		}
	}
}
